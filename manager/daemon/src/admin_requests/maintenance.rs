//! The forecasts for work on a member or a host, and the hand-over of a host that shuts down.

use super::node_backend::{NodeBackend, earlier_version};
use crate::network::calls::Call;
use pgstead_api::backend::{Backend, Rejected};
use pgstead_core::chores::HAND_OVERS_MAX;
use pgstead_core::{Hosts, Overrule, check_by_hand, check_switchover};
use pgstead_types::record::{ActionCheck, ClusterChange, Command, MaintenanceStep, MemberAction, OPERATOR};
use pgstead_types::{ClusterId, MemberId, NodeId, OperationId, Tick, WallTime};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use uuid::Uuid;

/// The caller announces its own shutdown. It repeats the call until the answer lets it go.
pub const SHUT_DOWN: Call<(), Departure> = Call::new("/internal/shutdown", Duration::from_secs(3));
/// A refusal may only be due to a report that is on its way.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(3);
const CHECK_AGAIN: Duration = Duration::from_millis(100);

/// What is left on a host that shuts down.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Departure {
    /// A hand-over is under way.
    pub is_busy: bool,
    /// A hand-over has not begun, but may yet: that of a leader, or that of the controller.
    pub is_pending: bool,
    /// The names of the clusters that the host still leads.
    pub leads: Vec<String>,
}

impl NodeBackend {
    pub(crate) async fn checked_by_hand(
        &self,
        id: ClusterId,
        member: MemberId,
        action: MemberAction,
    ) -> Result<ActionCheck, Rejected> {
        let until = Tick::now() + REFUSAL_PATIENCE;
        loop {
            let check = check_by_hand(&self.cluster(id)?, &self.observed_now()?, &self.policy, member, action);
            if check.refused.is_none() || Tick::now() >= until {
                return Ok(check);
            }
            tokio::time::sleep(CHECK_AGAIN).await;
        }
    }

    pub(crate) fn maintenance_warnings(&self, node: NodeId) -> Result<Vec<String>, Rejected> {
        let (record, observed) = (self.consensus.record(), self.observed_now()?);
        let hosts = Hosts { record: &record, observed: &observed, policy: &self.policy };
        let quorum = hosts
            .judge_quorum(node, &self.consensus.membership().voters, self.reachability.witness.answering(&record))
            .unwrap_or_else(Some);
        Ok(quorum.into_iter().chain(hosts.interruptions(node)).chain(hosts.forecast(node)).collect())
    }

    /// Answers [`SHUT_DOWN`]. The host's own daemon notes it, and passes it on to the controller.
    pub(crate) async fn shut_down(&self, node: NodeId) -> Result<Departure, Rejected> {
        let (raft, is_own) = (self.consensus.leadership(), node == self.consensus.node());
        if is_own {
            self.instances.note_shutdown();
        }
        if raft.am_leader {
            return self.hand_over_now(node).await;
        }
        let controller = raft.leader.filter(|_| is_own).ok_or(Rejected::NotController)?;
        self.ask_node(controller, SHUT_DOWN, &()).await?.ok_or_else(earlier_version)
    }

    /// The host goes whatever the answer is, so warnings such as a long transaction stop no switchover. Before all hosts know the format
    /// of maintenance, the leaders hand over without an entry for the host.
    async fn hand_over_now(&self, node: NodeId) -> Result<Departure, Rejected> {
        let observed = self.observed_now()?;
        let session = observed.nodes.get(&node).ok_or(Rejected::NotController)?.report.session;
        let before = self.consensus.record();
        if before.has_format(OPERATOR) && before.maintenance.shutdowns.get(&node) != Some(&session) {
            let step = MaintenanceStep::ShutDown { session };
            self.record_command(Command::Maintenance { at: WallTime::now(), node, step }).await?;
        }
        let record = self.consensus.record();
        let hosts = Hosts { record: &record, observed: &observed, policy: &self.policy };
        let led = hosts.led(node);
        let mut room =
            HAND_OVERS_MAX.saturating_sub(led.iter().filter(|(cluster, _)| cluster.switchover.is_some()).count());
        let mut is_busy = !hosts.handing_over(node).is_empty();
        for (id, to) in hosts.hand_overs(node) {
            let Some(cluster) = record.clusters.get(&id).filter(|_| room > 0) else { continue };
            if check_switchover(cluster, &observed, &self.policy, Some(to)).is_clear(Overrule::Warnings) {
                let change = ClusterChange::RequestSwitchover { operation: OperationId::from_uuid(Uuid::now_v7()), to };
                is_busy |= self.change(id, Some(cluster.revision), change).await.is_ok();
                room -= 1;
            }
        }
        let seat_moves = node == self.consensus.node()
            && record.maintenance.is_away(node)
            && hosts.judge_quorum(
                node,
                &self.consensus.membership().voters,
                self.reachability.witness.answering(&record),
            ) == Ok(None);
        let is_pending = seat_moves || led.iter().any(|(cluster, has_other)| *has_other && cluster.may_act_unasked());
        Ok(Departure { is_busy, is_pending, leads: led.iter().map(|(cluster, _)| cluster.spec.name.clone()).collect() })
    }
}
