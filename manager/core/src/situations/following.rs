//! The controller's work for a cluster that has a head instead of a leader: choose the head, rebuild members that cannot follow, and run
//! requested operations. No member takes writes, so a change of head needs no promises.

mod head;
mod members;
mod rebuilds;

use super::settings;
use crate::assessments::following::Replaying;
use crate::assessments::{health, missing_software, recovered_record};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, StandbyStep};
use pgstead_types::report::following::SourceProblem;
use pgstead_types::{Finding, FindingCode, MemberId};

pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    head: MemberId,
) -> Plan {
    let copied = observed.fresh(cluster, head, policy).and_then(|report| report.identity());
    if let Some(identity) = copied.filter(|_| cluster.begins()) {
        return Plan::standby(StandbyStep::NoteCopied { system_identifier: identity.system_identifier.clone() });
    }
    let mut plan = head::plan(cluster, observed, policy, head);
    if cluster.begins() {
        return plan;
    }
    plan.findings.extend(findings(cluster, observed, policy, head));
    plan.or_else(|| after_recovery(cluster, observed, policy))
        .or_else(|| rebuilds::plan(cluster, observed, policy, memory, head))
        .or_else(|| settings::plan(cluster, observed, policy))
        .or_else(|| members::plan(cluster, observed, policy, memory, head))
}

/// A recovered record may lack a promotion. No member has taken writes if all survivors can still follow the source.
fn after_recovery(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Plan {
    let Some(recovered) = cluster.recovering().filter(|_| cluster.following.is_some()) else { return Plan::default() };
    if let Some(change) = recovered_record::adoption(cluster, observed, policy) {
        return Plan::change(change);
    }
    let following = |id| Replaying::of(cluster, observed, policy, id).filter(|one| one.is_following());
    let Some(head) = cluster.leadership.head().and_then(following) else { return Plan::default() };
    let mut survivors = cluster.members.values().filter(|member| !recovered.lost.contains(&member.node));
    match survivors.all(|member| following(member.id).is_some_and(|one| head.seen.wal.contains(&one.replayed()))) {
        true => Plan::standby(StandbyStep::EndRecovery),
        false => Plan::default(),
    }
}

fn findings(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, head: MemberId) -> Vec<Finding> {
    let mut findings = health::findings(cluster, observed);
    findings.extend(missing_software::findings(cluster, observed, policy));
    // A sealed cluster gets no more WAL, and may be stopped.
    for member in cluster.members.values().filter(|_| cluster.following.is_some()) {
        let (name, seen) = (&member.name, Replaying::of(cluster, observed, policy, member.id));
        let lost = |problem| format!("the head {name} gets no WAL: {problem}");
        let finding = match seen.and_then(|member| member.seen.problem.as_ref()) {
            _ if seen.is_some_and(|member| member.is_following()) => continue,
            _ if member.id != head => {
                Finding::warning(FindingCode::NotFollowing, format!("{name} does not stream from the head"))
            }
            None => {
                Finding::warning(FindingCode::NotFollowing, format!("the head {name} does not stream from the source"))
            }
            Some(problem @ SourceProblem::Unavailable { .. }) => {
                Finding::warning(FindingCode::SourceUnavailable, lost(problem))
            }
            Some(problem) => Finding::error(FindingCode::SourceMismatch, lost(problem)),
        };
        findings.push(finding.on_cluster(cluster.id).on_member(member.id));
    }
    findings
}

#[cfg(test)]
mod tests;
