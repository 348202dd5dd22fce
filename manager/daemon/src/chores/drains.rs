//! Moves members off draining and lost nodes, and begins early copies. `pgstead_core::Drains` decides.

use super::extra_standbys::add_extra;
use super::runner::{Chore, InPause, Next};
use crate::admin_requests::leader_changes::AskedBy;
use crate::admin_requests::node_backend::NodeBackend;
use crate::host::pace::calc_next_beat;
use async_trait::async_trait;
use pgstead_api::backend::{Rejected, SwitchoverAsked};
use pgstead_core::{DrainAction, DrainStep, Drains, Observed, drain_findings};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::{ClusterId, Finding, NodeId, Tick};
use std::collections::VecDeque;
use std::time::Duration;
use uuid::Uuid;

/// How often the controller checks draining and lost nodes for members to move. A longer round shows its findings this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an attempt to move a member, for each cluster of the deployment. A placement reads all clusters, and after the loss of
/// a zone thousands of members are due at once.
const PAUSE_PER_CLUSTER: Duration = Duration::from_micros(5);
/// A round over the members of a lost zone is followed by this pause for each of them, so that it leaves time for the failovers.
const PAUSE_PER_MEMBER: Duration = Duration::from_micros(300);

#[derive(Default)]
pub struct Draining {
    drains: Drains,
    /// The rest of this round.
    left: VecDeque<(NodeId, ClusterId)>,
    pause_after_round: Duration,
}

#[async_trait]
impl Chore for Draining {
    fn in_pause() -> InPause {
        InPause::AsksTable
    }

    fn findings(node: &NodeBackend, record: &Record, observed: &Observed) -> Vec<Finding> {
        drain_findings(record, observed, &node.policy)
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let mut observed = node.observed_now().ok()?;
        if self.left.is_empty() {
            self.left = self.drains.list(&node.consensus.record(), &observed, &node.policy).into();
            self.pause_after_round = PAUSE_PER_MEMBER * u32::try_from(self.left.len()).unwrap_or(0);
        }
        let until = Tick::now() + CHECK_INTERVAL;
        while Tick::now() < until
            && let Some((host, id)) = self.left.pop_front()
        {
            tokio::task::coop::consume_budget().await;
            // The record is read afresh, because the previous member may have taken a while.
            let record = node.consensus.record();
            let step = self.drains.decide(&record, &observed, &node.policy, host, id);
            let (Some(step), Some(cluster)) = (step, record.clusters.get(&id)) else { continue };
            let outcome = begin(node, cluster, &step).await.map_err(|why| why.to_string());
            if outcome.is_ok() {
                tracing::info!(cluster = %cluster.spec.name, member = %step.member, ?step.action, "it has to leave its node");
            }
            self.drains.on_outcome(&step, outcome, Tick::now());
            tokio::time::sleep(PAUSE_PER_CLUSTER * u32::try_from(record.clusters.len()).unwrap_or(0)).await;
            observed = node.observed_now().ok()?;
        }
        let pause = calc_next_beat(CHECK_INTERVAL).max(self.pause_after_round);
        let wait = if self.left.is_empty() { pause } else { Duration::ZERO };
        Some(Next::after(wait).with(self.drains.findings(&node.consensus.record())))
    }
}

async fn begin(node: &NodeBackend, cluster: &ClusterRecord, step: &DrainStep) -> Result<(), Rejected> {
    let revision = Some(cluster.revision);
    let targets = match &step.action {
        DrainAction::Move => return node.begin_move(cluster.id, step.member, step.to, revision).await.map(drop),
        DrainAction::CopyEarly => return add_extra(node, cluster, Some(step.member), step.to).await,
        DrainAction::HandOver(targets) => targets,
    };
    let why =
        "it leads, and no other member is on a reachable node that accepts members; bring a node back, or uncordon one";
    let mut refused = Rejected::Conflict { why: why.into() };
    for to in targets {
        let asked = SwitchoverAsked { to: Some(*to), when: None, overrule: false };
        match node.begin_switchover(cluster.id, asked, AskedBy::Drain, revision).await {
            Ok(_) => return Ok(()),
            Err(why) => refused = why,
        }
    }
    Err(refused)
}
