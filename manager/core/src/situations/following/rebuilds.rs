//! Rebuilds the members of a standby cluster that can never follow again. A member's WAL may be the last copy of the source's last
//! commits, so it is discarded only while the source is reachable and has gone on without it.

use crate::assessments::following::{Replaying, has_own_commits};
use crate::assessments::health;
use crate::assessments::pause;
use crate::assessments::promises::has_lost_data;
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, MemberRecord};
use pgstead_types::report::following::SourceProblem;
use pgstead_types::{Finding, FindingCode, MemberId};

pub(super) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    head: MemberId,
) -> Plan {
    let mut plan = Plan::default();
    for member in cluster.members.values().filter(|_| cluster.following.is_some()) {
        let why = match member.id == head {
            true => why_rebuild_head(cluster, observed, policy, member),
            false => Replaying::of(cluster, observed, policy, head)
                .and_then(|head| why_rebuild(cluster, observed, policy, member, head)),
        };
        let Some(why) = why else { continue };
        if let Some(finding) = pause::no_rebuild(cluster, member, &why) {
            plan.findings.push(finding);
            continue;
        }
        if let Some(from) = health::may_rebuild_from(cluster, policy, memory, member).filter(|at| *at > observed.now) {
            let text =
                format!("{} was rebuilt recently and needs it again ({why}); the next rebuild waits", member.name);
            let finding = Finding::error(FindingCode::RebuiltInVain, text).on_cluster(cluster.id).on_member(member.id);
            plan = plan.until(from).with(finding);
            continue;
        }
        health::note_rebuild(cluster, policy, memory, member, observed.now);
        let incarnation = cluster.next_incarnation(member);
        return Plan::change(ClusterChange::Rebuild { member: member.id, incarnation, why });
    }
    plan
}

fn why_rebuild_head(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    head: &MemberRecord,
) -> Option<String> {
    if has_lost_data(cluster, observed, policy, head.id).is_some() {
        return Some("its data is gone".to_string());
    }
    // A broken head is replaced by another member first. Without one, its data may be all that is left of the source.
    let own = Replaying::of(cluster, observed, policy, head.id)?;
    // If copies from the source keep failing, one head after another would otherwise give up its data.
    let lacks_data = |other: &MemberRecord| {
        observed.fresh(cluster, other.id, policy).is_some_and(|report| report.incarnation() != Some(other.current()))
    };
    match own.seen.problem.as_ref().filter(|_| !cluster.members.values().any(lacks_data))? {
        problem @ SourceProblem::Diverged { source } if has_own_commits(cluster, source) && !may_have_led(cluster) => {
            Some(problem.to_string())
        }
        problem @ SourceProblem::WalRemoved => Some(problem.to_string()),
        _ => None,
    }
}

fn why_rebuild(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
    head: Replaying<'_>,
) -> Option<String> {
    if health::is_corrupted(cluster, observed, head.member.id) || !has_own_commits(cluster, &head.seen.wal) {
        return None;
    }
    if has_lost_data(cluster, observed, policy, member.id).is_some() {
        return Some("its data is gone".to_string());
    }
    if let Some(why) = why_broken(cluster, observed, policy, member).filter(|_| head.is_following()) {
        return Some(why);
    }
    let own = Replaying::of(cluster, observed, policy, member.id)?;
    let end = own.seen.wal.end;
    if own.replayed().diverges_from(&head.replayed()) {
        let why = format!("its WAL ends at {end}, outside the source's history");
        return (head.is_following() && !may_have_led(cluster)).then_some(why);
    }
    let oldest = head.report.oldest_log.filter(|oldest| end.lsn < *oldest && !own.is_following())?;
    Some(format!("its WAL ends at {end}, and the head has removed all WAL before {oldest}"))
}

fn why_broken(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: &MemberRecord) -> Option<String> {
    observed.fresh(cluster, member.id, policy).filter(|_| !may_have_led(cluster))?;
    health::wants_other_data(cluster, observed, member.id)
}

/// A recovered record may lack the cluster's promotion. WAL outside the source's history would then hold acknowledged commits.
fn may_have_led(cluster: &ClusterRecord) -> bool {
    cluster.recovering().is_some()
}
