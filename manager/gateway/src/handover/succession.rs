//! Takes a process through its stages: it takes the listening sockets over, serves, and hands them on.

use super::sockets;
use crate::dns::DnsServer;
use crate::listener::Listeners;
use crate::processes::{Request, Slot, Stage, connect, write_message};
use crate::shared::Shared;
use crate::state_dir::StateDir;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, watch};

/// How long a new process waits for the daemon's routes, and each process for a step of the other. All take milliseconds.
const STEP_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum TakeOverError {
    #[error("cannot take over: the daemon sent no usable routes")]
    NoRoutes,
    #[error("cannot take over: no gateway process has slot {0}")]
    NoPredecessor(Slot),
    #[error("cannot take over: the running gateway did not pass its sockets on")]
    Exchange(#[from] io::Error),
}

pub struct Succession {
    pub shared: Arc<Shared>,
    pub state_dir: Arc<StateDir>,
    pub listeners: Mutex<Listeners>,
    pub dns: DnsServer,
    pub stage: watch::Sender<Stage>,
    /// Held during a handover, so that two new processes cannot both get the sockets.
    handing_over: Mutex<()>,
}

impl Succession {
    pub fn new(shared: Arc<Shared>, state_dir: StateDir) -> Self {
        let mut listeners = Listeners::new(shared.clone());
        let stage = if state_dir.is_locked() { Stage::Serving } else { Stage::Starting };
        if stage == Stage::Serving {
            listeners.open(Default::default());
        }
        Self {
            dns: DnsServer::new(shared.routes.subscribe(), shared.addresses.clone()),
            shared,
            state_dir: Arc::new(state_dir),
            listeners: Mutex::new(listeners),
            stage: watch::Sender::new(stage),
            handing_over: Mutex::new(()),
        }
    }

    /// Returns when the process has handed over, and its last client has left.
    pub async fn run(&self) -> Result<(), TakeOverError> {
        if let Some(predecessor) = self.shared.options.take_over {
            self.take_over(predecessor).await?;
        }
        let _ = self.stage.subscribe().wait_for(|stage| *stage == Stage::Retired).await;
        let connections = self.listeners.lock().await.connections();
        connections.closed().await;
        Ok(())
    }

    async fn take_over(&self, predecessor: Slot) -> Result<(), TakeOverError> {
        // Saved routes could be older than those of the running gateway, so only the daemon's count.
        let mut routes = self.shared.routes.subscribe();
        if tokio::time::timeout(STEP_DEADLINE, routes.wait_for(|table| table.revision > 0)).await.is_err() {
            return Err(TakeOverError::NoRoutes);
        }
        let stream = connect(&self.shared.options.state_dir, predecessor).await?;
        let mut stream = stream.ok_or(TakeOverError::NoPredecessor(predecessor))?;
        write_message(&mut stream, &Request::HandOver).await?;
        let (mut sockets, lock) = sockets::take(&mut stream, STEP_DEADLINE).await?;
        tracing::info!(sockets = sockets.len(), "took over from the previous gateway process");
        self.state_dir.adopt_lock(lock);
        let mut listeners = self.listeners.lock().await;
        self.dns.inherit(&mut sockets);
        listeners.open(sockets);
        self.stage.send_replace(Stage::Serving);
        let table = self.shared.routes.borrow().clone();
        listeners.ensure(&table).await;
        Ok(())
    }

    /// Routes and clients are served as usual meanwhile, so a new process that hangs delays nothing.
    pub async fn hand_over(&self, stream: &mut UnixStream) -> io::Result<()> {
        let _only = self.handing_over.try_lock().map_err(|_| io::Error::other("another handover is under way"))?;
        let lock = self.state_dir.copy_lock()?;
        let mut sockets = self.listeners.lock().await.copy_sockets()?;
        sockets.extend(self.dns.copy_sockets()?);
        sockets::give(stream, sockets, lock, STEP_DEADLINE).await?;
        self.state_dir.release_lock();
        self.listeners.lock().await.close().await;
        self.stage.send_replace(Stage::Retired);
        let clients = self.shared.admission.in_use();
        tracing::info!(clients, "handed over to a new gateway process; exits when the last client has left");
        Ok(())
    }
}
