//! Forced failovers, which choose a leader without the promises that an ordinary election needs. Only the operator can request one,
//! and only if an ordinary election cannot succeed. The possible loss is measured first, and recorded.

use super::soft_delete;
use crate::assessments::lease::Leases;
use crate::assessments::promises::{Promises, missing_finding, reachable_with_data};
use crate::assessments::{checked_wal, health, lease, recovered_record, zone_survival};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::quorum::electable;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, ForcedLoss, Lifecycle, SyncSet};
use pgstead_types::report::{MemberReport, PostgresSeen, PromiseAnswer};
use pgstead_types::{Epoch, Finding, FindingCode, Incarnation, MemberId, Position, Timeline};
use std::collections::BTreeSet;

/// The consequences of a forced failover at this moment, and the reasons that forbid it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ForcedCheck {
    pub loss: ForcedLoss,
    /// The epoch that the forced failover would open. It is higher than every promised epoch.
    pub epoch: Epoch,
    /// Every member with its last known WAL position.
    pub members: Vec<CandidateSeen>,
    /// All reasons to refuse the forced failover. Empty if it is allowed.
    pub refused: Vec<Finding>,
}

/// The state of one member before a forced failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CandidateSeen {
    pub member: MemberId,
    /// The member is reachable and has complete data of its current incarnation.
    pub here: bool,
    /// The end of the member's WAL according to its last report, however old.
    pub reaches: Option<Position>,
}

/// The end of a member's WAL according to a report.
pub(super) fn wal_end(report: &MemberReport) -> Option<Position> {
    let seen = match &report.postgres {
        PostgresSeen::Primary(primary) => Some(Position { timeline: primary.timeline, lsn: primary.flushed }),
        PostgresSeen::Standby(standby) => standby.position,
        PostgresSeen::Down { clean } => clean.map(|stop| Position { timeline: stop.timeline, lsn: stop.checkpoint }),
        PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => None,
    };
    readable_end(report).or(seen.max(report.answer.map(|answer| answer.position)))
}

/// Where the replay of a member with damaged WAL has ended.
fn readable_end(report: &MemberReport) -> Option<Position> {
    Some(Position { lsn: report.damaged_wal()?.from, ..report.as_standby()?.position? })
}

pub fn check_forced(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, to: MemberId) -> ForcedCheck {
    // Members that refuse elections for now count as reachable. They will promise soon, so a forced failover need not give up their
    // commits.
    let here = reachable_with_data(cluster, observed, policy);
    let members: Vec<CandidateSeen> = cluster
        .members
        .values()
        .map(|member| CandidateSeen {
            member: member.id,
            here: here.contains(&member.current()),
            reaches: observed.last(cluster, member.id).and_then(wal_end),
        })
        .collect();
    // The cluster's WAL is known to reach the position at which the last leader was elected, even if no member has reported since.
    let recorded = cluster.configs.last().map(|config| config.start).filter(|start| start.timeline > Timeline(0));
    let damaged =
        cluster.members.keys().filter_map(|member| Some(checked_wal::damage(cluster, observed, *member)?.upto));
    let known_end = members.iter().filter_map(|seen| seen.reaches).chain(damaged).max().max(recorded);
    let best = members.iter().find(|seen| seen.member == to).and_then(|seen| seen.reaches);
    let bytes = match (known_end, best) {
        // The loss can be measured only with a report of the old leader. Without one, the end of its WAL is unknown.
        (Some(end), Some(best)) if end.timeline == best.timeline && leader_has_reported(cluster, observed) => {
            Some(end.lsn.bytes_since(best.lsn))
        }
        _ => None,
    };
    let missing = members.iter().filter(|seen| !seen.here).map(|seen| seen.member).collect();
    let promised = cluster.members.keys().filter_map(|id| observed.last(cluster, *id)).map(|report| report.promised);
    ForcedCheck {
        loss: ForcedLoss { missing, known_end, best, bytes },
        epoch: promised.fold(cluster.epoch, Epoch::max).next(),
        refused: refusals(cluster, observed, policy, &here, &members, to),
        members,
    }
}

fn leader_has_reported(cluster: &ClusterRecord, observed: &Observed) -> bool {
    let last = cluster.configs.last().map(|config| config.leader.member);
    last.is_some_and(|leader| observed.last(cluster, leader).and_then(wal_end).is_some())
}

fn refusals(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    here: &BTreeSet<Incarnation>,
    members: &[CandidateSeen],
    to: MemberId,
) -> Vec<Finding> {
    let mut refused = Vec::new();
    let mut refuse = |code: FindingCode, text: String| refused.push(Finding::error(code, text).on_cluster(cluster.id));
    let name = |id: MemberId| cluster.members.get(&id).map_or_else(|| id.to_string(), |member| member.name.clone());
    let is_corrupted = |id: MemberId| health::is_corrupted(cluster, observed, id);
    if cluster.lifecycle != Lifecycle::Active {
        refuse(FindingCode::BeingDeleted, soft_delete::deleted_message(cluster));
    }
    let lacks_stopped = lease::stopped_leader(cluster, observed, policy).is_some_and(|leader| !here.contains(&leader));
    if could_serve(cluster, observed, here, members)
        && recovered_record::waits_for(cluster, observed, policy, here).is_none()
        && !lacks_stopped
    {
        let how = match cluster.may_act_unasked() {
            true => "let it happen".to_string(),
            false => format!("allow it with `pgstead cluster resume {}`", cluster.spec.name),
        };
        let text = format!("enough members are here for an election that loses nothing; {how}, or use a switchover");
        refuse(FindingCode::UnforcedPossible, format!("{text}{}", zone_survival::survive_advice(cluster)));
    }
    // A recovered record may have lost the cluster's history, so there an empty history does not prove that the cluster never had a leader.
    if cluster.history.is_empty() && cluster.recovering().is_none() {
        refuse(
            FindingCode::NeverLed,
            "this cluster has never had a leader, so there is no data to save; delete it".into(),
        );
    }
    match members.iter().find(|seen| seen.member == to) {
        Some(seen) if seen.here => {
            // A corrupt member is not a better target for having more WAL. Its corrupt pages would be copied to the standbys.
            let is_worse = |other: &&CandidateSeen| is_corrupted(other.member) && !is_corrupted(to);
            let better = members
                .iter()
                .filter(|other| other.here && other.reaches > seen.reaches && !is_worse(other))
                .max_by_key(|other| other.reaches);
            if let (Some(better), Some(reaches)) = (better, better.and_then(|better| better.reaches)) {
                let text = format!("{} has more WAL, up to {reaches}; choose that member", name(better.member));
                refuse(FindingCode::AnotherHasMore, text);
            }
        }
        _ => refuse(
            FindingCode::TargetAway,
            format!("{} is unreachable or its data is incomplete, so it cannot lead", name(to)),
        ),
    }
    refused
}

/// Whether the reachable members could elect and confirm a leader without force, at the latest when a lease has expired.
pub(super) fn could_serve(
    cluster: &ClusterRecord,
    observed: &Observed,
    here: &BTreeSet<Incarnation>,
    members: &[CandidateSeen],
) -> bool {
    let needed = usize::from(cluster.configs.last().map_or(0, |config| config.sync_set.needed));
    let reaches = |incarnation: &Incarnation| members.iter().find(|seen| seen.member == incarnation.member)?.reaches;
    finds_uncorrupted_leader(cluster, observed, here, needed, reaches)
}

/// Whether the promises are enough to elect and confirm a leader normally, so that a forced epoch need not give up any commit.
pub(crate) fn needs_no_force(cluster: &ClusterRecord, observed: &Observed, promises: &Promises) -> bool {
    let promised: BTreeSet<Incarnation> = promises.keys().copied().collect();
    let reaches = |incarnation: &Incarnation| promises.get(incarnation).map(|answer| answer.position);
    finds_uncorrupted_leader(cluster, observed, &promised, usize::from(cluster.spec.needed()), reaches)
}

/// Whether an election among `those` would choose a leader without known corruption: the uncorrupted members are enough, or one of
/// them has as much WAL as any member. Otherwise the election would wait forever.
fn finds_uncorrupted_leader(
    cluster: &ClusterRecord,
    observed: &Observed,
    members: &BTreeSet<Incarnation>,
    needed: usize,
    reaches: impl Fn(&Incarnation) -> Option<Position>,
) -> bool {
    let enough = |members: &BTreeSet<Incarnation>| {
        // An ordinary choice puts no extra standby into the sync set, nor a member that never acknowledges.
        let counts = |member| needed == 0 || !(cluster.is_extra(member) || cluster.never_acknowledges(member));
        lease::could_elect(cluster, members).is_ok()
            && members.iter().filter(|one| counts(one.member)).count() > needed
            && members.iter().any(|one| !cluster.is_barred(one.member))
    };
    let is_corrupted = |incarnation: &Incarnation| health::is_corrupted(cluster, observed, incarnation.member);
    let sound: BTreeSet<Incarnation> =
        members.iter().copied().filter(|incarnation| !is_corrupted(incarnation)).collect();
    let furthest = members.iter().filter_map(&reaches).max();
    let as_far = || sound.iter().any(|incarnation| reaches(incarnation) == furthest);
    let vouching = checked_wal::vouching(cluster, observed, members);
    // An ordinary election waits rather than choose a member that lacks WAL.
    let is_intact = |one: &&Incarnation| checked_wal::damage(cluster, observed, one.member).is_none();
    let intact: BTreeSet<Incarnation> = vouching.iter().filter(is_intact).copied().collect();
    let claimed = members.iter().filter_map(|one| Some(checked_wal::damage(cluster, observed, one.member)?.upto)).max();
    let best = intact.iter().filter_map(&reaches).max();
    let has_all_wal = lease::could_elect(cluster, &vouching).is_ok()
        && (best >= claimed || lease::could_elect(cluster, &intact).is_ok())
        && best.is_none_or(|best| {
            intact.iter().any(|one| reaches(one).is_none()) || checked_wal::lacks(cluster, observed, best).is_none()
        });
    has_all_wal
        && enough(members)
        && (cluster.members.len() == 1 || sound.len() == members.len() || enough(&sound) || as_far())
}

/// Plans a forced epoch that has too few promises for an ordinary choice. The best candidate is chosen when all reachable members have
/// promised or the wait is over. The operator can give up commits, but cannot create a second writer: the lease of a leader that commits
/// without a standby is waited for, as in any election.
pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    promises: &Promises,
    preferred: Option<MemberId>,
    leases: &Leases,
) -> Plan {
    if let Some(until) = leases.until {
        return Plan::wait(lease::waiting(cluster, until, observed.now)).until(until);
    }
    let here = reachable_with_data(cluster, observed, policy);
    let awaited = here.iter().any(|incarnation| !promises.contains_key(incarnation));
    // A member that refuses elections promises when its refusal expires, at most half a lease later.
    // It does not renew the refusal once it knows of this epoch.
    let refused = lease::longest_refusal(cluster, observed, policy);
    let began = memory.phase_began(cluster, observed.now);
    if !refused.is_zero() {
        memory.electable = Some(observed.now);
    }
    let free = memory.electable.map_or(began, |at| began.max(at + refused));
    let until = free + policy.preferred_patience;
    // The new timeline can begin only where replay ends.
    let mut readable = promises.clone();
    for answer in readable.values_mut() {
        let report = observed.last(cluster, answer.incarnation.member);
        answer.position = report
            .and_then(readable_end)
            .or(report.and_then(|it| Some(it.answer?.position)))
            .unwrap_or(answer.position);
    }
    let promises = &readable;
    let key = |answer: &&PromiseAnswer| {
        let named = Some(answer.incarnation.member) == preferred;
        let sound = named || !health::is_corrupted(cluster, observed, answer.incarnation.member);
        (sound, answer.position, named, !cluster.is_barred(answer.incarnation.member))
    };
    let best = promises.values().max_by_key(key);
    match best {
        Some(best) if !awaited || observed.now >= until => Plan::change(choice(cluster, observed, promises, *best)),
        _ => {
            let missing = electable(&cluster.configs, &promises.keys().copied().collect()).err().flatten();
            let text = format!("epoch {} was forced: those who are here promise", cluster.epoch);
            let finding = Finding::warning(FindingCode::ForcedElection, text).on_cluster(cluster.id);
            let plan = Plan::wait(finding).with(missing_finding(cluster, missing));
            if observed.now < until { plan.until(until) } else { plan }
        }
    }
}

/// Builds the forced choice. Every member that has not promised, or whose WAL has diverged from the new leader's, is retired and rebuilt.
fn choice(cluster: &ClusterRecord, observed: &Observed, promises: &Promises, chosen: PromiseAnswer) -> ClusterChange {
    // A damaged writer never streams again. Retiring it also records that the operator has given up its commits.
    let is_damaged_writer = |answer: &PromiseAnswer| {
        let marks = observed.last(cluster, answer.incarnation.member).and_then(|report| report.marks);
        marks.is_some_and(|marks| marks.is_writer && marks.damage().is_some())
    };
    let members: BTreeSet<Incarnation> = promises
        .values()
        .filter(|answer| answer.incarnation != chosen.incarnation && !is_damaged_writer(answer))
        .filter(|answer| cluster.is_prefix(answer.position, chosen.position))
        .map(|answer| answer.incarnation)
        .collect();
    let stays = |incarnation: &Incarnation| *incarnation == chosen.incarnation || members.contains(incarnation);
    let rebuild = cluster.members.values().filter(|member| !stays(&member.current())).map(|member| member.id).collect();
    let newest = promises.values().map(|answer| answer.position.timeline).fold(cluster.last_timeline, Timeline::max);
    // Only members that have promised join the sync set. Without any, the leader commits without a standby.
    let needed = cluster.spec.needed().min(u8::try_from(members.len()).unwrap_or(u8::MAX));
    // Standbys in the leader's zone or region count only if the others are too few. They are better than no standby.
    let neighbours = observed.neighbours(cluster, chosen.incarnation.member);
    let outside: BTreeSet<Incarnation> =
        members.iter().copied().filter(|incarnation| !neighbours.contains(&incarnation.member)).collect();
    let members = if outside.len() >= usize::from(needed) { outside } else { members };
    ClusterChange::Choose {
        epoch: cluster.epoch,
        leader: chosen.incarnation,
        timeline: newest.next(),
        start: chosen.position,
        sync_set: if needed == 0 { SyncSet::default() } else { SyncSet { members, needed } },
        rebuild,
        // The forced failover's possible loss of commits was recorded when its epoch was opened, and is not recorded again.
        possible_loss: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, at, incarnation, lag, member, set, world};
    use pgstead_types::record::EpochReason;
    use pgstead_types::report::wal_marks::WalMarks;
    use pgstead_types::{Bytes, Lsn, Trouble};

    /// A cluster of three that has lost its leader and one standby.
    fn disaster() -> World {
        world().leader("a").standby("b", lag(0)).standby("c", lag(300)).gone("a").gone("b")
    }
    fn check(world: &World, to: &str) -> ForcedCheck {
        check_forced(&world.record, &world.observed, &world.policy, member(to))
    }
    fn refused(world: &World, to: &str) -> Vec<String> {
        check(world, to).refused.into_iter().map(|finding| finding.code.to_string()).collect()
    }

    #[test]
    fn the_loss_is_measured_from_the_last_reports() {
        let found = check(&disaster(), "c");
        assert_eq!(found.refused, []);
        assert_eq!((found.loss.bytes, found.loss.best), (Some(Bytes(300)), Some(at(2, 700))));
        assert_eq!(found.loss.missing, [member("a"), member("b")].into());
        assert_eq!(found.epoch, Epoch(2));
    }

    #[test]
    fn a_former_leader_with_damaged_wal_is_retired_although_its_readable_wal_is_a_prefix() {
        let rebuilt = |unreadable_from| {
            let answer =
                |name, lsn| PromiseAnswer { epoch: Epoch(2), incarnation: incarnation(name, 1), position: at(2, lsn) };
            let marks = WalMarks {
                incarnation: incarnation("a", 1),
                postgres_major: 15,
                flushed: at(2, 1000),
                is_writer: true,
                complete: Lsn(1000),
                unreadable_from,
            };
            let world = world().leader("a").standby("b", lag(0)).report("a", |report| report.marks = Some(marks));
            let promises = [answer("a", 600), answer("b", 700)].map(|it| (it.incarnation, it)).into();
            match choice(&world.record, &world.observed, &promises, answer("b", 700)) {
                ClusterChange::Choose { rebuild, .. } => Vec::from_iter(rebuild),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!((rebuilt(None), rebuilt(Some(Lsn(600)))), (vec![], vec![member("a")]));
    }

    #[test]
    fn a_leader_that_never_reported_leaves_the_loss_unknown() {
        let mut world = disaster();
        world.observed.nodes.retain(|_, seen| seen.report.members[0].member == member("c"));
        assert_eq!(check(&world, "c").loss.bytes, None);
    }

    #[test]
    fn forcing_is_refused_while_an_ordinary_election_could_succeed() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).gone("a");
        assert_eq!(refused(&world, "c"), ["unforced_possible"]);
    }

    #[test]
    fn a_leader_left_alone_may_be_let_to_acknowledge_alone() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).gone("b").gone("c");
        assert_eq!(refused(&world, "a"), Vec::<String>::new());
        assert_eq!(check(&world, "a").loss.bytes, Some(Bytes(0)));
    }

    #[test]
    fn a_target_that_is_unreachable_or_has_less_wal_is_refused() {
        assert_eq!(refused(&disaster(), "b"), ["target_away"]);
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(300)).gone("a");
        let world = world.recorded(|record| record.configs[0].sync_set = set(&["b", "c", "d"], 2)).gone("b");
        let found = refused(&world, "d");
        assert!(found.contains(&"another_has_more".to_string()), "{found:?}");
    }

    #[test]
    fn forcing_is_allowed_if_only_a_corrupted_member_could_be_elected() {
        // The leader is gone, b has all WAL but corrupt pages, and c has less WAL. An ordinary election would wait forever.
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(300)).gone("a");
        let broken = world.recorded(|record| record.configs[0].sync_set = set(&["b"], 1));
        let broken = broken.report("b", |report| report.troubles = vec![Trouble::Corrupted { failures: 1 }]);
        let found = check(&broken, "c");
        assert_eq!((found.refused, found.loss.bytes), (vec![], Some(Bytes(300))));
        let open = broken.promised("b", 2, at(2, 1000)).promised("c", 2, at(2, 700)).electing_forced("c");
        let chosen = open.later(Policy::default().preferred_patience).decide().change;
        assert!(
            matches!(&chosen, Some(ClusterChange::Choose { leader, .. }) if *leader == incarnation("c", 1)),
            "{chosen:?}"
        );
    }

    #[test]
    fn its_epoch_is_beyond_every_promise() {
        let world = disaster().report("c", |report| report.promised = Epoch(7));
        assert_eq!(check(&world, "c").epoch, Epoch(8));
    }

    #[test]
    fn the_best_candidate_leads_alone_and_the_lost_incarnations_are_retired() {
        let mut world = disaster().electing(EpochReason::Forced, Some("c")).promised("c", 2, at(2, 700));
        let Some(ClusterChange::Choose { leader, sync_set, rebuild, .. }) = world.decide().change else {
            panic!("no choice")
        };
        assert_eq!((leader, sync_set), (incarnation("c", 1), SyncSet::default()));
        assert_eq!(rebuild, [member("a"), member("b")]);
    }

    #[test]
    fn reachable_members_are_waited_for() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(0));
        let world = world.recorded(|record| record.configs[0].sync_set = set(&["b", "c", "d"], 1));
        let world = world.gone("a").gone("b").electing(EpochReason::Forced, Some("c")).promised("c", 2, at(2, 1000));
        let mut world = world;
        let plan = world.decide();
        assert!(plan.change.is_none() && plan.findings.iter().any(|finding| finding.code == "forced_election"));
        let mut world = world.later(policy_patience());
        assert!(matches!(world.decide().change, Some(ClusterChange::Choose { .. })));
    }

    #[test]
    fn members_that_briefly_refuse_elections_are_not_given_up() {
        let refuse = |report: &mut pgstead_types::report::MemberReport| {
            report.refusing = Some(pgstead_types::report::RefusalSeen { epoch: Epoch(1), remaining_ms: 3000 });
        };
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(300)).gone("a").report("b", refuse);
        assert!(refused(&world, "c").contains(&"unforced_possible".to_string()));
        let world = world.electing(EpochReason::Forced, Some("c")).promised("c", 2, at(2, 700));
        let mut world = world.later(2 * policy_patience());
        assert_eq!(world.decide().change, None);
        // The refusal of b has expired, and the election gives b time to promise.
        let mut world = world.report("b", |report| report.refusing = None);
        assert_eq!(world.decide().change, None);
        let mut promised = world.promised("b", 2, at(2, 1000));
        let Some(ClusterChange::Choose { leader, rebuild, .. }) = promised.decide().change else { panic!("no choice") };
        assert_eq!((leader, rebuild), (incarnation("b", 1), vec![]));
    }

    #[test]
    fn a_forced_failover_waits_for_the_lease_of_a_leader_that_commits_alone() {
        let second = std::time::Duration::from_secs(1);
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(300)).granted("a", 3 * second);
        // An earlier forced failover left leader a with an empty sync set.
        let world = world.recorded(|record| record.configs[0].sync_set = set(&[], 0)).silent("a", 3 * second);
        assert_eq!(refused(&world, "b"), Vec::<String>::new());
        let world = world.electing(EpochReason::Forced, Some("b"));
        let mut world = world.promised("b", 2, at(2, 1000)).promised("c", 2, at(2, 700));
        let plan = world.decide();
        assert_eq!((plan.settled(), plan.findings[0].code.as_str()), (true, "lease_runs"));
        let mut world = world.later(9 * second).silent("a", 12 * second);
        let change = world.decide().change;
        assert!(
            matches!(&change, Some(ClusterChange::Choose { leader, .. }) if *leader == incarnation("b", 1)),
            "{change:?}"
        );
    }

    fn policy_patience() -> std::time::Duration {
        Policy::default().preferred_patience
    }

    #[test]
    fn promises_that_elect_and_cannot_confirm_are_not_enough() {
        // With `k` = 2 of two standbys, one promise can elect a leader, but a single member cannot confirm the epoch.
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).gone("a").gone("b");
        let world = world.recorded(|record| {
            record.configs[0].sync_set = set(&["b", "c"], 2);
            record.spec.sync_replicas = Some(2);
        });
        assert_eq!(refused(&world, "c"), Vec::<String>::new());
        let mut world = world.electing(EpochReason::Forced, Some("c")).promised("c", 2, at(2, 1000));
        let change = world.decide().change;
        assert!(matches!(&change, Some(ClusterChange::Choose { sync_set, .. }) if sync_set.needed == 0), "{change:?}");
    }

    #[test]
    fn without_force_too_few_promises_choose_no_leader() {
        let mut world = disaster().electing(EpochReason::NodeLost, None).promised("c", 2, at(2, 700));
        assert_eq!(world.decide().change, None);
    }

    #[test]
    fn when_enough_promise_after_all_nothing_is_lost() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(300)).gone("a");
        let world = world.electing(EpochReason::Forced, Some("c"));
        let mut world = world.promised("b", 2, at(2, 1000)).promised("c", 2, at(2, 700));
        let Some(ClusterChange::Choose { leader, rebuild, .. }) = world.decide().change else { panic!("no choice") };
        assert_eq!((leader, rebuild), (incarnation("b", 1), vec![]));
    }
}
