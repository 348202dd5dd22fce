//! Whether a cluster survives the loss of a zone or a region, as its spec asks.

use super::streaming::caught_up;
use crate::observed::{Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::report::PrimarySeen;
use pgstead_types::{Finding, FindingCode};

/// Whether a standby has fully joined: it is in the sync set, or it is a neighbour of the leader, which never counts, and has caught up.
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

/// Whether the sync set has a standby in the leader's zone or region. An election would need its promise after losing both.
pub(crate) fn counts_neighbours(cluster: &ClusterRecord, observed: &Observed) -> bool {
    cluster.config().is_some_and(|config| {
        let neighbours = observed.neighbours(cluster, config.leader.member);
        config.sync_set.members.iter().any(|incarnation| neighbours.contains(&incarnation.member))
    })
}

/// Whether the zone or region of the last confirmed leader is lost, and has every standby of the new leader's sync set. That is the state
/// after one of two sites has failed.
pub(crate) fn has_lost_every_acknowledger(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> bool {
    let [confirmed, .., newest] = cluster.configs.as_slice() else { return false };
    let lost_place = |member| {
        let node = cluster.members.get(&member)?.node;
        let is_lost = matches!(observed.presence(node, policy), Presence::Gone | Presence::Silent { .. });
        observed.places.get(&node).filter(|_| is_lost)
    };
    let (Some(site), standbys) = (lost_place(confirmed.leader.member), &newest.loaded().members) else { return false };
    let is_there = |member| lost_place(member).is_some_and(|place| cluster.spec.survive.joins(place, site));
    !standbys.is_empty() && standbys.iter().all(|standby| is_there(standby.member))
}

/// How far these members fall short of the spread over zones or regions that the spec needs. See
/// [`pgstead_types::spec::ClusterSpec::shortfall`].
pub(crate) fn shortfall<'a>(
    cluster: &ClusterRecord,
    observed: &Observed,
    members: impl Iterator<Item = &'a MemberRecord>,
) -> usize {
    cluster.spec.shortfall(members.filter_map(|member| observed.places.get(&member.node)))
}

pub(crate) fn finding(cluster: &ClusterRecord, observed: &Observed) -> Option<Finding> {
    let survive = cluster.spec.survive;
    let finding = if shortfall(cluster, observed, cluster.full_members()) > 0 {
        let rule = cluster.spec.spread_in_words();
        let text = format!("the members are too close to each other: {rule}; move one with `pgstead member move`");
        Finding::error(FindingCode::MembersTooClose, text)
    } else if let Some(member) = cluster.config().and_then(|config| {
        let mut counted = config.sync_set.members.iter().map(|incarnation| incarnation.member);
        cluster.members.get(&counted.find(|member| cluster.never_acknowledges(*member))?)
    }) {
        let text = format!(
            "{} never acknowledges, but counts in the sync set until enough others have every commit",
            member.name
        );
        Finding::warning(FindingCode::NeighbourCounts, text)
    } else if counts_neighbours(cluster, observed) {
        let text = format!(
            "a standby in the leader's {survive} still counts in the sync set, until enough standbys outside of it \
             have every commit"
        );
        Finding::warning(FindingCode::NeighbourCounts, text)
    } else {
        return None;
    };
    Some(finding.on_cluster(cluster.id))
}

/// Advice to append to a finding if the cluster waits for standbys, and `survive` may keep reachable ones from counting.
pub(crate) fn survive_advice(cluster: &ClusterRecord) -> String {
    let (name, survive) = (&cluster.spec.name, cluster.spec.survive);
    match survive.is_host() {
        true => String::new(),
        false => format!(". If only one {survive} is left, run `pgstead cluster update {name} --survive host`"),
    }
}

/// The advice for a new leader that waits for its sync set. Every new leader waits briefly, so there is none while enough hosts are left.
pub(crate) fn advice_if_set_is_lost(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> String {
    let is_lost = |member: &MemberRecord| {
        matches!(observed.presence(member.node, policy), Presence::Gone | Presence::Silent { .. })
    };
    let is_short = cluster.config().is_some_and(|config| {
        let standbys = config.sync_set.members.iter().filter_map(|standby| cluster.members.get(&standby.member));
        standbys.filter(|standby| !is_lost(standby)).count() < usize::from(config.sync_set.needed)
    });
    if is_short { survive_advice(cluster) } else { String::new() }
}
