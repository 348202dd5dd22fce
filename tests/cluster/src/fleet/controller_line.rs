//! A simulated worker's connection to the controller, and the renewal of its lease with the real daemon's rules.
//!
//! Both run on a thread of their own. A real worker has its own processor, so they never wait behind the agents of a thousand other nodes.

use super::connection::{Connection, Identity, Keeper};
use http_body_util::BodyExt;
use pgstead_agent::renewal;
use pgstead_types::lease::LeaseGrant;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Mutex;
use tokio::time::timeout;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

static THREAD: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a thread can start"));

pub(super) fn thread() -> &'static Handle {
    THREAD.handle()
}

pub(super) struct ControllerLine {
    identity: Arc<Identity>,
    open: Arc<Mutex<Option<Connection>>>,
}

impl ControllerLine {
    pub fn new(identity: Arc<Identity>) -> Self {
        Self { identity, open: Arc::default() }
    }

    /// The open connection, or a new one. As in the daemon, a handshake outlives a caller that gives up.
    pub async fn connection(&self, to: &Keeper) -> anyhow::Result<Connection> {
        let mut open = self.open.clone().lock_owned().await;
        if let Some(connection) = open.as_ref().filter(|connection| connection.is_open_to(to.node)) {
            return Ok(connection.clone());
        }
        let (identity, to) = (self.identity.clone(), to.clone());
        let connecting = async move {
            let connection = timeout(CONNECT_TIME_MAX, identity.connect(&to)).await??;
            Ok(open.insert(connection).clone())
        };
        thread().spawn(connecting).await?
    }

    pub async fn ask_for_lease(&self, to: &Keeper) -> Option<LeaseGrant> {
        let asking = async {
            let answer = self.connection(to).await.ok()?.post(renewal::PATH, Vec::new()).await.ok()?;
            serde_json::from_slice(&answer.into_body().collect().await.ok()?.to_bytes()).ok()
        };
        timeout(renewal::ANSWER_TIME_MAX, asking).await.ok()?
    }
}
