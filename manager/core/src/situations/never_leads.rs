//! Keeps an election from choosing a member that never leads. Such a member promises like any other, and may be the only one with the
//! last commits. Another candidate then fetches its WAL, or the election waits.

use super::fetch_wal;
use crate::assessments::promises::{Promises, could_promise};
use crate::assessments::{health, lease};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::PromiseAnswer;
use pgstead_types::{Finding, FindingCode, MemberId};
use std::collections::BTreeSet;

/// Replaces `best` if it never leads. The replacement has all its WAL, or wins `rank` among promises that are enough without it. So no
/// acknowledged commit is lost. The result is still `best` if another candidate must fetch WAL first, or none can lead.
pub(super) fn replace(
    cluster: &ClusterRecord,
    observed: &Observed,
    promises: &Promises,
    best: PromiseAnswer,
    (preferred, passed_over): (Option<MemberId>, &BTreeSet<MemberId>),
    rank: &dyn Fn(&Promises) -> Option<PromiseAnswer>,
) -> PromiseAnswer {
    if !cluster.is_barred(best.incarnation.member) {
        return best;
    }
    let mut others = promises.clone();
    others.retain(|incarnation, _| !cluster.is_barred(incarnation.member));
    // After an asynchronous leader, and in a recovered record, any WAL may hold acknowledged commits.
    let knows_quorums = lease::asynchronous_config(cluster).is_none() && cluster.recovering().is_none();
    let by_quorum = if knows_quorums { rank(&others) } else { None };
    let complete = others.values().copied().filter(|answer| cluster.is_prefix(best.position, answer.position));
    let is_suspect = |member| cluster.configs.last().is_some_and(|config| config.leader.member == member);
    let sound =
        complete.chain(by_quorum).filter(|answer| !health::is_corrupted(cluster, observed, answer.incarnation.member));
    let other = sound.max_by_key(|answer| {
        let member = answer.incarnation.member;
        let stays = !cluster.is_leaving(member) && !cluster.is_extra(member);
        (!is_suspect(member), !passed_over.contains(&member), preferred == Some(member), stays, answer.position)
    });
    // The leader that was just lost is the last resort.
    let can_fetch = || fetch_wal::order(cluster, observed, promises, best).is_some();
    other.filter(|other| !is_suspect(other.incarnation.member) || !can_fetch()).unwrap_or(best)
}

/// The finding for an election that only `holder` could win. `None` while a member that may lead is about to promise.
pub(super) fn finding(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    promises: &Promises,
    holder: MemberId,
) -> Option<Finding> {
    let reachable = could_promise(cluster, observed, policy);
    let is_awaited = reachable.iter().any(|one| !cluster.is_barred(one.member) && !promises.contains_key(one));
    let name = cluster.members.get(&holder).filter(|_| !is_awaited)?.name.as_str();
    Some(no_possible_leader(
        cluster,
        format!("{name} never leads, and no member that may lead has its WAL or can fetch it"),
    ))
}

/// The finding for a leader that is out of reach, if all other members never lead. An election would only stop them.
pub(super) fn without_successor(cluster: &ClusterRecord, leader: MemberId) -> Option<Finding> {
    let mut others = cluster.members.keys().filter(|id| **id != leader);
    let is_alone = cluster.members.len() > 1 && others.all(|id| cluster.is_barred(*id));
    is_alone.then(|| no_possible_leader(cluster, "no failover: all other members never lead".to_string()))
}

fn no_possible_leader(cluster: &ClusterRecord, why: String) -> Finding {
    let mut restricting = cluster.spec.hosts.iter().filter(|(_, rule)| !rule.may_lead());
    let lift = restricting.next().map_or_else(String::new, |(host, rule)| {
        let key = if rule.may_acknowledge() { "leads" } else { "acknowledges" };
        format!(
            ", or lift a rule, as with `pgstead cluster update {} --host-rule {host}.{key}=default`",
            cluster.spec.name
        )
    });
    let text = format!("{why}. Bring back a member that may lead{lift}");
    Finding::error(FindingCode::NoPossibleLeader, text).on_cluster(cluster.id)
}

/// The finding for rules that pgstead ignores, because labels have changed or members were removed.
pub(super) fn suspended(cluster: &ClusterRecord) -> Option<Finding> {
    let is_ignored = |id: &&MemberId| {
        let rule = cluster.rule_of(**id);
        (!rule.may_lead() && !cluster.never_leads(**id))
            || (!rule.may_acknowledge() && !cluster.never_acknowledges(**id))
    };
    let member = cluster.members.get(cluster.differing.members.keys().find(is_ignored)?)?;
    let text = format!(
        "the rule for the host of {} is suspended: with it, no member could lead, or too few would acknowledge commits",
        member.name
    );
    Some(Finding::warning(FindingCode::HostRulesSuspended, text).on_cluster(cluster.id))
}

#[cfg(test)]
mod tests;
