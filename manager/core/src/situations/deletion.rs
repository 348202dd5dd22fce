//! Removes departed members, and the members of a cluster that is being deleted, from the record once their volumes are gone.

use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, Departed, MemberRecord};
use pgstead_types::report::{DataSeen, MemberReport, PostgresSeen};
use pgstead_types::{Finding, FindingCode, Tick};

pub(crate) fn plan(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) -> Plan {
    // Only reports from after the deletion count. A node that has not seen it may still be creating the volume.
    let since = *memory.deleting.get_or_insert(cluster.revision);
    let mut plan = departed(cluster, observed, policy);
    if plan.change.is_some() {
        return plan;
    }
    for member in cluster.members.values() {
        match removal(cluster, observed, policy, member, since) {
            Ok(change) => return Plan::change(change),
            Err(finding) => plan = plan.with(finding),
        }
    }
    plan
}

/// Forgets a departed member when its node reports that the volume is gone, or that nothing runs on a volume left for the operator.
pub(crate) fn departed(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Plan {
    let mut plan = Plan::default();
    for departed in cluster.departed.values() {
        let member = departed.member.id;
        let left = observed.fresh(cluster, member, policy).filter(|report| leaves_volume(departed, report));
        // A departed member counts as stopped only if its node has seen it leave. A node with an older record may start Postgres again.
        let rests = |report: &MemberReport| is_down(report) && report.revision >= departed.revision;
        if left.is_some_and(|report| rests(report) && !cluster.holds_abandoned_data(report))
            && cluster.check_active().is_ok()
        {
            return Plan::change(ClusterChange::LeaveVolume { member });
        }
        match removal(cluster, observed, policy, &departed.member, departed.revision) {
            Ok(change) => return Plan::change(change),
            Err(finding) => plan = plan.with(finding),
        }
    }
    plan
}

/// Until when an update or a move waits for volumes that are about to be removed. A node accepts no new member of the cluster while it
/// has one, so a command that follows at once would be refused. A volume that needs a person, or an absent node, is not waited for.
pub(crate) fn awaited_until(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
) -> Option<Tick> {
    memory.departed.retain(|member, _| cluster.departed.contains_key(member));
    let goes_soon = |departed: &&Departed| {
        !departed.lost
            && observed.may_report_soon(departed.member.node, policy)
            && !observed.last(cluster, departed.member.id).is_some_and(|report| cluster.holds_abandoned_data(report))
    };
    let until = |departed: &Departed| {
        *memory.departed.entry(departed.member.id).or_insert(observed.now) + policy.removal_patience
    };
    cluster.departed.values().filter(goes_soon).map(until).filter(|until| observed.now < *until).max()
}

/// Whether a member that left while unreachable is back with data. Only the operator may remove that volume.
pub(crate) fn leaves_volume(departed: &Departed, report: &MemberReport) -> bool {
    // The controller does not orphan a returned member's volume if its data is unreadable: the operator may be in the middle of deleting
    // data that a forced failover gave up.
    let has_data = matches!(report.data, DataSeen::Present(_) | DataSeen::Partial);
    departed.lost && report.volume_present && has_data
}

fn is_down(report: &MemberReport) -> bool {
    matches!(report.postgres, PostgresSeen::Down { .. })
}

/// Records that a member's volume is gone, or says why not yet. Reports older than revision `since` may predate the volume and do not
/// count.
fn removal(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
    since: u64,
) -> Result<ClusterChange, Finding> {
    let finding = match observed.fresh(cluster, member.id, policy) {
        // A volume counts as removed only if Postgres is down too. Running processes could write the data directory again, and a restarted
        // daemon would not know of them.
        Some(report) if !report.volume_present && is_down(report) && report.revision >= since => {
            return Ok(ClusterChange::NoteRemoved { member: member.id });
        }
        Some(report) if !cluster.lifecycle.is_deleting() && cluster.holds_abandoned_data(report) => {
            let text = format!("{} has left; its abandoned data stays on its node until you remove it", member.name);
            Finding::warning(FindingCode::RemovalWaits, text)
        }
        Some(report) if cluster.departed.get(&member.id).is_some_and(|left| left.released != Some(report.session)) => {
            let text = format!(
                "{} has left; its data stays until the leader and the others are seen to have it all in good order",
                member.name
            );
            Finding::info(FindingCode::RemovalWaits, text)
        }
        Some(_) => Finding::info(FindingCode::Removing, format!("{} is being removed", member.name)),
        None => {
            let text =
                format!("the volume of {} waits for its node to come back before it can be removed", member.name);
            Finding::warning(FindingCode::RemovalWaits, text)
        }
    };
    Err(finding.on_cluster(cluster.id).on_member(member.id))
}
