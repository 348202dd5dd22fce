//! Checks the members' positions against each other, against their marks and against the record, because a disk may have forgotten WAL
//! (`docs/decisions/0163-a-position-is-checked.md`).

use super::needed_leader::is_starting;
use super::promises::Promises;
use super::{health, lease};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, EpochConfig, EpochReason};
use pgstead_types::report::wal_marks::{WalMarks, WalRange};
use pgstead_types::report::{MemberReport, PromiseAnswer, StandbySeen};
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId, Position, Step, Tick};
use std::collections::BTreeSet;

/// The last report about a member's current data, however old.
fn report<'a>(cluster: &ClusterRecord, observed: &'a Observed, member: MemberId) -> Option<&'a MemberReport> {
    let current = cluster.members.get(&member)?.current();
    observed.last(cluster, member).filter(|report| report.incarnation() == Some(current))
}

fn standby<'a>(cluster: &ClusterRecord, observed: &'a Observed, member: MemberId) -> Option<&'a StandbySeen> {
    report(cluster, observed, member)?.as_standby()
}

fn name(cluster: &ClusterRecord, member: MemberId) -> &str {
    cluster.members.get(&member).map_or("?", |member| member.name.as_str())
}

pub(crate) fn damage(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> Option<WalRange> {
    report(cluster, observed, member)?.damaged_wal()
}

/// The last confirmed configuration, unless its commits may be lost by the operator's choice, or the record may be wrong about it.
fn binding(cluster: &ClusterRecord) -> Option<&EpochConfig> {
    let is_forced = cluster.forced.last().is_some_and(|forced| !forced.ended);
    let config = cluster.configs.first().filter(|config| !config.asynchronous && !config.stands_for_source())?;
    (!is_forced && cluster.recovering().is_none()).then_some(config)
}

/// The end of the WAL that the next leader must have, as far as the record and the reports show. Sound promises always include it.
pub(crate) fn acknowledged(cluster: &ClusterRecord, observed: &Observed) -> Option<Position> {
    let timeline = binding(cluster)?.timeline;
    let is_proof = |marks: &WalMarks| {
        marks.flushed.timeline == timeline
            && (marks.is_writer || cluster.configs.iter().any(|later| marks.lacking_in(cluster, later).is_some()))
    };
    let reported =
        cluster.members.keys().filter_map(|member| report(cluster, observed, *member)).filter_map(|report| {
            let primary = report.as_primary().filter(|primary| primary.timeline == timeline);
            primary.and_then(|it| it.acknowledged()).or(report.marks.filter(is_proof).map(|marks| marks.complete))
        });
    // Every member that has confirmed the epoch has WAL beyond its fork. A first epoch may never have been confirmed, and a conversion
    // begins new WAL.
    let later_epochs = cluster.history.iter().skip(1).filter(|_| cluster.conversion.is_none());
    let recorded = later_epochs.filter(|entry| entry.timeline == timeline).map(|entry| entry.fork_lsn).min();
    reported.chain(recorded).max().map(|lsn| Position { timeline, lsn })
}

/// The acknowledged WAL that a member at `position` lacks.
pub(crate) fn lacks(cluster: &ClusterRecord, observed: &Observed, position: Position) -> Option<WalRange> {
    let upto = acknowledged(cluster, observed).filter(|upto| !cluster.is_prefix(*upto, position))?;
    let fork = cluster.ancestry(position.timeline).into_iter().find(|(timeline, _)| *timeline == upto.timeline);
    Some(WalRange { from: fork.map_or(position.lsn, |(_, lsn)| lsn), upto })
}

/// Corrects the promised positions for their comparison, and returns the members that went on from too early a position.
///
/// A restarted Postgres names the end of its last whole record, and a running one the end of the last page that it has received. For the
/// same bytes, both get the higher position. An unconfirmed timeline that lacks acknowledged WAL counts only up to its fork.
pub(crate) fn correct(cluster: &ClusterRecord, observed: &Observed, promises: &mut Promises) -> BTreeSet<MemberId> {
    let positions = Vec::from_iter(promises.values().map(|answer| answer.position));
    let mut forked_early = BTreeSet::new();
    for answer in promises.values_mut() {
        let (member, own) = (answer.incarnation.member, answer.position);
        if let Some(range) = lacks(cluster, observed, own).filter(|range| range.upto.timeline < own.timeline) {
            answer.position = Position { timeline: range.upto.timeline, lsn: range.from };
            forked_early.insert(member);
        } else if let Some(standby) = standby(cluster, observed, member).filter(|it| it.replayed <= own.lsn) {
            let is_same =
                |other: &Position| other.timeline == own.timeline && standby.replay_reaches(*other) == Some(true);
            answer.position = positions.iter().copied().filter(is_same).fold(own, Position::max);
        }
    }
    forked_early
}

/// Replaces `best` by an intact candidate with more WAL, if the promises that were enough for `best` may have forgotten some. That
/// candidate is usually the old leader, whose extra WAL otherwise counts as unacknowledged.
pub(crate) fn prefer_intact(
    cluster: &ClusterRecord,
    observed: &Observed,
    promises: &Promises,
    best: PromiseAnswer,
    passed_over: &BTreeSet<MemberId>,
) -> PromiseAnswer {
    let is_proven = lacks(cluster, observed, best.position).is_some();
    let has_more = |answer: &&PromiseAnswer| {
        let member = answer.incarnation.member;
        let may_have_had_more = |other: &Incarnation| {
            other.member != member && standby(cluster, observed, other.member).is_some_and(|it| it.may_have_had_more)
        };
        let is_doubted = || !passed_over.contains(&member) && promises.keys().any(may_have_had_more);
        answer.position > best.position && damage(cluster, observed, member).is_none() && (is_proven || is_doubted())
    };
    let more = promises.values().filter(has_more).filter(|_| binding(cluster).is_some());
    more.max_by_key(|answer| answer.position).copied().unwrap_or(best)
}

/// The members among `promised` whose positions cover all that they have acknowledged.
///
/// After a crash with damaged WAL, a member knows only its marks, which may be a second old. Its promise then counts only when every
/// member has promised, because no further promise could bring more WAL.
pub(crate) fn vouching(
    cluster: &ClusterRecord,
    observed: &Observed,
    promised: &BTreeSet<Incarnation>,
) -> BTreeSet<Incarnation> {
    let has_forgotten = |member| {
        damage(cluster, observed, member).is_some()
            && standby(cluster, observed, member).is_none_or(|it| it.may_have_had_more)
    };
    let are_all = cluster.members.values().all(|member| promised.contains(&member.current()));
    promised.iter().copied().filter(|one| are_all || !has_forgotten(one.member)).collect()
}

/// How long an election with enough promises waits for further members. It waits only if it would rest on one recovered position.
/// A member that starts is waited for. An absent host is waited for as long as a restart usually takes.
pub(crate) fn awaits_second_copy(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    (promises, chosen): (&Promises, PromiseAnswer),
    (reason, since): (EpochReason, Tick),
) -> Option<(Tick, Finding)> {
    let config = binding(cluster).filter(|_| !reason.is_planned() && reason != EpochReason::Undeleted)?;
    // The election of a later epoch has already asked this question.
    if cluster.configs.iter().skip(1).any(|later| cluster.is_prefix(later.start, chosen.position)) {
        return None;
    }
    let is_needed = |one: &&Incarnation| {
        lease::could_elect(cluster, &promises.keys().copied().filter(|other| other != *one).collect()).is_err()
    };
    let may_have_had_more =
        |one: &&Incarnation| standby(cluster, observed, one.member).is_some_and(|it| it.may_have_had_more);
    let doubted = promises.keys().filter(may_have_had_more).find(is_needed)?;
    let until = |one: &Incarnation| {
        let member = cluster.members.get(&one.member).filter(|member| member.current() == *one)?;
        let until = match observed.fresh(cluster, member.id, policy) {
            Some(report) if is_stuck_with_no_more(cluster, report, chosen.position) => return None,
            Some(_) if is_starting(cluster, observed, policy, member.id) => since + policy.recovery_patience,
            Some(_) if health::is_healthy(cluster, observed, policy, member.id) => since + policy.shrink_after,
            Some(_) => return None,
            None if observed.locked_out.contains(&member.node) => return None,
            None => {
                // A node may also report without this member.
                let heard = observed.nodes.get(&member.node).map_or(observed.elected, |it| it.reported_at);
                heard.min(since) + policy.shrink_after
            }
        };
        (observed.now < until).then_some((until, member.name.as_str()))
    };
    let others = config.sync_set.members.iter().chain([&config.leader]).filter(|one| !promises.contains_key(one));
    let (until, awaited) = others.filter_map(until).min()?;
    let text = format!(
        "{} has read its position from disk after a restart, so the election waits for {awaited} to confirm that no WAL is missing. \
         An absent host gets {} s",
        name(cluster, doubted.member),
        policy.shrink_after.as_secs()
    );
    Some((until, Finding::info(FindingCode::PromisesArriving, text).on_cluster(cluster.id)))
}

/// Whether a standby has failed to end its WAL receiver, which happens on a hung disk, and has shown that it has no WAL beyond `chosen`.
fn is_stuck_with_no_more(cluster: &ClusterRecord, report: &MemberReport, chosen: Position) -> bool {
    let position = report.as_standby().filter(|it| !it.may_have_had_more).and_then(|it| it.position);
    report.working.as_ref().is_some_and(|it| it.step == Step::CutUpstream && (it.attempt > 1 || it.error.is_some()))
        && position.is_some_and(|position| cluster.is_prefix(position, chosen))
}

/// The finding for an election whose best candidate lacks `range`.
pub(crate) fn no_intact_copy(cluster: &ClusterRecord, best: MemberId, range: WalRange) -> Finding {
    let text = format!(
        "no leader is elected: the WAL {range} may hold acknowledged commits, and no reachable member has an intact copy of it. Bring \
         back another member, or restore from a backup. To give those commits up, copy the member's data directory and run `pgstead \
         cluster failover {} --to {} --accept-loss`",
        cluster.spec.name,
        name(cluster, best)
    );
    Finding::error(FindingCode::WalDamaged, text).on_cluster(cluster.id)
}

/// Reports damaged WAL, and acknowledged WAL that only a member's old data has.
pub(crate) fn findings(cluster: &ClusterRecord, observed: &Observed) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in cluster.members.values() {
        let Some(report) = observed.last(cluster, member.id) else { continue };
        let name = &member.name;
        let damaged = damage(cluster, observed, member.id).map(|range| {
            let text = format!(
                "{name} cannot replay its WAL {range}: its disk is damaged, or older than it was. Check that disk"
            );
            Finding::error(FindingCode::WalDamaged, text)
        });
        let kept = report.lost.map(|lost| lost.range);
        let lost = report.marks.and_then(|marks| marks.lost_in(cluster)).or(kept).map(|range| {
            let text = format!(
                "acknowledged commits may be lost: the cluster lacks the WAL {range}, which {name} had. Another member had forgotten \
                 it when the leader was elected. The old data of {name} is kept, so that you can copy the rows from it"
            );
            Finding::error(FindingCode::CommitsLost, text)
        });
        let about = |finding: Finding| finding.on_cluster(cluster.id).on_member(member.id).on_node(member.node);
        findings.extend(damaged.into_iter().chain(lost).map(about));
    }
    findings
}

#[cfg(test)]
mod tests {
    use crate::observed::testing::*;
    use pgstead_types::record::{ClusterChange, EpochReason};
    use pgstead_types::report::Working;
    use std::time::Duration;

    /// Both standbys have promised after a restart of their hosts, and the leader's last report is lost.
    fn restarted() -> World {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).electing(EpochReason::NodeLost, None);
        ["b", "c"].into_iter().fold(world.down("a", None), |world, name| {
            world.promised(name, 2, at(2, END)).on_standby(name, |standby| standby.may_have_had_more = true)
        })
    }

    fn chosen(world: &mut World) -> Option<pgstead_types::MemberId> {
        match world.decide().change {
            Some(ClusterChange::Choose { leader, .. }) => Some(leader.member),
            _ => None,
        }
    }

    #[test]
    fn an_old_leader_with_more_wal_wins_only_against_recovered_positions() {
        let with_leader = || restarted().promised("a", 2, at(2, END + 8));
        assert_eq!(chosen(&mut with_leader()), Some(member("a")));
        let trusted = |world: World, name| world.on_standby(name, |standby| standby.may_have_had_more = false);
        let other = chosen(&mut ["b", "c"].into_iter().fold(with_leader(), trusted));
        assert!(other.is_some_and(|other| other != member("a")));
    }

    #[test]
    fn a_standby_that_cannot_end_its_receiver_is_awaited_only_if_it_has_more_wal() {
        let elects = |attempt, lsn| {
            let working =
                Working { step: super::Step::CutUpstream, elapsed_ms: 0, attempt, percent: None, error: None };
            let mut world = ["a", "b"].into_iter().fold(
                world()
                    .leader("a")
                    .standby("b", lag(0))
                    .standby("c", lag(0))
                    .electing(EpochReason::PostgresEnded, None),
                |world, name| world.promised(name, 2, at(2, END)),
            );
            world = world.on_standby("a", |it| it.may_have_had_more = true);
            world =
                world.on_standby("c", |it| it.position = Some(at(2, lsn))).report("c", |it| it.working = Some(working));
            world.decide();
            chosen(&mut world.later(Duration::from_secs(11))).is_some()
        };
        assert_eq!([elects(2, END), elects(1, END), elects(2, END + 8)], [true, false, false]);
    }

    #[test]
    fn the_wait_for_a_member_ends_although_its_node_keeps_reporting_without_it() {
        let mut world = restarted();
        world.observed.nodes.get_mut(&node("a")).unwrap().report.members.clear();
        assert_eq!(chosen(&mut world), None);
        let mut world = world.later(Duration::from_secs(29));
        assert_eq!(chosen(&mut world), None);
        assert!(chosen(&mut world.later(Duration::from_secs(1))).is_some());
    }
}
