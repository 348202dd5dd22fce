//! Replaces a head that is lost, unhealthy, leaving, or behind another member.

use crate::assessments::following::{Replaying, best_head};
use crate::assessments::health;
use crate::assessments::pause;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::MemberId;
use pgstead_types::record::{ClusterRecord, MemberRecord, Source, StandbyStep};
use pgstead_types::report::{DataSeen, MemberReport};

pub(super) fn plan(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, head: MemberId) -> Plan {
    let Some(head) = cluster.members.get(&head) else { return Plan::default() };
    let why = match observed.presence(head.node, policy) {
        Presence::Doubtful { until } => return Plan::default().until(until),
        // A first copy can take hours, and would begin again.
        Presence::Silent { since } if cluster.begins() && observed.now < since + policy.shrink_after => {
            return Plan::default().until(since + policy.shrink_after);
        }
        Presence::Gone | Presence::Silent { .. }
            if !cluster.may_act_unasked()
                && cluster.creating.is_none()
                && !observed.locked_out.contains(&head.node) =>
        {
            return Plan::wait(pause::no_failover(cluster, head.id));
        }
        Presence::Gone | Presence::Silent { .. } => Some("is unreachable"),
        Presence::Fresh if cluster.begins() => None,
        Presence::Fresh => why_replace(cluster, observed, policy, head),
    };
    match why.zip(successor(cluster, observed, policy).filter(|to| *to != head.id)) {
        Some((why, to)) => {
            let why = format!("{} {why}", head.name);
            Plan::standby(StandbyStep::ChangeHead { epoch: cluster.epoch.next(), head: to, why })
        }
        None => Plan::default(),
    }
}

fn successor(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<MemberId> {
    if !cluster.begins() {
        return best_head(cluster, observed, policy).map(|best| best.member.id);
    }
    // Any member can make the first copy, unless that comes from a snapshot on the first head's node.
    let is_fork = matches!(cluster.source(), Some(Source::Cluster(_)));
    cluster.members.keys().copied().find(|id| !is_fork && observed.fresh(cluster, *id, policy).is_some())
}

fn why_replace(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    head: &MemberRecord,
) -> Option<&'static str> {
    let report = observed.fresh(cluster, head.id, policy)?;
    // While the source sends WAL, the head catches up by itself. Otherwise a former head that has returned may have more.
    let is_behind = |own: Replaying<'_>| {
        best_head(cluster, observed, policy).is_some_and(|best| {
            let is_ahead = best.replayed().contains(&own.seen.wal) && !own.seen.wal.contains(&best.replayed());
            is_ahead && own.seen.problem.is_some() && best.has_upstream()
        })
    };
    match () {
        () if health::unfit(cluster, observed).contains(&head.id) => Some("is unhealthy"),
        () if gets_no_data(head, report) => Some("has no usable data"),
        () if cluster.is_leaving(head.id) => Some("is leaving the cluster"),
        () if Replaying::of(cluster, observed, policy, head.id).is_some_and(is_behind) => Some("has less WAL"),
        () => None,
    }
}

/// Whether the head's data is gone or unreadable, or its new copy fails.
fn gets_no_data(head: &MemberRecord, report: &MemberReport) -> bool {
    match &report.data {
        DataSeen::Present(identity) if identity.incarnation == head.current() => false,
        DataSeen::Lost { incarnation } if *incarnation == head.current() => true,
        DataSeen::Foreign { .. } => true,
        _ => report.working.as_ref().is_some_and(|working| working.error.is_some()),
    }
}
