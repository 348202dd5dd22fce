//! Plans switchovers and moves that take load off busy nodes. This file finds the loads and the allowed steps, and `shares` chooses.
//! It reads the whole deployment, so the controller calls it seldom.

mod shares;

pub use shares::BusyNodes;

use crate::assessments::evacuation::obstacle_to_leaving;
use crate::assessments::health;
use crate::observed::Observed;
use crate::placement::{Facts, PlacementRequest, place};
use crate::situations::switchover_check::{Overrule, check_switchover};
use crate::timeouts::Policy;
use pgstead_types::rebalance::{RebalancePlan, Relief};
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeRecord, OperationKind, OperationState, Record, Request};
use pgstead_types::storage::SNAPSHOTS_REPORTED_MAX;
use pgstead_types::{Bytes, ClusterId, NodeId};
use shares::{BUSY_PERCENT, Choice, GAIN_PERCENT, Host, Hosts, Load, choose_steps, combine, rank_busy};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The averages over 5 min show a switchover or a move only after this time.
const SETTLING: Duration = Duration::from_secs(6 * 60);
/// After a switchover or a move, the controller leaves a cluster alone for this long. A daily window finds it rested.
const REST: Duration = Duration::from_secs(20 * 3600);
/// One plan relieves at most this many nodes, because each possible move needs a placement.
const NODES_MAX: usize = 16;
const NOTES_MAX: usize = 100;

pub struct Rebalancer<'a> {
    pub record: &'a Record,
    pub observed: &'a Observed,
    pub policy: &'a Policy,
}

impl Rebalancer<'_> {
    /// Takes one sample, and returns whether some node has been busy for long enough.
    pub fn sample(&self, busy: &mut BusyNodes) -> bool {
        let hosts = self.hosts();
        busy.note(&hosts, self.observed.now);
        hosts.keys().any(|node| busy.is_due(*node))
    }

    /// With `automatic`, the plan has only nodes that have long been busy, and rested clusters that allow a step now. `skipped` has
    /// the clusters that must stay as they are, each with the reason.
    pub fn plan(&self, automatic: Option<&BusyNodes>, skipped: &BTreeMap<ClusterId, String>) -> RebalancePlan {
        let (record, mut hosts, mut notes) = (self.record, self.hosts(), Vec::new());
        let name = |node: NodeId| record.nodes.get(&node).map_or("?", |held| held.name.as_str());
        let unknown = record.nodes.values().filter(|node| node.service.is_open() && !hosts.contains_key(&node.id));
        notes.extend(unknown.map(|node| format!("{} is left out: its measurements are missing", node.name)));
        for cluster in self.changed_within(SETTLING).iter().filter_map(|id| record.clusters.get(id)) {
            for member in cluster.members.values().filter(|member| hosts.remove(&member.node).is_some()) {
                notes.push(format!(
                    "{} is left out: its averages do not show the last change of {} yet",
                    name(member.node),
                    cluster.spec.name
                ));
            }
        }
        let (facts, tired) = (Facts::seen(self.observed, self.policy, self.observed.now), self.changed_within(REST));
        let may_change = |cluster: &ClusterRecord| {
            automatic.is_none()
                || (cluster.spec.allows_rebalancing()
                    && cluster.may_act_unasked()
                    && self.is_in_window(cluster)
                    && !tired.contains(&cluster.id))
        };
        let busy = rank_busy(&hosts).into_iter().filter(|node| automatic.is_none_or(|busy| busy.is_due(*node)));
        let with_choices = busy.filter_map(|node| {
            let mut choices = Vec::new();
            for (cluster, member) in record.clusters_on(node).filter(|(cluster, _)| may_change(cluster)) {
                match skipped.get(&cluster.id).map(String::as_str).or_else(|| self.obstacle(cluster, member)) {
                    Some(why) => notes.push(format!("{} stays: {why}", member.name)),
                    None if cluster.leadership.leader() == Some(member.id) => {
                        choices.extend(self.switchovers(cluster, member))
                    }
                    None => choices.extend(self.moves(&facts, cluster, member)),
                }
            }
            (!choices.is_empty()).then_some((node, choices))
        });
        let choices: Vec<_> = with_choices.take(NODES_MAX).collect();
        let steps = choose_steps(&mut hosts, &choices);
        notes.extend(hosts.iter().filter(|(_, host)| host.share() > BUSY_PERCENT).map(|(node, host)| {
            let (node, share) = (name(*node), host.share());
            format!("{node} stays at {share}%: the plan has no further steps that gain {GAIN_PERCENT} points and make no other node busy")
        }));
        notes.truncate(NOTES_MAX);
        RebalancePlan { steps, notes }
    }

    /// The open nodes that have fresh measurements. A node's load is that of its members, since no step moves its other programs.
    fn hosts(&self) -> Hosts {
        let host = |node: &NodeRecord| {
            let offered = self.observed.node_usage(node.id, self.observed.now)?.capacity;
            let capacity =
                [offered.cpu.0.into(), offered.memory.0, amount(offered.disk_rate), amount(offered.network_rate)];
            let loads = self.record.clusters_on(node.id).map(|(cluster, member)| self.load(cluster, member));
            Some((
                node.id,
                Host { load: loads.fold([0; 4], |sum, load| combine(sum, load, u64::saturating_add)), capacity },
            ))
        };
        self.record.nodes.values().filter(|node| node.service.is_open()).filter_map(host).collect()
    }

    /// Memory counts as reserved, because the page cache fills whatever a member may use.
    fn load(&self, cluster: &ClusterRecord, member: &MemberRecord) -> Load {
        let used = self.observed.member_usage(member, self.observed.now).map(|usage| usage.long).unwrap_or_default();
        [
            used.cpu.map_or(0, |cpu| cpu.0.into()),
            cluster.reservation().memory.0,
            amount(used.disk()),
            amount(used.network),
        ]
    }

    /// The clusters with a recent switchover or move. The record has them, so a new controller knows them too.
    fn changed_within(&self, time: Duration) -> BTreeSet<ClusterId> {
        let operations = self.record.operations.values();
        let changes =
            operations.filter(|held| matches!(held.kind, OperationKind::Switchover | OperationKind::MoveMember));
        let recent = changes.filter(|held| match held.state {
            // A switchover that is only scheduled has changed nothing yet.
            OperationState::Running => {
                self.record.clusters.get(&held.cluster).is_some_and(|it| it.switchover.is_some() || it.moving.is_some())
            }
            OperationState::Succeeded { at } | OperationState::Failed { at, .. } => self.observed.wall < at.plus(time),
        });
        recent.map(|held| held.cluster).collect()
    }

    /// A cluster without a window may change at any time.
    fn is_in_window(&self, cluster: &ClusterRecord) -> bool {
        let wall = self.observed.wall;
        cluster.spec.window().is_ok_and(|window| window.is_none_or(|window| window.next(wall).0 <= wall))
    }

    fn obstacle(&self, cluster: &ClusterRecord, member: &MemberRecord) -> Option<&'static str> {
        let Self { record, observed, policy } = *self;
        let is_sound = |one: &MemberRecord| {
            health::is_healthy(cluster, observed, policy, one.id) && observed.member_usage(one, observed.now).is_some()
        };
        let storage = observed.nodes.get(&member.node).and_then(|seen| seen.report.storage.as_ref());
        let snapshots = storage.map(|storage| &storage.snapshots).filter(|all| all.len() < SNAPSHOTS_REPORTED_MAX);
        let leads = cluster.leadership.leader() == Some(member.id);
        match () {
            () if cluster.spec.members < 2 => Some("it is the only member"),
            () if let Some(activity) = record.obstacle_to(cluster, Request::Rebalance) => Some(activity.in_words()),
            () if !cluster.members.values().all(is_sound) => {
                Some("a member of its cluster is unhealthy or not measured")
            }
            () if leads && cluster.planned.home.suspended => Some("an operator has chosen it as the leader"),
            () if !leads && snapshots.is_none_or(|all| all.iter().any(|one| one.volume == member.volume)) => {
                Some("a move might delete snapshots")
            }
            () => obstacle_to_leaving(cluster, member, observed, policy),
        }
    }

    /// Load stays in its region, where its applications are.
    fn share_a_region(&self, one: NodeId, other: NodeId) -> bool {
        let region = |node: NodeId| self.record.nodes.get(&node).map(|held| &held.region);
        region(one) == region(other)
    }

    /// The leader and the standby exchange their loads. A resource of which the standby uses more counts as unchanged.
    fn switchovers(&self, cluster: &ClusterRecord, leader: &MemberRecord) -> Vec<Choice> {
        let may_lead = |standby: &&MemberRecord| {
            self.share_a_region(leader.node, standby.node)
                && check_switchover(cluster, self.observed, self.policy, Some(standby.id)).is_clear(Overrule::Nothing)
        };
        let choice = |standby: &MemberRecord| Choice {
            cluster: cluster.id,
            action: Relief::SwitchOver(standby.id),
            to: standby.node,
            load: combine(self.load(cluster, leader), self.load(cluster, standby), u64::saturating_sub),
        };
        cluster.full_members().filter(may_lead).map(choice).collect()
    }

    /// A move never puts more of the cluster's members into one zone.
    fn moves(&self, facts: &Facts, cluster: &ClusterRecord, member: &MemberRecord) -> Vec<Choice> {
        let request = PlacementRequest::Replacement { cluster, member: member.id, to: None };
        let judgement = place(self.record, facts, &cluster.spec, request).judgement;
        let in_own_zone = judgement.of(member.node).map_or(0, |own| own.in_zone);
        let has_room = |node| {
            crate::assessments::room::calc_room(self.record, self.observed, node)
                .is_some_and(|room| cluster.reservation().shortage_in(room).is_none())
        };
        let allowed = judgement.nodes.iter().filter(|judged| judged.against.is_none() && judged.in_zone <= in_own_zone);
        let targets =
            allowed.map(|judged| judged.node).filter(|node| self.share_a_region(member.node, *node) && has_room(*node));
        let load = self.load(cluster, member);
        targets.map(|to| Choice { cluster: cluster.id, action: Relief::Move(member.id), to, load }).collect()
    }
}

fn amount(bytes: Option<Bytes>) -> u64 {
    bytes.map_or(0, |bytes| bytes.0)
}

#[cfg(test)]
mod tests;
