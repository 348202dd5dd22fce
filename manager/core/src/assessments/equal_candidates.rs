//! Chooses among candidates that have exactly the same WAL. No such choice can lose a commit, so the time until writes decides.

use super::promises::Promises;
use super::streaming::CAUGHT_UP;
use super::{checked_wal, health, home_regions};
use crate::observed::Observed;
use pgstead_types::MemberId;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::PromiseAnswer;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Returns the candidate that has replayed most, because a promotion first replays the rest. Among those with little left, the home
/// region and the priority come first. None of this outweighs another reason to prefer or to avoid a candidate.
pub(crate) fn choose(
    cluster: &ClusterRecord,
    observed: &Observed,
    promises: &Promises,
    best: PromiseAnswer,
    preferred: Option<MemberId>,
    passed_over: &BTreeSet<MemberId>,
) -> PromiseAnswer {
    let is_damaged = |member| checked_wal::damage(cluster, observed, member).is_some();
    let must_replace = is_damaged(best.incarnation.member);
    if preferred == Some(best.incarnation.member) && !must_replace {
        return best;
    }
    let last_leader = cluster.configs.last().map(|config| config.leader.member);
    let is_equal = |answer: &PromiseAnswer| {
        let member = answer.incarnation.member;
        let is_wanted = Some(member) != last_leader
            && !passed_over.contains(&member)
            && !cluster.is_leaving(member)
            && !cluster.is_extra(member);
        answer.position == best.position
            && (is_wanted || (must_replace && !health::is_corrupted(cluster, observed, member)))
            && !cluster.is_barred(member)
            && !cluster.precedes_fork(answer.incarnation, answer.position)
    };
    let order = |answer: &PromiseAnswer| {
        let member = answer.incarnation.member;
        let standby = observed.last(cluster, member).and_then(|report| report.as_standby());
        let left = answer.position.lsn.bytes_since(standby.map(|it| it.replayed).unwrap_or_default());
        let home = cluster.members.get(&member).map(|member| home_regions::preference(cluster, observed, member));
        (is_damaged(member), left.max(CAUGHT_UP), home.unwrap_or((true, usize::MAX, Reverse(0))), left)
    };
    // The first of several minima wins, so `best` stays unless another candidate is strictly better.
    std::iter::once(best).chain(promises.values().copied().filter(is_equal)).min_by_key(order).unwrap_or(best)
}
