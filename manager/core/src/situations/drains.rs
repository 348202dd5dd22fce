//! Decides which member begins to leave a draining or lost node, and whose successor is copied early. It remembers why a step was refused,
//! and when to try it again.

use super::copy_limits::{CopyLimits, count_copies};
use crate::assessments::evacuation::{evacuation_reason, is_being_copied, may_leave, obstacle_to_leaving};
use crate::assessments::extras::{is_early_copy_due, successors};
use crate::assessments::planned_stop::outlasts_drains;
use crate::observed::Observed;
use crate::placement::PlacementRequest;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, Duty, MemberRecord, NodeRecord, NodeService, Record, Standing};
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The delay before a refused move or switchover is tried again.
const AGAIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// The most moves away from one node at a time. Each move copies all of a cluster's data from its leader.
const MOVES_MAX: usize = 2;
/// The most early copies that are under way for one silent node.
const EARLY_COPIES_MAX: usize = 2;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DrainStep {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub node: NodeId,
    leads: bool,
    pub action: DrainAction,
    /// The node for the new member, if the best one receives too many copies.
    pub to: Option<NodeId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DrainAction {
    Move,
    /// The member leads. These are the members on reachable nodes that accept members, best first.
    HandOver(Vec<MemberId>),
    /// The member's node is silent, but `replace_after` has not passed.
    CopyEarly,
}

/// The memory of one controller.
#[derive(Debug, Default)]
pub struct Drains {
    waits: BTreeMap<Key, Waits>,
    /// They are counted when a copy is due, once in each round and again after each step.
    copies: Option<CopyLimits>,
}

/// Identifies a member that must leave its node. If `leads` is set, the member must first hand over the leadership.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Key {
    node: NodeId,
    cluster: ClusterId,
    leads: bool,
}

#[derive(Clone, Debug)]
struct Waits {
    /// Why the move or switchover could not start.
    why: Option<String>,
    until: Tick,
    /// The delay before a started move that failed is started again. It doubles with each attempt.
    pause: Duration,
}

impl Drains {
    /// The members on draining and silent nodes, each by its node and cluster. All others are forgotten.
    /// The clusters with the fewest copies of their data come first.
    pub fn list(&mut self, record: &Record, observed: &Observed, policy: &Policy) -> Vec<(NodeId, ClusterId)> {
        let leaving = record.nodes.values().filter(|node| evacuation_reason(node, observed, policy).is_some());
        let held = leaving.flat_map(|node| record.clusters_on(node.id)).map(|(of, member)| (member.node, of.id));
        let all = BTreeSet::from_iter(held);
        self.waits.retain(|key, _| all.contains(&(key.node, key.cluster)));
        self.copies = None;
        let mut all = Vec::from_iter(all);
        all.sort_by_cached_key(|(_, id)| {
            record.clusters.get(id).map(|cluster| count_copies(cluster, observed, policy))
        });
        all
    }

    pub fn decide(
        &mut self,
        record: &Record,
        observed: &Observed,
        policy: &Policy,
        node: NodeId,
        cluster: ClusterId,
    ) -> Option<DrainStep> {
        let why = evacuation_reason(record.nodes.get(&node)?, observed, policy)?;
        let cluster = record.clusters.get(&cluster)?;
        let member = cluster.member_on(node)?;
        let leads = cluster.leadership.leader() == Some(member.id);
        let step = |action, to| DrainStep { cluster: cluster.id, member: member.id, node, leads, action, to };
        let copies = &mut self.copies;
        let mut admit = |request: PlacementRequest<'_>| {
            let copies = copies.get_or_insert_with(|| CopyLimits::count(record, observed, policy));
            copies.try_admit(record, observed, policy, cluster, request).ok()
        };
        let held = self.waits.get_mut(&Key { node, cluster: cluster.id, leads });
        let waits = held.as_ref().is_some_and(|waits| observed.now < waits.until);
        // The reason for the last refusal is no longer reported when the member is not due to move.
        let forget_refusal = || held.into_iter().for_each(|waits| waits.why = None);
        if !may_leave(cluster, member, why, observed, policy) {
            forget_refusal();
            let copying = || record.clusters_on(node).filter(|(held, _)| is_copying_early(held)).count();
            let is_due = !waits && is_early_copy_due(record, cluster, member, observed, policy);
            if !is_due || copying() >= EARLY_COPIES_MAX {
                return None;
            }
            let to = admit(PlacementRequest::EarlyCopy { cluster, member: member.id })?;
            return Some(step(DrainAction::CopyEarly, to));
        }
        if waits {
            return None;
        }
        let copied = || record.clusters_on(node).filter(|(cluster, member)| is_being_copied(cluster, member));
        let is_warm = |extra: &&MemberRecord| cluster.duty(extra.id) == Duty::Warm;
        let needs_copy = !successors(record, cluster, member, observed, policy).iter().any(is_warm);
        if needs_copy && copied().count() >= MOVES_MAX {
            forget_refusal();
            return None;
        }
        if cluster.spec.members == 1 || (!leads && !needs_copy) {
            return Some(step(DrainAction::Move, None));
        }
        if !leads {
            let Some(to) = admit(PlacementRequest::Replacement { cluster, member: member.id, to: None }) else {
                forget_refusal();
                return None;
            };
            return Some(step(DrainAction::Move, to));
        }
        let stays = |node: NodeId| {
            observed.nodes.get(&node).is_some_and(|seen| seen.is_reporting(policy, observed.now))
                && record.nodes.get(&node).is_some_and(|node| node.service.is_open())
        };
        let mut others = Vec::from_iter(cluster.full_members().filter(|one| one.id != member.id && stays(one.node)));
        // Without another target, the refusal of a member that never leads explains why the drain waits.
        if others.iter().any(|one| !cluster.never_leads(one.id)) {
            others.retain(|one| !cluster.never_leads(one.id));
        }
        others.sort_by_key(|one| {
            let home = record.nodes.get(&one.node).map(|node| cluster.spec.home_rank(&node.region));
            (home, std::cmp::Reverse(cluster.priority_of(one.id)))
        });
        Some(step(DrainAction::HandOver(others.iter().map(|one| one.id).collect()), None))
    }

    /// Notes that a step has begun, or why it could not.
    pub fn on_outcome(&mut self, step: &DrainStep, outcome: Result<(), String>, now: Tick) {
        let key = Key { node: step.node, cluster: step.cluster, leads: step.leads };
        self.copies.take_if(|_| outcome.is_ok());
        let last = self.waits.get(&key).map(|waits| waits.pause);
        let waits = match (&step.action, outcome) {
            (DrainAction::CopyEarly, Ok(())) => return,
            // A refusal needs no finding, because the replacement after `replace_after` needs no room, and reports any other obstacle.
            (DrainAction::CopyEarly, Err(_)) => Waits { why: None, until: now + AGAIN, pause: AGAIN },
            (_, Err(why)) => Waits { why: Some(why), until: now + AGAIN, pause: last.unwrap_or(AGAIN) },
            (_, Ok(())) => {
                let pause = last.map_or(AGAIN, |last| (last * 2).min(PAUSE_MAX));
                Waits { why: None, until: now + pause, pause }
            }
        };
        self.waits.insert(key, waits);
    }

    /// The findings about members that cannot leave a draining or lost node.
    pub fn findings(&self, record: &Record) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (key, waits) in &self.waits {
            // The reason for a refused switchover ends with the member's leadership, and that for a refused move begins after it.
            let is_current = record.clusters.get(&key.cluster).is_some_and(|cluster| {
                let member = cluster.member_on(key.node);
                member.is_some_and(|member| (cluster.leadership.leader() == Some(member.id)) == key.leads)
            });
            let Some(why) = waits.why.as_ref().filter(|_| is_current) else { continue };
            let held = record.nodes.get(&key.node);
            let name = held.map_or("?", |node| node.name.as_str());
            let finding = match held.is_some_and(|node| node.service == NodeService::Draining) {
                true => {
                    let text = format!("the member on {name}, which is being drained, cannot leave it now: {why}");
                    Finding::warning(FindingCode::DrainBlocked, text)
                }
                false => {
                    let text = format!("the member on {name}, which is lost, is not being replaced: {why}");
                    Finding::error(FindingCode::MemberNotReplaced, text)
                }
            };
            findings.push(finding.on_cluster(key.cluster).on_node(key.node));
        }
        findings
    }
}

fn is_copying_early(cluster: &ClusterRecord) -> bool {
    let mut copies = cluster.extras.early_copies.keys().filter_map(|copy| cluster.members.get(copy));
    copies.any(|copy| copy.standing == Standing::Joining)
}

/// The progress of each drain, and the reason why each of its members has not begun to leave, or has not left yet.
pub fn drain_findings(record: &Record, observed: &Observed, policy: &Policy) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in record.nodes.values().filter(|node| node.service == NodeService::Draining) {
        let (members, held) = (record.clusters_on(node.id).count(), record.held_on(node.id).count());
        let text = match (members, held) {
            (0, 0) => format!("{} is drained: it holds nothing any more, and takes no new members", node.name),
            (0, left) => {
                format!(
                    "{} is drained except for {left} volumes of departed members, which are removed \
                     automatically",
                    node.name
                )
            }
            (members, _) => format!("{} is being drained: {members} members are still on it", node.name),
        };
        findings.push(Finding::info(FindingCode::Draining, text).on_node(node.id));
        findings.extend(record.clusters_on(node.id).filter_map(|(cluster, member)| {
            stopped_member(record, cluster, node, observed, policy).or_else(|| {
                let why = obstacle_to_leaving(cluster, member, observed, policy)?;
                let text = format!("{} has not left yet: {why}", member.name);
                Some(Finding::info(FindingCode::DrainWaits, text).on_node(node.id))
            })
        }));
    }
    findings
}

/// The finding for a member of a deleted cluster that is still kept. No Postgres runs that could copy it, so a drain does not move it.
fn stopped_member(
    record: &Record,
    cluster: &ClusterRecord,
    node: &NodeRecord,
    observed: &Observed,
    policy: &Policy,
) -> Option<Finding> {
    let (name, host, until) = (&cluster.spec.name, &node.name, cluster.deleted()?.until);
    let remove = format!("`pgstead cluster delete {name} --purge`");
    let finding = if !cluster.is_kept_by_upgrade() {
        let text = format!(
            "cluster {name} is deleted, but its member stays on the draining node {host} until {until}; bring the \
             cluster back (`pgstead cluster undelete {name}`), or remove it ({remove})"
        );
        Finding::warning(FindingCode::DrainBlocked, text)
    } else if outlasts_drains(record, cluster, observed, policy) {
        let text = format!(
            "a stopped member of {name}, which an upgrade has kept, stays on {host}. An undo works without it, so the host may be \
             shut down. The node can be removed after {until}, or after {remove}"
        );
        Finding::info(FindingCode::KeptCopyStays, text).on_member(cluster.member_on(node.id)?.id)
    } else {
        let text = format!(
            "{name} is kept until {until} for the undo of an upgrade, and its members on other hosts are too few for that; keep \
             {host} running, or give up the undo with {remove}"
        );
        Finding::warning(FindingCode::DrainBlocked, text)
    };
    Some(finding.on_cluster(cluster.id).on_node(node.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, member, node, world};
    use pgstead_types::WallTime;
    use pgstead_types::record::Leadership;

    /// `a` leads `b` and `c`, and the node of `draining` is being drained.
    fn drained(draining: &str) -> (World, Record) {
        let (world, mut record) = (world().leader("a").standby("b", lag(0)).standby("c", lag(0)), Record::default());
        for name in ["a", "b", "c"] {
            let held = NodeRecord {
                id: node(name),
                name: name.into(),
                host: String::new(),
                port: 1,
                region: "r".into(),
                zone: name.into(),
                labels: Default::default(),
                client_address: None,
                processor: Default::default(),
                postgres_majors: vec![15],
                pools: Vec::new(),
                joined_at: WallTime(0),
                service: if name == draining { NodeService::Draining } else { NodeService::Open },
            };
            record.nodes.insert(held.id, held);
        }
        record.clusters.insert(world.record.id, world.record.clone());
        (world, record)
    }

    fn next(drains: &mut Drains, world: &World, record: &Record) -> Option<DrainStep> {
        let (node, cluster) = *drains.list(record, &world.observed, &world.policy).first()?;
        drains.decide(record, &world.observed, &world.policy, node, cluster)
    }

    #[test]
    fn a_refused_switchover_is_reported_only_while_the_member_leads() {
        let ((world, mut record), mut drains) = (drained("a"), Drains::default());
        let step = next(&mut drains, &world, &record).unwrap();
        assert_eq!(step.action, DrainAction::HandOver(vec![member("b"), member("c")]));
        drains.on_outcome(&step, Err("no target".into()), world.observed.now);
        assert_eq!(Vec::from_iter(drains.findings(&record).iter().map(|found| found.node)), [Some(node("a"))]);
        let leadership = Leadership::Confirmed { leader: member("b") };
        record.clusters.insert(world.record.id, ClusterRecord { leadership, ..world.record });
        assert!(drains.findings(&record).is_empty());
    }

    #[test]
    fn the_cluster_with_the_fewest_copies_comes_first() {
        let (mut world, mut record) = drained("b");
        // Only the leader of this cluster reports its data. Its id comes last.
        let weak = ClusterId::from_u128(u128::MAX);
        record.clusters.insert(weak, ClusterRecord { id: weak, ..world.record.clone() });
        let reports = &mut world.observed.nodes.get_mut(&node("a")).unwrap().report.members;
        reports.push(pgstead_types::report::MemberReport { cluster: weak, ..reports[0].clone() });
        let order = Drains::default().list(&record, &world.observed, &world.policy);
        assert_eq!(order, [(node("b"), weak), (node("b"), world.record.id)]);
    }

    #[test]
    fn a_move_that_keeps_failing_is_begun_after_ever_longer_waits() {
        let ((mut world, record), mut drains) = (drained("b"), Drains::default());
        for seconds in [10, 20, 40] {
            let step = next(&mut drains, &world, &record).unwrap();
            assert_eq!((step.member, &step.action), (member("b"), &DrainAction::Move));
            drains.on_outcome(&step, Ok(()), world.observed.now);
            world = world.later(Duration::from_secs(seconds - 1));
            assert_eq!(next(&mut drains, &world, &record), None);
            world = world.later(Duration::from_secs(1));
        }
    }
}
