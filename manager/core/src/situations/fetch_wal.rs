//! If the candidate with the most WAL is unhealthy, slow or never leads, another candidate first fetches the missing WAL from it, and then leads.

use crate::assessments::promises::Promises;
use crate::assessments::{health, lease, service};
use crate::memory::Memory;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, Leadership, LogFetch};
use pgstead_types::report::PromiseAnswer;
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId, Tick};
use std::collections::BTreeSet;

fn cannot_lead(cluster: &ClusterRecord, observed: &Observed) -> BTreeSet<MemberId> {
    let mut all = health::unfit(cluster, observed);
    all.extend(service::slow_candidates(cluster, observed));
    all.extend(cluster.members.keys().filter(|member| cluster.is_barred(**member)));
    all
}

/// The recorded order to fetch WAL, and its deadline.
fn ordered<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
) -> Option<(&'a LogFetch, Tick)> {
    let fetch = cluster.fetch()?;
    Some((fetch, memory.phase_began(cluster, observed.now) + policy.fetch_deadline))
}

/// The member that is fetching WAL now. Its earlier promise does not count, because its position is about to change.
pub(crate) fn under_way(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
) -> Option<Incarnation> {
    let (fetch, until) = ordered(cluster, observed, policy, memory)?;
    let report = observed.last(cluster, fetch.to.member);
    let done = report.is_some_and(|report| report.fetched == Some(cluster.epoch));
    (!done && observed.now < until).then_some(fetch.to)
}

/// Makes the election wait for a WAL fetch until it finishes or times out, or the fetching member becomes unreachable.
/// `chosen` is the member that would be elected without the fetch, if any.
pub(crate) fn awaited(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    chosen: Option<PromiseAnswer>,
) -> Option<Plan> {
    let (fetch, until) = ordered(cluster, observed, policy, memory)?;
    let does_without = |chosen: PromiseAnswer| {
        let lacks = lease::asynchronous_config(cluster).is_some() && chosen.position < fetch.upto;
        // The lost leader would have been passed over, if the holder could lead.
        let is_passed_over = cluster.is_barred(fetch.from.member)
            && cluster.configs.last().is_some_and(|config| config.leader == chosen.incarnation)
            && !matches!(cluster.leadership, Leadership::Electing { preferred, .. } if preferred == Some(chosen.incarnation.member));
        !lacks && !is_passed_over && !cannot_lead(cluster, observed).contains(&chosen.incarnation.member)
    };
    let node = cluster.members.get(&fetch.to.member).map(|member| member.node)?;
    let is_away = matches!(observed.presence(node, policy), Presence::Gone | Presence::Silent { .. });
    if chosen.is_some_and(does_without) || is_away || observed.now >= until {
        return None;
    }
    // The fetching member's last report, even an old one, shows whether the WAL fetch is over. A node that has not reported yet is expected
    // to do so soon.
    let over = observed.last(cluster, fetch.to.member).is_some_and(|report| {
        let answered = report.answer.is_some_and(|answer| answer.epoch == cluster.epoch);
        report.incarnation() != Some(fetch.to) || (report.fetched == Some(cluster.epoch) && answered)
    });
    if over {
        return None;
    }
    let text = format!(
        "{} fetches the log that only {} holds, which {}",
        name(cluster, fetch.to),
        name(cluster, fetch.from),
        if cluster.is_barred(fetch.from.member) { "never leads" } else { "is unhealthy or slow" }
    );
    let finding = Finding::info(FindingCode::LogFetching, text).on_cluster(cluster.id).on_member(fetch.to.member);
    Some(Plan::wait(finding).until(until))
}

/// Orders a healthy candidate to fetch missing WAL before `chosen` is elected. `None` if that would not help, or was ordered before.
pub(crate) fn order(
    cluster: &ClusterRecord,
    observed: &Observed,
    promises: &Promises,
    chosen: PromiseAnswer,
) -> Option<Plan> {
    if cluster.fetch().is_some() {
        return None;
    }
    let unfit = cannot_lead(cluster, observed);
    let (from, to) = match unfit.contains(&chosen.incarnation.member) {
        true => (chosen, best_healthy(cluster, observed, promises, &unfit, chosen)?),
        false => (unhealthy_with_more_wal(cluster, promises, &unfit, chosen)?, chosen),
    };
    let fetch = LogFetch { epoch: cluster.epoch, from: from.incarnation, to: to.incarnation, upto: from.position };
    Some(Plan::change(ClusterChange::FetchLog { fetch }))
}

/// The time at which an incomplete WAL fetch is retried in a new epoch, if no leader can be elected without that WAL.
pub(crate) fn retry_at(
    cluster: &ClusterRecord,
    policy: &Policy,
    memory: &mut Memory,
    now: Tick,
) -> Option<(Tick, Finding)> {
    let fetch = cluster.fetch()?;
    let at = memory.phase_began(cluster, now) + policy.fetch_again;
    let text = format!(
        "{to} could not fetch all the WAL up to {}, which only {} holds; it is retried in {} s. The log on {to}'s \
         node gives the reason",
        fetch.upto,
        name(cluster, fetch.from),
        at.since(now).as_secs(),
        to = name(cluster, fetch.to),
    );
    Some((at, Finding::warning(FindingCode::LogNotFetched, text).on_cluster(cluster.id).on_member(fetch.to.member)))
}

fn name(cluster: &ClusterRecord, incarnation: Incarnation) -> &str {
    cluster.members.get(&incarnation.member).map_or("?", |member| member.name.as_str())
}

/// The healthy candidate that lacks the least of the WAL that `holder` has.
fn best_healthy(
    cluster: &ClusterRecord,
    observed: &Observed,
    promises: &Promises,
    unfit: &BTreeSet<MemberId>,
    holder: PromiseAnswer,
) -> Option<PromiseAnswer> {
    let is_healthy = |member| !unfit.contains(&member) && health::wants_other_data(cluster, observed, member).is_none();
    let lacking =
        promises.values().filter(|answer| lacks_some(answer, &holder) && is_healthy(answer.incarnation.member));
    lacking.max_by_key(|answer| (answer.position, cluster.priority_of(answer.incarnation.member))).copied()
}

/// Finds an unhealthy candidate that has more of the old asynchronous leader's WAL than `chosen`, so that this WAL can be fetched.
/// A synchronous cluster needs no such fetch: any members that are enough to elect have all acknowledged commits.
fn unhealthy_with_more_wal(
    cluster: &ClusterRecord,
    promises: &Promises,
    unfit: &BTreeSet<MemberId>,
    chosen: PromiseAnswer,
) -> Option<PromiseAnswer> {
    lease::asynchronous_config(cluster)?;
    let more = promises.values().filter(|answer| unfit.contains(&answer.incarnation.member));
    // WAL beyond the point at which the leader's timeline forked is abandoned, and is not fetched.
    let of_it = |answer: &&PromiseAnswer| lease::shared_position(cluster, answer.position) == answer.position;
    more.filter(of_it).filter(|answer| lacks_some(&chosen, answer)).max_by_key(|answer| answer.position).copied()
}

/// Whether `answer` is behind `holder` on the same timeline. Its WAL is then a prefix of the holder's.
fn lacks_some(answer: &PromiseAnswer, holder: &PromiseAnswer) -> bool {
    answer.position.timeline == holder.position.timeline && answer.position.lsn < holder.position.lsn
}

#[cfg(test)]
mod tests;
