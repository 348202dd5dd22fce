//! Decides when a cluster gets another extra standby, and which extra standby can replace a full member.

use crate::assessments::evacuation::standby_silence;
use crate::assessments::{health, missing_software};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, Duty, EXTRAS_MAX, FLEET, Lifecycle, MemberRecord, Record, Standing};
use std::collections::BTreeSet;

/// Whether the cluster should begin to copy a reader or a warm standby now. It copies one at a time, so that the first serves soon.
pub fn is_extra_due(record: &Record, cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> bool {
    let is_copied = |extra: &MemberRecord| {
        extra.standing == Standing::Joining && observed.fresh(cluster, extra.id, policy).is_some()
    };
    cluster.lacks_extras() && takes_extras(record, cluster) && !cluster.members_with(Duty::Warm).any(is_copied)
}

/// Whether the successor of a silent full member should be copied now, before `replace_after` has passed.
pub fn is_early_copy_due(
    record: &Record,
    cluster: &ClusterRecord,
    member: &MemberRecord,
    observed: &Observed,
    policy: &Policy,
) -> bool {
    let is_allowed = cluster.spec.early_copies && takes_extras(record, cluster);
    let Some(after) = cluster.replace_after().filter(|_| is_allowed) else { return false };
    let early = &cluster.extras.early_copies;
    let needs_successor = |one: &&MemberRecord| {
        standby_silence(cluster, one, observed, policy)
            .is_some_and(|silent| (policy.early_copy_after..after).contains(&silent))
            && record.nodes.get(&one.node).is_some_and(|node| node.service.is_open())
            && !cluster.is_moved(one.id)
            && !early.values().any(|covered| *covered == one.id)
    };
    let silent: Vec<&MemberRecord> = cluster.lasting_members().filter(needs_successor).collect();
    let is_spare = |one: &&MemberRecord| cluster.duty(one.id) == Duty::Warm && !early.contains_key(&one.id);
    silent.contains(&member)
        && successors(record, cluster, member, observed, policy).into_iter().filter(is_spare).count() < silent.len()
}

/// A surplus full member may become a warm standby without a copy, so none is added while the cluster has one.
fn takes_extras(record: &Record, cluster: &ClusterRecord) -> bool {
    let is_idle = cluster.creating.is_none() && cluster.switchover.is_none() && cluster.restart.is_none();
    let is_being_replaced =
        cluster.aside.is_some() || cluster.takes_place.is_some() || record.running_upgrade_of(cluster.id).is_some();
    record.has_format(FLEET)
        && cluster.lifecycle == Lifecycle::Active
        && cluster.is_confirmed()
        && !cluster.sleeps()
        && cluster.spec.members > 1
        && cluster.extras.duties.len() < EXTRAS_MAX
        && cluster.only_moves()
        && is_idle
        && !is_being_replaced
}

/// The extra standbys that may replace the full member `member`, best first. They leave the cluster as well spread as its spec asks.
pub fn successors<'a>(
    record: &Record,
    cluster: &'a ClusterRecord,
    member: &MemberRecord,
    observed: &Observed,
    policy: &Policy,
) -> Vec<&'a MemberRecord> {
    let spec = &cluster.spec;
    if cluster.extras.duties.is_empty() || cluster.is_extra(member.id) {
        return Vec::new();
    }
    let others = || {
        cluster
            .lasting_members()
            .filter(|other| other.id != member.id)
            .filter_map(|other| record.nodes.get(&other.node))
    };
    let spread_with = |one: &MemberRecord| {
        let nodes = || others().chain(record.nodes.get(&one.node));
        let zones = nodes().map(|node| (&node.region, &node.zone)).collect::<BTreeSet<_>>().len();
        (spec.shortfall(&nodes().map(|node| node.place()).collect::<Vec<_>>()), zones)
    };
    let (unfit, (shortfall_now, zones_now)) = (missing_software::passed_over(cluster, observed), spread_with(member));
    let lacking_with = |one: &MemberRecord| {
        let staying = cluster.lasting_members().map(|other| other.id).filter(|other| *other != member.id);
        cluster.roles_lacking(&mut staying.chain([one.id]))
    };
    let fits = |extra: &&MemberRecord| {
        let Some(node) = record.nodes.get(&extra.node).filter(|node| node.service.is_open()) else { return false };
        let (shortfall, zones) = spread_with(extra);
        let in_region = others().filter(|other| other.region == node.region).count();
        observed.fresh(cluster, extra.id, policy).is_some()
            && !unfit.contains(&extra.id)
            && shortfall <= shortfall_now
            && lacking_with(extra) <= lacking_with(member)
            && zones >= zones_now.min(spec.zones_min.unwrap_or(1).into())
            && (spec.regions.is_empty() || spec.regions.contains(&node.region))
            && spec.members_allowed_in(&node.region).is_none_or(|allowed| in_region < allowed)
    };
    let mut found: Vec<_> = cluster.members.values().filter(|one| cluster.is_extra(one.id)).filter(fits).collect();
    found.sort_by_key(|extra| {
        let has_data = health::is_healthy(cluster, observed, policy, extra.id);
        (cluster.duty(extra.id) != Duty::Warm, !has_data, std::cmp::Reverse(spread_with(extra).1))
    });
    found
}
