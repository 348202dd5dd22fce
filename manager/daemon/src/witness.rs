//! The daemon of a witness. It answers the keepers' Raft messages and greetings, and dials nobody. It has no record, no API, no gateway
//! and no Postgres.

use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use crate::host::saved_keys::SavedKeys;
use crate::network::callers::nodes_and_edges;
use crate::network::calls::{Declined, Handlers};
use crate::network::key_list::KeyList;
use crate::network::raft_transport::raft_timing;
use crate::network::server::{self, CloseListeners};
use crate::network::tls::{self, NodeCertificate};
use crate::network::witness::{GREET, Greeted, RAFT, SILENCE};
use crate::node::{bind_port, lock};
use crate::tasks;
use anyhow::{Context, bail};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use pgstead_consensus::{RaftReply, RaftRpc, StoreAt, StoreError, Witness};
use pgstead_types::trust::key_list::ListedKeys;
use pgstead_types::{NodeId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

struct Daemon {
    layout: Layout,
    keys: KeyList,
    /// The key list as it is on the disk.
    saved: Mutex<SavedKeys>,
    raft: Mutex<Witness>,
    started: Tick,
    greeted_at: Mutex<BTreeMap<NodeId, Tick>>,
    /// Ends the daemon.
    failed: mpsc::Sender<StoreError>,
}

/// Runs the daemon until it is told to stop, or its disk fails.
pub async fn run(config: NodeConfig) -> anyhow::Result<()> {
    let layout = Layout::new(&config.data_dir);
    layout.ensure().context("cannot create the data directory's subdirectories")?;
    let _lock = lock(&layout, &config).await?;
    let unreadable = || format!("cannot read {}", layout.witness_identity().display());
    let identity: NodeIdentity =
        files::read_json(&layout.witness_identity()).with_context(unreadable)?.with_context(unreadable)?;
    let listener = bind_port(&config).await?;
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);

    let saved: Option<SavedKeys> = files::read_json(&layout.key_list()).context("cannot read the key list")?;
    let has_lost_votes = layout.record_made().exists() && !layout.raft_store().exists();
    // Without the list, any certificate of the deployment's CA would count as a node.
    let Some(saved) = saved.filter(|saved| saved.listed.enforced && !has_lost_votes) else {
        bail!(
            "this witness has lost its votes or its key list, and could help to elect two controllers. Run `pgstead node remove {}`, and \
             join it again with an empty data_dir",
            config.name
        );
    };
    let (store, timing) = (StoreAt::File(layout.raft_store()), raft_timing(&config.timing));
    let raft = Witness::open(store, identity.node, identity.deployment, identity.recovery, timing)?;
    files::write_durably(&layout.record_made(), b"").context("cannot mark the store as created")?;

    let keys = KeyList::new(&identity.ca_pem, saved.listed.clone())?;
    let (failed, mut failures) = mpsc::channel(1);
    let daemon = Daemon {
        layout: layout.clone(),
        keys: keys.clone(),
        saved: Mutex::new(saved),
        raft: Mutex::new(raft),
        started: Tick::now(),
        greeted_at: Mutex::default(),
        failed,
    };
    let signer = identity.signer()?;
    let certificate = NodeCertificate::new(signer.root_pem(), &identity.pair())?;
    let tls = tls::server(signer.root_pem(), certificate, &identity.pair())?;
    let listeners = CloseListeners { reports: mpsc::unbounded_channel().0, raft: mpsc::unbounded_channel().0 };
    let (_stopping, stop) = watch::channel(false);
    tasks::spawn(server::serve(listener, tls, keys, router(Arc::new(daemon)), listeners, stop));

    // Without a service manager, this call does nothing.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    tracing::info!(witness = %identity.node, name = %config.name, "the daemon of a witness runs on {}:{}", config.host, config.port);
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        Some(error) = failures.recv() => return Err(error.into()),
    }
    tracing::info!("the daemon has stopped");
    Ok(())
}

fn router(daemon: Arc<Daemon>) -> Router {
    let calls = Handlers::new(daemon.clone())
        .on(RAFT, |daemon, call, rpc| async move {
            call.only_from(Some(rpc.from))?;
            tasks::spawn_blocking(move || daemon.answer(rpc)).await.map_err(Declined::unavailable)?
        })
        .on(GREET, |daemon, call, keys| async move {
            tasks::spawn_blocking(move || daemon.greet(call.caller, keys)).await.map_err(Declined::unavailable)?
        });
    // A witness knows no edge, so only nodes pass.
    let for_nodes = axum::middleware::from_fn_with_state(daemon.keys.clone(), nodes_and_edges);
    let ready = move || {
        std::future::ready(match daemon.recent_greeters().is_empty() {
            true => (StatusCode::SERVICE_UNAVAILABLE, "no node reaches this witness, or it was removed\n"),
            false => (StatusCode::OK, "ready\n"),
        })
    };
    let no_api = "this host is a witness, and has no API; ask a full node\n";
    calls
        .router
        .route_layer(for_nodes)
        .route("/healthz", get(|| std::future::ready("ok\n")))
        .route("/readyz", get(ready))
        .fallback(move || std::future::ready((StatusCode::NOT_FOUND, no_api)))
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while it holds the witness's state")
}

impl Daemon {
    fn answer(&self, rpc: RaftRpc) -> Result<RaftReply, Declined> {
        let mut raft = locked(&self.raft);
        raft.handle(rpc, Tick::now().since(self.started)).map_err(|error| {
            // A full channel has an earlier failure, which ends the daemon too.
            let _ = self.failed.try_send(error.clone());
            Declined::unavailable(error)
        })
    }

    fn greet(&self, node: NodeId, keys: Option<ListedKeys>) -> Result<Greeted, Declined> {
        locked(&self.greeted_at).insert(node, Tick::now());
        if let Some(keys) = keys {
            // Memory comes first. A full disk must not delay the removal of a node.
            self.keys.merge(&keys);
            let mut saved = locked(&self.saved);
            if !self.keys.equals(&saved.listed) {
                let newer = SavedKeys { listed: self.keys.listed(), endorsements: Vec::new() };
                newer.save(&self.layout).map_err(|error| Declined::unavailable(format!("{error:#}")))?;
                *saved = newer;
            }
        }
        let has_listened = Tick::now().since(self.started) >= SILENCE;
        let hears = has_listened.then(|| self.recent_greeters().into_iter().collect());
        Ok(Greeted { version: env!("CARGO_PKG_VERSION").to_string(), hears })
    }

    fn recent_greeters(&self) -> Vec<NodeId> {
        let mut greeted_at = locked(&self.greeted_at);
        greeted_at.retain(|_, at| Tick::now().since(*at) < SILENCE);
        greeted_at.keys().copied().collect()
    }
}
