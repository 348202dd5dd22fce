//! Brings the events that wait on this node into the record, through the controller.

use super::outbox::Outbox;
use crate::network::calls::Call;
use crate::network::peers::{PeerAddress, Peers};
use crate::tasks;
use anyhow::{Context, ensure};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::access::audit::{AuditChange, DeferredEvent};
use pgstead_types::record::{ACCESS, Command};
use std::sync::Arc;
use std::time::Duration;

/// The controller takes another node's waiting events.
pub const DELIVER: Call<Vec<DeferredEvent>, ()> =
    Call::new("/internal/audit/events", PROPOSE_TIMEOUT.saturating_add(RETRY));
/// The events in one Raft entry. The record notices a repeated delivery only among its last 1000 events.
const BATCH_MAX: usize = 100;
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY: Duration = Duration::from_secs(1);
/// The pause between two entries, so that a backlog never crowds out the controller's decisions.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(consensus: &Consensus<TokioRuntime>, peers: &Peers, outbox: &Arc<Outbox>) {
    loop {
        let next_count = outbox.add_counts(pgstead_types::Tick::now());
        let events = outbox.oldest(BATCH_MAX);
        let count = events.len();
        if count == 0 {
            let _due = tokio::time::timeout(next_count.unwrap_or(Duration::MAX), outbox.added.notified()).await;
            continue;
        }
        if let Err(why) = deliver(consensus, peers, events).await {
            tracing::debug!(%why, "the audit's events keep waiting");
            tokio::time::sleep(RETRY).await;
            continue;
        }
        outbox.remove_oldest(count);
        let outbox = Arc::clone(outbox);
        // The task fails only if the daemon is stopping. The events are then delivered again, and the record leaves them out.
        let _stopping = tasks::spawn_blocking(move || outbox.save()).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn deliver(consensus: &Consensus<TokioRuntime>, peers: &Peers, events: Vec<DeferredEvent>) -> anyhow::Result<()> {
    let controller = consensus.leadership().leader.context("there is no controller")?;
    if controller == consensus.node() {
        return record(consensus, events).await;
    }
    let to =
        consensus.record().nodes.get(&controller).map(PeerAddress::from).context("the controller is not recorded")?;
    Ok(peers.ask(&to, DELIVER, &events).await?)
}

pub(super) async fn record(consensus: &Consensus<TokioRuntime>, events: Vec<DeferredEvent>) -> anyhow::Result<()> {
    ensure!(consensus.record().has_format(ACCESS), "the record has no audit yet");
    let command = Command::Audit { at: WallTime::now(), change: AuditChange::Deferred { events } };
    consensus.propose(command, PROPOSE_TIMEOUT).await??;
    Ok(())
}
