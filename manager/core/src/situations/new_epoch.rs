//! Opens a new epoch, if its election can succeed. Otherwise the plan says which members are missing.

use crate::judged::promising::{could_promise, missing_finding};
use crate::judged::{lease, recovered, streaming};
use crate::observed::Observed;
use crate::plan::Plan;
use crate::quorum::Missing;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, MemberRecord};
use pgstead_types::report::PrimarySeen;
use pgstead_types::{Finding, MemberId};

/// Opens the next epoch if the members that are here could elect someone in it; else holds with the reason. An election
/// without a prospect would only stop standbys that may be serving a healthy leader.
pub(crate) fn begin(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    reason: EpochReason,
    preferred: Option<MemberId>,
) -> Plan {
    let here = could_promise(cluster, observed, policy);
    if let Some(finding) = recovered::waits_for(cluster, observed, policy, &here) {
        return Plan::wait(finding);
    }
    match lease::has_prospect(cluster, &here) {
        Ok(()) => Plan::change(ClusterChange::BeginEpoch { epoch: cluster.epoch.next(), reason, preferred }),
        Err(missing) => hold(cluster, observed, policy, missing),
    }
}

/// Not enough could promise, or have. Whoever refuses for a while is named too.
pub(super) fn hold(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, missing: Option<Missing>) -> Plan {
    let plan = Plan::wait(missing_finding(cluster, missing));
    match lease::refusing(cluster, observed, policy) {
        Some(finding) => plan.with(finding),
        None => plan,
    }
}

/// Between waiting for standbys and not waiting for them there is only a planned epoch: the leader stops cleanly, promises,
/// and is chosen again under the other rule. Where commits are to wait for standbys from then on, these must be here first:
/// the epoch is confirmed, and clients let in, only when so many have its beginning.
pub(crate) fn change_of_kind(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Option<Plan> {
    let config = cluster.config()?;
    if config.asynchronous == cluster.spec.is_asynchronous()
        // One member is of neither kind: what it is left with becomes so with the last of the others.
        || cluster.members.len() < 2
        || cluster.spec.members < 2
    {
        return None;
    }
    let neighbours = observed.neighbours(cluster, leader);
    let standbys = cluster.members.values().filter(|member| member.id != leader && !neighbours.contains(&member.id));
    let here = standbys.filter(|member| streaming::caught_up(primary, member.current())).count();
    let needed = if cluster.spec.is_asynchronous() { 0 } else { usize::from(cluster.spec.needed()) };
    if here < needed {
        let text = format!(
            "commits still wait for nobody: they are to wait for {needed} standbys, and {here} stream and have caught up"
        );
        return Some(Plan::wait(Finding::warning("short_of_copies", text).on_cluster(cluster.id)));
    }
    let change = begin(cluster, observed, policy, EpochReason::SyncSetChange, Some(leader)).change?;
    Some(Plan::change(change))
}

/// A member of the set must leave it before it forgets. Where the others stream, it does so in place. Where they cannot
/// acknowledge without it, writes wait already, and would for ever: an election in which the leader's own promise is
/// enough names the member's next incarnation.
pub(crate) fn leave_set(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
    leader: MemberId,
    why: &str,
) -> Plan {
    let text = format!("{} counts in the sync set and must be made anew ({why}): it leaves the set first", member.name);
    let finding = Finding::warning("leaving_sync_set", text).on_cluster(cluster.id).on_member(member.id);
    // A switchover that waits for this member would wait for ever; it ends with its epoch.
    begin(cluster, observed, policy, EpochReason::SyncSetChange, Some(leader)).with(finding)
}
