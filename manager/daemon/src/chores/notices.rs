//! Looks at the findings, the nodes and the backups about once a second, and records their changes as events.
//! `pgstead_core::NoticeMemory` decides.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::Backend;
use pgstead_api::view::{World, all_findings};
use pgstead_core::{NoticeMemory, NoticeTimes, Sighting};
use pgstead_types::record::notices::Notice;
use pgstead_types::record::{CONSOLE, Command};
use pgstead_types::{NodeId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// With many clusters a look takes longer. The pause grows with it up to `PAUSE_MAX`, to keep the task near 1 % of a core.
const PAUSE_PER_LOOK_TIME: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(5);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Notices(NoticeMemory);

#[async_trait]
impl Chore for Notices {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        node.await_first_reports().await;
        let begun = Tick::now();
        let notices = look(node, &mut self.0).await;
        let pause = (Tick::now().since(begun) * PAUSE_PER_LOOK_TIME).clamp(PAUSE_MIN, PAUSE_MAX);
        match notices {
            None => self.0 = NoticeMemory::default(),
            Some(notices) if notices.is_empty() => {}
            Some(notices) => {
                let command = Command::Notices { at: WallTime::now(), notices };
                if let Err(why) = node.consensus.propose(command, PROPOSE_TIMEOUT).await {
                    tracing::debug!(%why, "the events about findings, nodes and backups are not recorded yet");
                }
                return Some(Next::after(PAUSE_MIN));
            }
        }
        Some(Next::after(pause.saturating_sub(PAUSE_MIN) + crate::host::pace::calc_next_beat(PAUSE_MIN)))
    }
}

fn notice_times() -> NoticeTimes {
    let seconds = Duration::from_secs;
    match std::env::var_os("PGSTEAD_TEST_SHORT_WAITS") {
        None => NoticeTimes::default(),
        Some(_) => NoticeTimes { raise: seconds(2), clear: seconds(2), node_back: seconds(1) },
    }
}

/// `None` if nothing can be recorded now. Without a quorum, this node may be the one that is cut off, so its view proves nothing.
async fn look(backend: &NodeBackend, memory: &mut NoticeMemory) -> Option<Vec<Notice>> {
    let raft = backend.raft();
    if raft.no_quorum.is_some() || !backend.record().has_format(CONSOLE) {
        return None;
    }
    // Of the members' reports, `all_findings` reads only the findings.
    let observations = backend.observe(|member| !member.findings.is_empty()).await?;
    let (record, view, me) = (backend.record(), backend.controller.view()?, backend.node());
    let world =
        World { record: &record, observed: Some(&observations), answering: me, controller: Some(me), raft: &raft };
    let edges: BTreeMap<_, _> =
        record.network.edges.keys().filter_map(|id| Some((*id, backend.network().observe_edge(*id)?))).collect();
    let findings = all_findings(&world, &edges);
    let reachable: BTreeSet<NodeId> =
        observations.nodes.iter().filter(|(_, seen)| seen.reachable).map(|(node, _)| *node).collect();
    let seen = Sighting { record: &record, observed: &view.observed, findings: &findings, reachable: &reachable };
    Some(memory.decide(&seen, &notice_times()))
}
