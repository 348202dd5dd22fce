//! On the controller: looks at the findings, the nodes and the backups about once a second, and records their changes as events.
//! `pgstead_core::NoticeMemory` decides. The task is separate from the controller's loop, so that no decision waits for it.

use crate::admin_requests::node_backend::NodeBackend;
use crate::stop_signal::stopped;
use pgstead_api::Backend;
use pgstead_api::view::{World, all_findings};
use pgstead_core::{NoticeMemory, NoticeTimes, Sighting};
use pgstead_types::record::Command;
use pgstead_types::record::notices::Notice;
use pgstead_types::{NodeId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// With many clusters a look takes longer. The pause grows with it up to `PAUSE_MAX`, to keep the task near 1 % of a core.
const PAUSE_PER_LOOK_TIME: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(5);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until `stop`. It sets no timer on a node that is not the controller.
pub async fn run(backend: NodeBackend, times: NoticeTimes, mut stop: watch::Receiver<bool>) {
    let mut leadership = backend.consensus.watch_leadership();
    loop {
        let now = leadership.get();
        let (am_leader, term) = (now.am_leader, now.term);
        tokio::select! {
            () = stopped(&mut stop) => return,
            changed = leadership.wait_until(|next| (next.am_leader, next.term) != (am_leader, term)) => {
                if changed.is_err() {
                    return;
                }
            }
            () = run_in_term(&backend, &times), if am_leader => {}
        }
    }
}

async fn run_in_term(backend: &NodeBackend, times: &NoticeTimes) {
    let (mut memory, mut pause) = (NoticeMemory::default(), PAUSE_MIN);
    loop {
        tokio::time::sleep(pause).await;
        backend.await_first_reports().await;
        let begun = Tick::now();
        let notices = look(backend, &mut memory, times).await;
        pause = (Tick::now().since(begun) * PAUSE_PER_LOOK_TIME).clamp(PAUSE_MIN, PAUSE_MAX);
        match notices {
            None => memory = NoticeMemory::default(),
            Some(notices) if notices.is_empty() => {}
            Some(notices) => {
                pause = PAUSE_MIN;
                let command = Command::Notices { at: WallTime::now(), notices };
                if let Err(why) = backend.consensus.propose(command, PROPOSE_TIMEOUT).await {
                    tracing::debug!(%why, "the events about findings, nodes and backups are not recorded yet");
                }
            }
        }
    }
}

/// `None` if nothing can be recorded now. Without a quorum, this node may be the one that is cut off, so its view proves nothing.
async fn look(backend: &NodeBackend, memory: &mut NoticeMemory, times: &NoticeTimes) -> Option<Vec<Notice>> {
    let raft = backend.raft();
    if raft.no_quorum.is_some() || !backend.record().knows_console() {
        return None;
    }
    let observations = backend.observed().await?;
    let (record, view, me) = (backend.record(), backend.controller.view()?, backend.node());
    let world =
        World { record: &record, observed: Some(&observations), answering: me, controller: Some(me), raft: &raft };
    let edges: BTreeMap<_, _> =
        record.network.edges.keys().filter_map(|id| Some((*id, backend.network().observe_edge(*id)?))).collect();
    let findings = all_findings(&world, &edges);
    let reachable: BTreeSet<NodeId> =
        observations.nodes.iter().filter(|(_, seen)| seen.reachable).map(|(node, _)| *node).collect();
    let seen = Sighting { record: &record, observed: &view.observed, findings: &findings, reachable: &reachable };
    Some(memory.decide(&seen, times))
}
