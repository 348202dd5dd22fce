//! Whether a cluster survives the loss of a zone or a region, as its spec asks.

use super::streaming::caught_up;
use crate::observed::Observed;
use pgstead_types::Finding;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::report::PrimarySeen;

/// Whether a standby has arrived: it counts in the sync set, or it is never to count and has caught up.
pub(crate) fn has_arrived(
    cluster: &ClusterRecord,
    observed: &Observed,
    primary: &PrimarySeen,
    standby: &MemberRecord,
) -> bool {
    cluster.config().is_some_and(|config| {
        let is_neighbour = || observed.neighbours(cluster, config.leader.member).contains(&standby.id);
        config.sync_set.members.contains(&standby.current())
            || (is_neighbour() && caught_up(primary, standby.current()))
    })
}

/// Whether an election would still have to ask a standby that is lost together with the leader.
pub(crate) fn counts_neighbours(cluster: &ClusterRecord, observed: &Observed) -> bool {
    cluster.config().is_some_and(|config| {
        let neighbours = observed.neighbours(cluster, config.leader.member);
        config.sync_set.members.iter().any(|life| neighbours.contains(&life.member))
    })
}

/// [`pgstead_types::spec::ClusterSpec::shortfall`] of these members.
pub(crate) fn shortfall<'a>(
    cluster: &ClusterRecord,
    observed: &Observed,
    members: impl Iterator<Item = &'a MemberRecord>,
) -> usize {
    cluster.spec.shortfall(members.filter_map(|member| observed.places.get(&member.node)))
}

pub(crate) fn finding(cluster: &ClusterRecord, observed: &Observed) -> Option<Finding> {
    let survive = cluster.spec.survive;
    let finding = if shortfall(cluster, observed, cluster.members.values()) > 0 {
        let rule = cluster.spec.spread_in_words();
        let text = format!("the members are too close to each other: {rule}; move one with `pgstead member move`");
        Finding::error("members_too_close", text)
    } else if counts_neighbours(cluster, observed) {
        let text = format!(
            "a standby in the leader's {survive} still counts in the sync set, until enough standbys outside of it \
             have every commit"
        );
        Finding::warning("neighbour_counts", text)
    } else {
        return None;
    };
    Some(finding.on_cluster(cluster.id))
}

/// A sentence to add where a cluster waits for standbys, and may have some that do not count.
pub(crate) fn way_out(cluster: &ClusterRecord) -> String {
    let (name, survive) = (&cluster.spec.name, cluster.spec.survive);
    match survive.is_host() {
        true => String::new(),
        false => format!(". If only one {survive} is left, run `pgstead cluster update {name} --survive host`"),
    }
}
