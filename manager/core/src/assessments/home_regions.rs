//! Compares the members' regions with the spec's `leader_regions` and `members_in`.

use crate::observed::Observed;
use pgstead_types::MemberId;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The recorded region of a member's node. It is empty, which is no region's name, if the node is unknown.
pub(crate) fn region_of<'a>(observed: &'a Observed, member: &MemberRecord) -> &'a str {
    observed.places.get(&member.node).map_or("", |place| &place.region)
}

/// Whether `members_in` allows no member at all in this member's region.
pub(crate) fn is_outside(cluster: &ClusterRecord, observed: &Observed, member: &MemberRecord) -> bool {
    cluster.spec.members_allowed_in(region_of(observed, member)) == Some(0)
}

/// A sort key whose minimum is the member that should lead. `leader_regions` does not count while an operator has suspended it.
/// The priority decides only within a region, or the leader would return home at once.
pub(crate) fn preference(
    cluster: &ClusterRecord,
    observed: &Observed,
    member: &MemberRecord,
) -> (bool, usize, Reverse<i8>) {
    let rank = cluster.spec.home_rank(region_of(observed, member));
    let rank = if cluster.planned.home.suspended { 0 } else { rank };
    (is_outside(cluster, observed, member), rank, Reverse(cluster.priority_of(member.id)))
}

/// The members in regions that have more than `members_in` asks for. Members that are leaving or being replaced do not count.
pub(crate) fn misplaced(cluster: &ClusterRecord, observed: &Observed) -> BTreeSet<MemberId> {
    let is_crowded = |region: &str| {
        let there = cluster.lasting_members().filter(|member| region_of(observed, member) == region);
        cluster.spec.members_allowed_in(region).is_some_and(|allowed| there.count() > allowed)
    };
    cluster.lasting_members().filter(|member| is_crowded(region_of(observed, member))).map(|member| member.id).collect()
}
