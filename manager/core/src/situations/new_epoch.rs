//! Opens a new epoch, if its election can succeed. Otherwise the plan says which members are missing.

use crate::assessments::pause::{self, Election};
use crate::assessments::promises::{could_promise, missing_finding};
use crate::assessments::{lease, recovered_record, streaming};
use crate::observed::Observed;
use crate::plan::Plan;
use crate::quorum::Missing;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, MemberRecord};
use pgstead_types::report::PrimarySeen;
use pgstead_types::text::counted;
use pgstead_types::{Finding, FindingCode, MemberId};

/// Opens the next epoch if the reachable members could elect a leader, and otherwise reports the missing promises.
/// An election that cannot succeed would only stop standbys that may be serving a healthy leader.
pub(crate) fn begin(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    reason: EpochReason,
    preferred: Option<MemberId>,
) -> Plan {
    let preferred = match (pause::kept_leader(cluster, observed), pause::election_for(reason)) {
        (Some(kept), Election::Withheld) => return Plan::wait(pause::no_failover(cluster, kept)),
        (Some(kept), Election::InPlace) => Some(kept),
        (None, _) | (_, Election::Ordinary) => preferred,
    };
    let reachable = could_promise(cluster, observed, policy);
    if let Some(finding) = recovered_record::waits_for(cluster, observed, policy, &reachable) {
        return Plan::wait(finding);
    }
    match lease::could_elect(cluster, &reachable) {
        Ok(()) => {
            let epoch = cluster.epoch.next();
            Plan::change(ClusterChange::BeginEpoch { epoch, reason, preferred, shutdown_checkpoint: None })
        }
        Err(missing) => hold(cluster, observed, policy, missing),
    }
}

/// A plan that waits and names the members whose promises are missing, and those that refuse elections for now.
pub(super) fn hold(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, missing: Option<Missing>) -> Plan {
    let plan = Plan::wait(missing_finding(cluster, missing));
    match lease::refusing(cluster, observed, policy) {
        Some(finding) => plan.with(finding),
        None => plan,
    }
}

/// Switches between synchronous and asynchronous replication, which takes a planned epoch: the leader stops cleanly, promises, and is
/// chosen again. A switch to synchronous waits until `k` standbys have caught up, because clients are held until they confirm the epoch.
pub(crate) fn switch_sync_mode(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Option<Plan> {
    let config = cluster.config()?;
    if config.asynchronous == cluster.spec.is_asynchronous()
        // A cluster of one member needs no new epoch to switch between synchronous and asynchronous commits, because it has neither. Its
        // configuration changes when the last other member is removed.
        || cluster.members.len() < 2
        || cluster.spec.members < 2
    {
        return None;
    }
    let neighbours = observed.neighbours(cluster, leader);
    let standbys = cluster.members.values().filter(|member| member.id != leader && !neighbours.contains(&member.id));
    let reachable = standbys.filter(|member| streaming::caught_up(primary, member.current())).count();
    let needed = if cluster.spec.is_asynchronous() { 0 } else { usize::from(cluster.spec.needed()) };
    if reachable < needed {
        let text = format!(
            "commits still wait for nobody: they are to wait for {}, and {} caught up",
            counted(needed, "standby", "standbys"),
            counted(reachable, "streams and has", "stream and have")
        );
        return Some(Plan::wait(Finding::warning(FindingCode::ShortOfCopies, text).on_cluster(cluster.id)));
    }
    let change = begin(cluster, observed, policy, EpochReason::SyncSetChange, Some(leader)).change?;
    Some(Plan::change(change))
}

/// Opens an epoch to take a member that needs a rebuild out of the sync set, if the others cannot acknowledge commits without it.
/// Commits would otherwise wait forever. The leader's own promise elects it again, with the member's next incarnation in the set.
pub(crate) fn leave_set(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
    leader: MemberId,
    why: &str,
) -> Plan {
    let text = format!("{} counts in the sync set and must be made anew ({why}): it leaves the set first", member.name);
    let finding = Finding::warning(FindingCode::LeavingSyncSet, text).on_cluster(cluster.id).on_member(member.id);
    // The new epoch also ends any switchover that waits for the broken member, and would otherwise never finish.
    begin(cluster, observed, policy, EpochReason::SyncSetChange, Some(leader)).with(finding)
}
