//! Runs the election of an open epoch: collects promises until they are enough, then chooses once. With too few, the plan names the missing
//! members.

use super::new_epoch::{begin, hold};
use super::{change_leader, fetch_wal, forced_failover, never_leads, promotion, switchover};
use crate::assessments::candidate_ranking::{choice, rank};
use crate::assessments::needed_leader::{Need, is_starting, need_of};
use crate::assessments::pause;
use crate::assessments::promises::{Promises, could_promise, has_lost_data};
use crate::assessments::{
    checked_wal, equal_candidates, far_standbys, health, lease, missing_software, recovered_record, service,
};
use crate::memory::Memory;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason};
use pgstead_types::report::{MemberReport, PostgresSeen, PromiseAnswer};
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId, Tick};
use std::collections::BTreeSet;

/// A leader that is to lead again after its restart gets this many times `preferred_patience` to promise.
const RESTART_PATIENCE: u32 = 5;
/// The same for the target of a switchover, if the old leader would otherwise lead again.
const TARGET_PATIENCE: u32 = 5;
/// The same for a leader without which no client can be served. It counts from the last time at which that leader was seen to start.
const NEEDED_PATIENCE: u32 = 60;

fn promises(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) -> Promises {
    let fetching = fetch_wal::under_way(cluster, observed, policy, memory);
    let answers = cluster.members.values().filter_map(|member| {
        let answer = observed.fresh(cluster, member.id, policy)?.answer?;
        let counts = answer.incarnation == member.current() && Some(answer.incarnation) != fetching;
        (answer.epoch == cluster.epoch && counts).then_some((answer.incarnation, answer))
    });
    answers.collect()
}

pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    reason: EpochReason,
    preferred: Option<MemberId>,
) -> Plan {
    if let Some(change) = recovered_record::adoption(cluster, observed, policy) {
        return Plan::change(change);
    }
    let leases = lease::leases(cluster, observed, policy, memory);
    let mut promises = promises(cluster, observed, policy, memory);
    let forked_early = checked_wal::correct(cluster, observed, &mut promises);
    let lacking = recovered_record::waits_for(cluster, observed, policy, &promises.keys().copied().collect());
    if reason == EpochReason::Forced
        && (lacking.is_some() || !forced_failover::needs_no_force(cluster, observed, &promises))
    {
        return forced_failover::plan(cluster, observed, policy, memory, &promises, preferred, &leases);
    }
    if lacking.is_some() {
        memory.electable = None;
        let reachable = could_promise(cluster, observed, policy);
        return match recovered_record::waits_for(cluster, observed, policy, &reachable) {
            Some(finding) => Plan::wait(finding),
            None => Plan::wait(arriving(cluster)),
        };
    }
    let mut passed_over = missing_software::not_elected(cluster, observed);
    passed_over.extend(service::slow_candidates(cluster, observed));
    // A member that is about to go down by plan leads only if no other has as much WAL.
    passed_over.extend(cluster.members.keys().filter(|id| cluster.withdraws(**id)));
    if let (EpochReason::CutFromStandbys, Some(last)) = (reason, cluster.configs.last()) {
        // When an isolated leader is replaced, the election avoids the standbys in its zone or region, which are probably behind the same
        // network cut. They have the most WAL, but the extra WAL is unacknowledged.
        passed_over.extend(observed.neighbours(cluster, last.leader.member));
    }
    // No other member may lead a paused cluster, so only damaged data counts against its leader.
    let kept = pause::kept_leader(cluster, observed);
    passed_over.retain(|member| Some(*member) != kept || health::is_corrupted(cluster, observed, *member));
    passed_over.extend(&forked_early);
    let vouches = checked_wal::vouching(cluster, observed, &promises.keys().copied().collect());
    let mut vouching = promises.clone();
    vouching.retain(|incarnation, _| vouches.contains(incarnation));
    let chosen = match rank(cluster, &vouching, preferred, &passed_over, &leases.over) {
        Ok(best) => {
            let best = checked_wal::prefer_intact(cluster, observed, &vouching, best, &passed_over);
            let among = |some: &Promises| rank(cluster, some, preferred, &passed_over, &leases.over).ok();
            let best = never_leads::replace(cluster, observed, &vouching, best, (preferred, &passed_over), &among);
            equal_candidates::choose(cluster, observed, &vouching, best, preferred, &passed_over)
        }
        Err(missing) => {
            memory.electable = None;
            if let Some(until) = leases.until
                && lease::could_elect(cluster, &vouches).is_ok()
            {
                return Plan::wait(lease::waiting(cluster, until, observed.now)).until(until);
            }
            if let Some(plan) = fetch_wal::awaited(cluster, observed, policy, memory, None) {
                return plan;
            }
            if let Some(finding) = only_seeds(cluster, &promises) {
                return Plan::wait(finding);
            }
            let reachable = checked_wal::vouching(cluster, observed, &could_promise(cluster, observed, policy));
            if lease::could_elect(cluster, &reachable).is_ok() {
                return Plan::wait(arriving(cluster));
            }
            return hold(cluster, observed, policy, missing);
        }
    };
    if let Some(kept) = kept.filter(|kept| *kept != chosen.incarnation.member) {
        memory.electable = None;
        let runs = observed.fresh(cluster, kept, policy).is_some_and(|it| it.as_standby().is_some());
        let will_promise =
            could_promise(cluster, observed, policy).iter().any(|it| it.member == kept && !promises.contains_key(it));
        let is_restarting = is_starting(cluster, observed, policy, kept) || (runs && will_promise);
        return Plan::wait(if is_restarting { arriving(cluster) } else { pause::no_failover(cluster, kept) });
    }
    if let Some(plan) = fetch_wal::awaited(cluster, observed, policy, memory, Some(chosen)) {
        return plan;
    }
    let is_barred = cluster.is_barred(chosen.incarnation.member);
    let gap = checked_wal::damage(cluster, observed, chosen.incarnation.member)
        .or_else(|| checked_wal::lacks(cluster, observed, chosen.position));
    if is_barred
        || gap.is_some()
        || (health::is_corrupted(cluster, observed, chosen.incarnation.member) && cluster.members.len() > 1)
    {
        memory.electable = None;
        if let Some(plan) = fetch_wal::order(cluster, observed, &promises, chosen) {
            return plan;
        }
        let is_arriving = could_promise(cluster, observed, policy).iter().any(|one| !promises.contains_key(one));
        let hold = Plan::wait(match gap {
            Some(_) if is_arriving => arriving(cluster),
            Some(range) => checked_wal::no_intact_copy(cluster, chosen.incarnation.member, range),
            None if is_barred => never_leads::finding(cluster, observed, policy, &promises, chosen.incarnation.member)
                .unwrap_or_else(|| arriving(cluster)),
            None => health::only_corrupted(cluster, chosen.incarnation.member),
        });
        return match fetch_wal::retry_at(cluster, policy, memory, observed.now) {
            Some((at, _)) if observed.now >= at => begin(cluster, observed, policy, reason, preferred),
            Some((at, finding)) => hold.with(finding).until(at),
            None => hold,
        };
    }
    if let Some(leader) =
        lease::stopped_leader(cluster, observed, policy).filter(|leader| !promises.contains_key(leader))
    {
        return Plan::wait(lease::awaits_stopped(cluster, leader));
    }
    if let Some(plan) = await_needed_leader(cluster, observed, policy, memory, reason, preferred) {
        // The waits for its start and its promise count from its return.
        memory.electable = None;
        return plan;
    }
    let since = *memory.electable.get_or_insert(observed.now);
    let late = far_standbys::late_followers(cluster, observed, policy, chosen);
    let starts = preferred.is_some_and(|member| is_starting(cluster, observed, policy, member));
    let started = memory.starts.note(starts, observed.now);
    let awaited = Awaited { reason, preferred, chosen: chosen.incarnation, late: &late, started };
    if let Some(until) = worth_waiting(cluster, observed, policy, &promises, &awaited, since) {
        let restarting = cluster
            .configs
            .last()
            .map(|config| config.leader)
            .filter(|leader| preferred == Some(leader.member) && !promises.contains_key(leader));
        let text = match restarting.and_then(|leader| cluster.members.get(&leader.member)) {
            Some(leader) => {
                format!("enough members have promised; waiting for {} to restart and lead again", leader.name)
            }
            None => "enough members have promised; waiting a moment for the others that are here".to_string(),
        };
        return Plan::wait(Finding::info(FindingCode::PromisesArriving, text).on_cluster(cluster.id)).until(until);
    }
    if let Some((until, finding)) =
        checked_wal::awaits_second_copy(cluster, observed, policy, (&promises, chosen), (reason, since))
    {
        return Plan::wait(finding).until(until);
    }
    if let Some(until) = lease::awaits_old_leader(cluster, observed, policy, &promises, since) {
        let text = "enough members have promised; the old leader, which acknowledged alone, may be back in a moment";
        return Plan::wait(Finding::info(FindingCode::PromisesArriving, text).on_cluster(cluster.id)).until(until);
    }
    if let Some((until, finding)) = lease::awaits_better(cluster, policy, &promises, chosen, (since, observed.now))
        && observed.now < until
    {
        return Plan::wait(finding).until(until);
    }
    if let Some(plan) = fetch_wal::order(cluster, observed, &promises, chosen) {
        return plan;
    }
    if let Some(asked) = cluster.switchover.as_ref().filter(|asked| preferred == Some(asked.to)) {
        let why = switchover::why_missed(cluster, observed, policy, &promises, asked.to, chosen);
        memory.target_missed = Some((asked.epoch, why));
    }
    let mut rebuild = must_rebuild(cluster, observed, policy, &promises, chosen.incarnation.member);
    rebuild.extend(forked_early);
    let loss = lease::possible_loss(cluster, memory, &promises, chosen);
    let neighbours = observed.neighbours(cluster, chosen.incarnation.member);
    // A copy costs more than a rewind, so it is ordered for a slow standby only after one epoch has waited for that standby in vain.
    let has_waited = reason == EpochReason::SyncSetChange && cluster.configs.len() > 1;
    let replays = |member| has_waited && promotion::must_replay_first(cluster, observed, policy, member);
    let mut change = choice(cluster, &promises, chosen, (&rebuild, &replays), &neighbours, loss);
    if let ClusterChange::Choose { sync_set, .. } = &mut change
        && sync_set.needed > 0
    {
        sync_set.members.extend(late.iter().filter(|standby| !rebuild.contains(&standby.member)));
    }
    Plan::change(change)
}

/// Holds the election while the leader that is to lead again is out of reach, if no other could admit clients before its return. After a
/// planned stop this is not needed: the standbys have all its WAL, so it can follow any of them.
fn await_needed_leader(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
    reason: EpochReason,
    preferred: Option<MemberId>,
) -> Option<Plan> {
    let may_diverge =
        matches!(reason, EpochReason::PostgresEnded | EpochReason::PromotionFailed | EpochReason::SyncSetChange);
    let last = cluster.configs.last()?.leader.member;
    let leader = cluster.members.get(&last).filter(|_| may_diverge && preferred == Some(last))?;
    let need = need_of(cluster, observed, policy, last);
    match observed.presence(leader.node, policy) {
        Presence::Fresh => None,
        Presence::Doubtful { until } => (need != Need::Spare).then(|| Plan::wait(arriving(cluster)).until(until)),
        Presence::Gone | Presence::Silent { .. } => {
            change_leader::await_return(cluster, observed, policy, memory, (last, need), EpochReason::NodeSilent)
        }
    }
}

/// The finding for a fork whose candidates all have only their seeds, which are older than the forked state.
fn only_seeds(cluster: &ClusterRecord, promises: &Promises) -> Option<Finding> {
    let precedes =
        |(incarnation, answer): (&Incarnation, &PromiseAnswer)| cluster.precedes_fork(*incarnation, answer.position);
    if promises.is_empty() || !promises.iter().all(precedes) {
        return None;
    }
    let first = cluster.forked.as_ref().and_then(|forked| cluster.members.get(&forked.first));
    let first = first.map_or("its first leader", |member| member.name.as_str());
    let text = format!(
        "the reachable members only have data from before the fork point: bring {first} back, or delete the cluster \
         and fork again"
    );
    Some(Finding::error(FindingCode::PrecedesFork, text).on_cluster(cluster.id))
}

fn arriving(cluster: &ClusterRecord) -> Finding {
    let text = format!("epoch {} is open: promises are arriving", cluster.epoch);
    Finding::info(FindingCode::PromisesArriving, text).on_cluster(cluster.id)
}

/// An election that has enough promises to choose a leader now, but may wait for more.
struct Awaited<'a> {
    reason: EpochReason,
    preferred: Option<MemberId>,
    /// The member that would be elected if the election waited for no further promises.
    chosen: Incarnation,
    /// The members that join the new sync set without their promise.
    late: &'a BTreeSet<Incarnation>,
    /// When the preferred member was last seen to start.
    started: Tick,
}

/// How long to wait for more promises than necessary: the preferred leader's, or those of running standbys, which enlarge the new sync set.
/// The old leader must restart before it can promise, and clients wait meanwhile. So it is waited for only in a planned change, and only
/// if the set would be too small without it. If only the leader that was just lost could be chosen, standbys get more time.
fn worth_waiting(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    promises: &Promises,
    about: &Awaited<'_>,
    since: Tick,
) -> Option<Tick> {
    let Awaited { reason, preferred, chosen, late, started } = *about;
    let suspect = cluster.configs.last().map(|config| config.leader.member);
    // Only an asynchronous leader may have left commits on an extra standby alone.
    let matters = |one: &Incarnation| !cluster.is_extra(one.member) || lease::asynchronous_config(cluster).is_some();
    let mut reachable = could_promise(cluster, observed, policy);
    reachable.retain(matters);
    let others = promises
        .keys()
        .filter(|one| !cluster.is_extra(one.member))
        .filter(|incarnation| Some(incarnation.member) != suspect)
        .count();
    let joins_late = late.iter().any(|standby| Some(standby.member) == suspect);
    let suspect_counts = reason.is_planned() && others <= usize::from(cluster.spec.needed()) && !joins_late;
    let awaited = |incarnation: &Incarnation| {
        (Some(incarnation.member) != suspect || suspect_counts)
            && !promises.contains_key(incarnation)
            && observed.last(cluster, incarnation.member).is_some_and(|report| {
                // At a wake, all members start together.
                reason == EpochReason::Woken
                    || matches!(report.postgres, PostgresSeen::Standby(_))
                    || (suspect_counts && Some(incarnation.member) == suspect)
            })
    };
    let is_preferred =
        |incarnation: &Incarnation| Some(incarnation.member) == preferred && !promises.contains_key(incarnation);
    // A switchover that ends with its old leader has interrupted the clients for nothing.
    let target = preferred.filter(|target| {
        reason == EpochReason::Switchover && Some(chosen.member) == suspect && *target != chosen.member
    });
    let target_until = target.and_then(|target| await_target(cluster, observed, policy, promises, target, since));
    let same_again = Some(chosen.member) == suspect
        && (!reason.is_planned() || target.is_some())
        && preferred != suspect
        && lease::asynchronous_config(cluster).is_none();
    // The election also waits briefly for a member whose node has only just become unreachable, if it is the preferred leader or an
    // alternative to electing the lost leader again.
    let named =
        |incarnation: &Incarnation| is_preferred(incarnation) || (same_again && Some(incarnation.member) != suspect);
    let doubtful = cluster.full_members().filter_map(|member| match observed.presence(member.node, policy) {
        Presence::Doubtful { until } if named(&member.current()) => Some(until),
        _ => None,
    });
    let is_restarting = preferred == suspect && reachable.iter().any(is_preferred);
    // Another member could be elected instead, but not confirmed. The leader would then have diverged, and two members that restart
    // slowly would replace each other forever.
    let is_unconfirmed = reason == EpochReason::SyncSetChange && cluster.configs.len() > 1;
    let needed = suspect.filter(|leader| {
        is_restarting && (is_unconfirmed || need_of(cluster, observed, policy, *leader) != Need::Spare)
    });
    let until = if needed.is_some_and(|leader| is_starting(cluster, observed, policy, leader)) {
        since + policy.recovery_patience
    } else if needed.is_some_and(|leader| is_unconfirmed || health::is_healthy(cluster, observed, policy, leader)) {
        // Between the steps of a long start, the member does not count as starting.
        started.max(since) + policy.preferred_patience * NEEDED_PATIENCE
    } else if is_restarting && matches!(reason, EpochReason::Restart | EpochReason::Woken) {
        // The leader's Postgres is stopped and started twice before it can promise.
        since + policy.preferred_patience * RESTART_PATIENCE
    } else if let Some(until) = target_until {
        until
    } else if reachable.iter().any(|incarnation| is_preferred(incarnation) || (same_again && awaited(incarnation))) {
        since + policy.preferred_patience
    } else if let Some(until) = doubtful.min() {
        until.min(since + policy.preferred_patience)
    } else if reachable.iter().any(awaited) {
        since + policy.promise_patience
    } else {
        return None;
    };
    (observed.now < until.min(since + policy.recovery_patience)).then_some(until)
}

/// Until when the promise of a switchover's target may still come. A busy host is slow to promise, and sometimes silent for seconds.
fn await_target(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    promises: &Promises,
    target: MemberId,
    since: Tick,
) -> Option<Tick> {
    let target = cluster.members.get(&target).filter(|member| !promises.contains_key(&member.current()))?;
    let limit = since + policy.preferred_patience * TARGET_PATIENCE;
    let until = match observed.presence(target.node, policy) {
        Presence::Fresh if could_promise(cluster, observed, policy).contains(&target.current()) => limit,
        Presence::Silent { since: heard } => limit.min(heard + policy.report_patience),
        Presence::Fresh | Presence::Doubtful { .. } | Presence::Gone => return None,
    };
    (observed.now < until).then_some(until)
}

/// The members that can join the new sync set only after a rebuild: their data is gone or unusable, or the chosen leader has removed WAL
/// that they need. An unreachable old leader is not rebuilt yet. Its data may still be needed, and a divergence shows when it returns.
fn must_rebuild(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    promises: &Promises,
    chosen: MemberId,
) -> BTreeSet<MemberId> {
    let oldest = observed.fresh(cluster, chosen, policy).and_then(|report| report.oldest_log);
    cluster
        .members
        .values()
        .filter(|member| match promises.get(&member.current()) {
            // A reachable member that cannot promise, because its recovery is stuck or its pages are corrupt, could not acknowledge commits
            // either.
            None => {
                has_lost_data(cluster, observed, policy, member.id).is_some()
                    || recovered_record::unknown_incarnation(cluster, observed, policy, member).is_some()
                    || (observed.fresh(cluster, member.id, policy).is_some_and(|report| !accepts(report))
                        && health::wants_other_data(cluster, observed, member.id).is_some())
            }
            Some(answer) => {
                answer.incarnation.member != chosen
                    && (oldest.is_some_and(|oldest| answer.position.lsn < oldest)
                        || health::wants_other_data(cluster, observed, member.id).is_some())
            }
        })
        .map(|member| member.id)
        .collect()
}

fn accepts(report: &MemberReport) -> bool {
    report.as_primary().is_some() || report.as_standby().is_some()
}
