//! Orders the members that may serve a read-only session: fresh ones first, then near ones, then those with the fewest sessions.

use crate::routing_table::Cluster;
use pgstead_types::routes::{ClusterRoute, Endpoint};
use pgstead_types::spec::gateway::Reads;
use pgstead_types::{MemberId, NodeId};
use std::time::Duration;

/// Members are equally near if the longer round trip is within this time, or within a quarter, of the shorter one.
const SAME_DISTANCE: Duration = Duration::from_millis(2);
/// The distance of another region that is not measured yet. It comes after all measured ones.
const UNMEASURED: Duration = Duration::from_secs(10);

pub struct Candidate<T> {
    pub member: T,
    pub is_stale: bool,
    pub distance: Duration,
    /// An equally near standby comes before the leader.
    pub leads: bool,
    pub sessions: usize,
}

/// `turn` spreads sessions over the members that are equally good.
pub fn rank_members<T>(mut candidates: Vec<Candidate<T>>, turn: usize) -> Vec<T> {
    candidates.sort_by_key(|candidate| (candidate.is_stale, candidate.distance));
    let mut nearest_of_group = Duration::ZERO;
    for (place, candidate) in candidates.iter_mut().enumerate() {
        if place == 0 || !is_as_near(candidate.distance, nearest_of_group) {
            nearest_of_group = candidate.distance;
        }
        candidate.distance = nearest_of_group;
    }
    let rank = |one: &Candidate<T>| (one.is_stale, one.distance, one.leads, one.sessions);
    candidates.sort_by_key(rank);
    for equals in candidates.chunk_by_mut(|one, other| rank(one) == rank(other)) {
        let first = turn % equals.len();
        equals.rotate_left(first);
    }
    candidates.into_iter().map(|candidate| candidate.member).collect()
}

/// False also if `distance` is the shorter one.
pub fn is_as_near(distance: Duration, best: Duration) -> bool {
    (best..=best + SAME_DISTANCE.max(best / 4)).contains(&distance)
}

/// The round trip from this gateway to a member. It is zero in the gateway's own region, so that its members share the sessions.
pub fn distance(cluster: &Cluster, member: MemberId) -> Duration {
    if cluster.route.sessions.near.contains(&member) {
        return Duration::ZERO;
    }
    // Another region is never as near as the own one, however short its line is.
    let measured = node_of(cluster, member).and_then(|node| cluster.network().round_trip(node));
    measured.map_or(UNMEASURED, |round_trip| round_trip.max(SAME_DISTANCE + Duration::from_micros(1)))
}

/// The measured round trip to the leader, by which waits for its answers grow.
pub fn leader_round_trip(cluster: &Cluster) -> Duration {
    let leader = cluster.route.leader.as_ref().map(|leader| distance(cluster, leader.member));
    leader.filter(|distance| *distance != UNMEASURED).unwrap_or_default()
}

/// Whether samples go on after the last reader has left. The next reader will have a limit too, and a new login to a far leader is slow.
pub fn keeps_sampling(route: &ClusterRoute) -> bool {
    let sessions = &route.sessions;
    let is_far = |leader: &Endpoint| !sessions.near.contains(&leader.member);
    sessions.spec.read_max_lag.is_some() && route.leader.as_ref().is_some_and(is_far)
}

pub fn is_line_down(cluster: &Cluster, member: MemberId) -> bool {
    node_of(cluster, member).is_some_and(|node| cluster.network().lines.is_down(node))
}

pub fn reads(cluster: &Cluster) -> Reads {
    cluster.route.sessions.spec.reads.unwrap_or(Reads::Spread)
}

/// Whether the choice depends on the age of standbys even without a limit. In one region it does not, so it takes no samples there.
pub fn minds_age(cluster: &Cluster) -> bool {
    let route = &cluster.route;
    let is_far = |member: MemberId| !route.sessions.near.contains(&member);
    reads(cluster) != Reads::Spread && route.replicas.iter().chain(&route.leader).any(|one| is_far(one.member))
}

/// Whether a read-only session belongs on the leader, because it is nearer than every standby.
pub fn reads_from_leader(cluster: &Cluster) -> bool {
    let Some(leader) = cluster.route.leader.as_ref().filter(|_| reads(cluster) == Reads::NearestAny) else {
        return false;
    };
    let to_leader = distance(cluster, leader.member);
    let mut to_standbys = cluster.staying_standbys().map(|standby| distance(cluster, standby.member));
    to_standbys.all(|to_standby| to_standby > to_leader && !is_as_near(to_standby, to_leader))
}

fn node_of(cluster: &Cluster, member: MemberId) -> Option<NodeId> {
    cluster.network().directory.clusters.get(&cluster.route.cluster)?.members.get(&member).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each member is its name, its round trip in milliseconds, and its sessions. `L` leads, and `s` is stale.
    fn rank(members: &[(char, u64, usize)], turn: usize) -> String {
        let candidate = |&(member, ms, sessions): &(char, u64, usize)| Candidate {
            member,
            is_stale: member == 's',
            distance: Duration::from_millis(ms),
            leads: member == 'L',
            sessions,
        };
        rank_members(members.iter().map(candidate).collect(), turn).into_iter().collect()
    }

    #[test]
    fn a_near_standby_comes_before_an_idle_one() {
        assert_eq!(rank(&[('a', 30, 0), ('b', 0, 9), ('c', 0, 3)], 0), "cba");
        assert_eq!(rank(&[], 7), "");
    }

    #[test]
    fn equal_standbys_take_turns() {
        let standbys = [('a', 0, 1), ('b', 0, 5), ('c', 0, 1)];
        assert_eq!([0, 1, 2].map(|turn| rank(&standbys, turn)), ["acb", "cab", "acb"]);
    }

    #[test]
    fn standbys_within_a_quarter_or_two_milliseconds_of_the_best_share_the_sessions() {
        assert_eq!(rank(&[('a', 80, 5), ('b', 100, 1), ('c', 101, 0)], 0), "bac");
        assert_eq!(rank(&[('a', 1, 5), ('b', 3, 1), ('c', 4, 0)], 0), "bac");
    }

    #[test]
    fn a_stale_standby_comes_last_and_the_leader_after_equally_near_standbys() {
        assert_eq!(rank(&[('s', 0, 0), ('b', 150, 9), ('L', 30, 0), ('a', 33, 9)], 0), "aLbs");
    }
}
