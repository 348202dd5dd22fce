//! Opens the node's Raft store, which holds the record. At the first start of a deployment's first node, it also creates the deployment.

use super::prepare_host::LocalHost;
use crate::controller::certificates;
use crate::host::identity::Founding;
use crate::host::{files, identity};
use crate::network::peers::Peers;
use crate::network::raft_transport::{RaftTransport, raft_timing};
use crate::tasks;
use anyhow::{Context, bail};
use backon::{ExponentialBuilder, Retryable};
use pgstead_consensus::{
    Consensus, Flush, LogPolicy, OpenOptions, ProposeError, RaftAddress, RecoveryError, StoreAt, TokioRuntime,
    start_anew,
};
use pgstead_types::WallTime;
use pgstead_types::record::Command;
use pgstead_types::trust::change::TrustChange;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(200);

/// Opens or creates Raft's store, and starts Raft. Fails if the node once had a store that has disappeared.
pub async fn open(host: &LocalHost, peers: Peers) -> anyhow::Result<Consensus<TokioRuntime>> {
    let LocalHost { config, layout, identity, .. } = host;
    let file = layout.raft_store();
    if layout.record_made().exists() && !file.exists() {
        bail!(
            "{} has disappeared. A voter that has forgotten its votes could elect two leaders, so this node cannot \
             come back under its identity: join it as a new node, with an empty data_dir",
            file.display()
        );
    }
    if let Some(recovery) = identity.recovery.filter(|_| !layout.record_made().exists()) {
        match start_anew(StoreAt::File(file.clone()), identity.node, identity.deployment, recovery) {
            // `JoinedAlready` means that an earlier start created the store and was then interrupted.
            Ok(()) | Err(RecoveryError::JoinedAlready(_)) => {}
            Err(error) => return Err(error).context("cannot create the record's store"),
        }
    }
    let options = OpenOptions {
        node: identity.node,
        deployment: identity.deployment,
        store: StoreAt::File(file),
        flush: Flush::WriterThread,
        transport: Arc::new(RaftTransport { peers }),
        timing: raft_timing(&config.timing),
        log: LogPolicy::default(),
    };
    let consensus = Consensus::open(options).await.context("cannot open the record")?;
    files::write_durably(&layout.record_made(), b"").context("cannot mark the record as created")?;
    Ok(consensus)
}

/// On the first node, moves the initial state from `pgstead init` into the record. If this is interrupted, the next start completes it.
pub async fn found_deployment(host: &LocalHost, consensus: &Consensus<TokioRuntime>) -> anyhow::Result<()> {
    let LocalHost { config, layout, identity, .. } = host;
    let Some(founding): Option<Founding> =
        files::read_json(&layout.founding()).context("cannot read the deployment's initial state")?
    else {
        return Ok(());
    };
    let address = RaftAddress { host: config.host.clone(), port: config.port };
    // Ignore the error: an earlier start may have initialized Raft before it was interrupted.
    let _ = consensus.initialize(address).await;
    let at = WallTime::now();
    let node = identity::describe(config, identity.node, at)?;
    let command = Command::Found { at, deployment: founding.deployment, node };
    // Retry until this node has been elected as Raft's leader.
    let backoff =
        ExponentialBuilder::new().with_min_delay(RETRY).with_max_delay(Duration::from_secs(2)).without_max_times();
    let propose = || async {
        match consensus.record().deployment {
            Some(_) => Ok(()),
            None => consensus.propose(command.clone(), PROPOSE_TIMEOUT).await.map(|_| ()),
        }
    };
    propose
        .retry(backoff)
        .when(|error| !matches!(error, ProposeError::Stopped { .. }))
        .await
        .context("cannot initialize the deployment")?;
    certificates::note_founded(consensus).await;
    // A new deployment uses node keys from the start. Raft's answer may be a refusal: an interrupted start has recorded the key already,
    // or a host has joined in between. The controller completes what is missing.
    let root_pem = identity.signer()?.root_pem().to_string();
    for change in [TrustChange::RecordKey { node: identity.node, root_pem }, TrustChange::EnforceKeys] {
        let command = Command::Trust { at: WallTime::now(), change };
        if consensus.record().nodes.len() == 1
            && let Err(why) = consensus.propose(command, PROPOSE_TIMEOUT).await
        {
            tracing::info!(%why, "this node's key is not recorded yet");
        }
    }
    // The record now holds the CA's key, so the file with that key can go.
    std::fs::remove_file(layout.founding()).context("cannot remove the file with the deployment's initial state")
}

/// Starts a task that publishes the record's revision after every change, for API requests that wait for one.
pub fn publish_revision(consensus: &Consensus<TokioRuntime>) -> watch::Receiver<u64> {
    let (sender, revision) = watch::channel(0);
    tasks::spawn(send_revisions(consensus.clone(), sender));
    revision
}

async fn send_revisions(consensus: Consensus<TokioRuntime>, revision: watch::Sender<u64>) {
    let mut record = consensus.watch_record();
    loop {
        let _ = revision.send(record.get().revision);
        if record.changed().await.is_err() {
            return;
        }
    }
}
