//! Says which leaders must leave a host that is in maintenance or shuts down, when the host may go, and when it is healthy again
//! (`docs/decisions/0140-hosts-hand-over-before-they-go.md`).

use super::switchover_check::{Overrule, check_switchover, closest_standby};
use crate::assessments::planned_stop::{Shortage, shortage};
use crate::assessments::streaming::{is_streaming, streams};
use crate::assessments::{lease, zone_survival};
use crate::observed::{Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::record::minor_version::MinorPhase;
use pgstead_types::record::{Activity, ClusterRecord, Lifecycle, MemberRecord, Record, Request};
use pgstead_types::report::PrimarySeen;
use pgstead_types::spec::Durability;
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A longer maintenance has probably been forgotten, or its host does not return.
const USUAL_MAX: Duration = Duration::from_secs(3600);
const REASONS_MAX: usize = 20;
/// An announced shutdown counts for this long. After that the host has stayed up, or it is lost like any other.
pub const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(600);

pub struct Hosts<'a> {
    pub record: &'a Record,
    pub observed: &'a Observed,
    pub policy: &'a Policy,
}

/// The members on other hosts that may lead.
fn successors(cluster: &ClusterRecord, node: NodeId) -> impl Iterator<Item = &MemberRecord> {
    cluster.full_members().filter(move |member| member.node != node && !cluster.never_leads(member.id))
}

impl<'a> Hosts<'a> {
    /// The node's members that run. A sleeping cluster stays asleep.
    fn members(&self, node: NodeId) -> impl Iterator<Item = (&'a ClusterRecord, &'a MemberRecord)> + use<'a> {
        let runs = |(cluster, _): &(&ClusterRecord, &MemberRecord)| {
            cluster.lifecycle == Lifecycle::Active && !cluster.sleeps()
        };
        self.record.clusters_on(node).filter(runs)
    }

    fn primary(&self, cluster: &ClusterRecord) -> Option<&'a PrimarySeen> {
        let leader = cluster.leadership.leader().filter(|_| cluster.is_confirmed())?;
        self.observed.fresh(cluster, leader, self.policy)?.as_primary().filter(|it| it.epoch == Some(cluster.epoch))
    }

    /// The standbys that commits would lack without this one.
    fn shortage(&self, cluster: &'a ClusterRecord, member: &MemberRecord) -> Option<Shortage<'a>> {
        let (config, primary) = (cluster.config()?, self.primary(cluster)?);
        let works = |other: &MemberRecord| {
            config.sync_set.members.contains(&other.current())
                && streams(primary, other)
                && !cluster.withdraws(other.id)
        };
        shortage(cluster, self.observed, (config.leader.member, member.id), config.loaded().needed.into(), &works)
    }

    fn is_in_set(cluster: &ClusterRecord, member: &MemberRecord) -> bool {
        cluster.config().is_some_and(|config| config.sync_set.members.contains(&member.current()))
    }

    /// The switchovers that can begin now, each with its target. In a paused cluster, only an operator's maintenance begins one.
    pub fn hand_overs(&self, node: NodeId) -> Vec<(ClusterId, MemberId)> {
        let is_asked = self.record.maintenance.lock_of(node).is_some_and(|lock| !lock.returning);
        let led = self.members(node).filter(|(cluster, member)| {
            cluster.leadership.leader() == Some(member.id)
                && cluster.obstacle_to(Request::ChangeLeader).is_none()
                && (is_asked || cluster.may_act_unasked())
        });
        led.filter_map(|(cluster, _)| Some((cluster.id, closest_standby(cluster, self.observed, self.policy)?)))
            .collect()
    }

    /// The clusters for which a shutdown should wait a little: their leader is handing over, or their standby is leaving the sync set.
    pub fn handing_over(&self, node: NodeId) -> Vec<ClusterId> {
        let busy = self.members(node).filter(|(cluster, member)| {
            let can_leave = cluster.is_away(member.id)
                && self.primary(cluster).is_some()
                && self.shortage(cluster, member).is_none();
            cluster.switchover.is_some() || (can_leave && Self::is_in_set(cluster, member))
        });
        busy.map(|(cluster, _)| cluster.id).collect()
    }

    /// The clusters that the host leads, each with whether another member may lead and is not down by plan.
    pub fn led(&self, node: NodeId) -> Vec<(&'a ClusterRecord, bool)> {
        let led = self.members(node).filter(|(cluster, member)| cluster.leadership.leader() == Some(member.id));
        let has_other = |cluster: &ClusterRecord| successors(cluster, node).any(|it| !cluster.withdraws(it.id));
        led.map(|(cluster, _)| (cluster, has_other(cluster))).collect()
    }

    /// Why the host should not go down yet, as far as its clusters are concerned.
    pub fn waits(&self, node: NodeId) -> Vec<String> {
        let of = |(cluster, member): (&'a ClusterRecord, &'a MemberRecord)| {
            let (name, own) = (&cluster.spec.name, &member.name);
            // The restart of a minor upgrade cannot begin until the host is back.
            let is_rehearsed = cluster.planned.minor.running().is_some_and(|it| it.phase == MinorPhase::Rehearsed);
            let waits_for_host = |activity: &Activity| *activity == Activity::MinorUpgrade && is_rehearsed;
            let short = self.shortage(cluster, member);
            let can_leave = short.is_none() || cluster.spec.durability == Durability::Available;
            Some(match () {
                () if let Some(activity) = cluster.obstacle_to(Request::HostGoes).filter(|it| !waits_for_host(it)) => {
                    format!("{name}: {}", activity.in_words())
                }
                () if cluster.is_held_by_upgrade() => format!("{name}: a major upgrade is in its pause"),
                () if successors(cluster, node).next().is_none() || cluster.head().is_some() => return None,
                () if self.primary(cluster).is_none() => format!("{name} has no leader that is seen running"),
                () if cluster.leadership.leader() == Some(member.id) => {
                    match closest_standby(cluster, self.observed, self.policy) {
                        Some(_) => format!("{own} leads, and must hand over"),
                        None => format!("{own} leads, and no standby can take over"),
                    }
                }
                () if let Some(down) = short.as_ref().and_then(|short| short.down) => {
                    format!("{} does not count in the sync set, so commits need {own}", down.name)
                }
                () if can_leave && Self::is_in_set(cluster, member) => format!("{own} must leave the sync set"),
                () => return None,
            })
        };
        self.members(node).filter_map(of).collect()
    }

    /// For a dry run: which leaders would hand over, and what would keep the host waiting now.
    pub fn forecast(&self, node: NodeId) -> Vec<String> {
        let of = |(cluster, member): (&'a ClusterRecord, &'a MemberRecord)| {
            let own = &member.name;
            if cluster.leadership.leader() != Some(member.id) {
                let down = self.shortage(cluster, member)?.down?;
                return Some(format!("{} does not count in the sync set, so commits need {own}", down.name));
            }
            // Without a successor the host does not wait, and the cluster is among the interruptions.
            successors(cluster, node).next()?;
            let check = check_switchover(cluster, self.observed, self.policy, None);
            let obstacle = check.blockers(Overrule::Nothing).next().map(|finding| finding.message.clone());
            Some(match obstacle {
                None => format!("{own} leads, and hands over first"),
                Some(why) => format!("{own} leads, and cannot hand over now: {why}"),
            })
        };
        self.members(node).filter_map(of).collect()
    }

    /// What clients notice while the host is down, because a spec leaves nothing to spare.
    pub fn interruptions(&self, node: NodeId) -> Vec<String> {
        let of = |(cluster, member): (&ClusterRecord, &MemberRecord)| {
            let (spec, name) = (&cluster.spec, &cluster.spec.name);
            let others =
                cluster.full_members().filter(|it| it.id != member.id && !cluster.never_acknowledges(it.id)).count();
            match cluster.head() {
                _ if successors(cluster, node).next().is_none() => {
                    Some(format!("no other member of {name} may lead, so it is down while the host is"))
                }
                Some(head) => {
                    (head.id == member.id).then(|| format!("{name} may not follow its source while the host is down"))
                }
                None => (spec.durability == Durability::Strict && others <= usize::from(spec.needed()))
                    .then(|| format!("{name} has no standby to spare, so its commits wait while the host is down")),
            }
        };
        self.members(node).filter_map(of).collect()
    }

    /// `Err` while an absent voter must return first. A warning if the voters are too few to spare one.
    /// A witness sends no reports, so `witness` names it while it answers.
    pub fn judge_quorum(
        &self,
        node: NodeId,
        voters: &BTreeSet<NodeId>,
        witness: Option<NodeId>,
    ) -> Result<Option<String>, String> {
        let is_there = |id: &NodeId| {
            witness == Some(*id)
                || (self.observed.presence(*id, self.policy) == Presence::Fresh
                    && !self.record.maintenance.is_away(*id))
        };
        let mut others = voters.iter().copied().filter(|id| *id != node);
        if !voters.contains(&node) || others.clone().filter(is_there).count() * 2 > voters.len() {
            return Ok(None);
        }
        match others.find(|id| !is_there(id)).and_then(|id| self.record.node_or_witness(id)) {
            Some(absent) => {
                Err(format!("the voter {} is unreachable or shuts down, so the quorum needs this host", absent.name))
            }
            None => Ok(Some(
                "the other voters are no majority, so nothing fails over or changes while the host is down".to_string(),
            )),
        }
    }

    /// Why the host does not count as back yet.
    pub fn unhealthy(&self, node: NodeId) -> Vec<String> {
        let Self { record, observed, policy } = *self;
        let seen = observed.nodes.get(&node).filter(|_| observed.presence(node, policy) == Presence::Fresh);
        let Some(seen) = seen.filter(|_| !record.maintenance.shutdowns.contains_key(&node)) else {
            return vec!["the host is unreachable, or shuts down".to_string()];
        };
        let is_well = |cluster: &ClusterRecord, member: &MemberRecord| match self.primary(cluster) {
            _ if cluster.stays_down(member.id) || cluster.is_leaving(member.id) || cluster.is_held_by_upgrade() => true,
            None => {
                cluster.head().is_some()
                    && observed.fresh(cluster, member.id, policy).is_some_and(|it| it.as_standby().is_some())
            }
            Some(_) if cluster.leadership.leader() == Some(member.id) => true,
            Some(primary) => {
                let stays_outside = lease::is_asynchronous(cluster)
                    || cluster.is_extra(member.id)
                    || cluster.relay_of(member.id).is_some();
                is_streaming(cluster, observed, policy, primary, member)
                    && (stays_outside || zone_survival::has_arrived(cluster, observed, primary, member))
            }
        };
        let ill = self.members(node).filter(|(cluster, member)| !is_well(cluster, member));
        let gateway = seen.report.findings.iter().filter(|finding| finding.code == FindingCode::GatewayDown);
        let ill = ill.map(|(cluster, member)| {
            format!("{} has not caught up yet; `pgstead cluster show {}` says why", member.name, cluster.spec.name)
        });
        ill.chain(gateway.map(|finding| finding.message.clone())).collect()
    }

    /// The host that holds the lock, and what it waits for. It may go when it waits for nothing.
    pub fn findings(&self, voters: &BTreeSet<NodeId>, witness: Option<NodeId>) -> Vec<Finding> {
        let Some(lock) = self.record.maintenance.lock else { return Vec::new() };
        let Some(name) = self.record.nodes.get(&lock.node).map(|node| &node.name) else { return Vec::new() };
        let waits = match lock.returning {
            true => self.unhealthy(lock.node),
            false => Vec::from_iter(
                self.judge_quorum(lock.node, voters, witness).err().into_iter().chain(self.waits(lock.node)),
            ),
        };
        let text = format!(
            "{name} has been in maintenance since {}. Its members are not replaced, and no other host can begin one. End it with \
             `pgstead node maintain {name} --done`, or with `--cancel` if the host does not return",
            lock.since
        );
        let held = match self.observed.wall > lock.since.plus(USUAL_MAX) {
            true => Finding::warning(FindingCode::NodeInMaintenance, text),
            false => Finding::info(FindingCode::NodeInMaintenance, text),
        };
        let waits = waits.into_iter().take(REASONS_MAX).map(|why| Finding::info(FindingCode::MaintenanceWaits, why));
        std::iter::once(held).chain(waits).map(|finding| finding.on_node(lock.node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, member, node, set, world};
    use pgstead_types::record::ClusterChange;

    fn away(world: World, name: &str) -> World {
        world.recorded(|record| _ = record.planned.by_hand.away.insert(member(name)))
    }
    fn three() -> World {
        world().leader("a").standby("b", lag(0)).standby("c", lag(10))
    }
    fn with_set(world: World, names: &[&str]) -> World {
        world.recorded(|record| record.configs[0].sync_set = set(names, 1))
    }
    fn ask<T>(world: &World, question: impl Fn(&Hosts<'_>) -> T) -> T {
        let record = Record { clusters: [(world.record.id, world.record.clone())].into(), ..Record::default() };
        question(&Hosts { record: &record, observed: &world.observed, policy: &world.policy })
    }

    #[test]
    fn a_leader_hands_over_to_a_host_that_stays() {
        let targets = |world: &World| {
            Vec::from_iter(ask(world, |hosts| hosts.hand_overs(node("a"))).into_iter().map(|(_, to)| to))
        };
        assert_eq!(targets(&away(three(), "a")), [member("b")]);
        assert_eq!(targets(&away(away(three(), "a"), "b")), [member("c")]);
        assert_eq!(targets(&away(away(three(), "b"), "c")), []);
    }

    #[test]
    fn a_host_may_go_when_commits_and_elections_do_without_it() {
        let waits = |world: &World, name: &str| ask(world, |hosts| hosts.waits(node(name))).join("; ");
        assert!(waits(&away(three(), "a"), "a").contains("must hand over"));
        let mut counting = away(three(), "c");
        assert!(waits(&counting, "c").contains("must leave the sync set"));
        assert!(
            matches!(counting.decide().change, Some(ClusterChange::SetSyncSet { set: rest, .. }) if rest == set(&["b"], 1))
        );
        assert_eq!(waits(&with_set(counting, &["b"]), "c"), "");
        assert!(waits(&with_set(away(three(), "c"), &["c"]), "c").contains("commits need c"));
        let pair = away(world().leader("a").standby("b", lag(0)), "b");
        assert_eq!((waits(&pair, "b").as_str(), ask(&pair, |hosts| hosts.interruptions(node("b"))).len()), ("", 1));
    }

    #[test]
    fn the_only_member_that_may_lead_keeps_no_host_waiting() {
        let rule = pgstead_types::spec::HostRule { leads: Some(false), ..Default::default() };
        let rules = [(member("b"), rule.clone()), (member("c"), rule)];
        let world = away(three(), "a").recorded(|record| record.differing.members = rules.into());
        assert!(ask(&world, |hosts| hosts.waits(node("a"))).is_empty());
        assert!(ask(&world, |hosts| hosts.interruptions(node("a")))[0].contains("is down while"));
    }

    #[test]
    fn a_host_is_back_when_its_members_count_again() {
        let is_back = |world: &World| ask(world, |hosts| hosts.unhealthy(node("c"))).is_empty();
        assert_eq!(
            [is_back(&three()), is_back(&three().gone("c")), is_back(&with_set(three(), &["b"]))],
            [true, false, false]
        );
    }

    #[test]
    fn the_forecast_of_a_maintenance_sees_a_crashed_standby() {
        let forecast = |world: &World, name: &str| ask(world, |hosts| hosts.forecast(node(name))).join("; ");
        assert_eq!([forecast(&three(), "a"), forecast(&three(), "b")], ["a leads, and hands over first", ""]);
        let crashed = |world: World| world.down("c", None).with_primary(|primary| primary.senders.truncate(1));
        assert_eq!(forecast(&crashed(three()), "b"), "c does not count in the sync set, so commits need b");
        let said = forecast(&crashed(away(three(), "b")), "a");
        assert!(said.starts_with("a leads, and cannot hand over now: no standby streams"), "{said}");
    }
}
