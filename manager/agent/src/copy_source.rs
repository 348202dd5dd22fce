//! Decides which standbys a new member asks for its copy before it copies from the leader, and whether a standby serves such a copy.
//! Distances only order the sources. The source itself checks that it has the leader's WAL.

use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{ClientAccess, MemberReport, Upstream};
use pgstead_types::survival::Place;
use pgstead_types::{Incarnation, MemberId};
use std::time::Duration;

/// Another member, as the new member's node sees it.
#[derive(Clone, Debug)]
pub struct Distance {
    pub member: MemberId,
    pub place: Place,
    pub round_trip: Option<Duration>,
}

/// The standbys to ask before the leader, nearest to `here` first.
///
/// It is empty in the leader's region, and if all standbys are there. Otherwise even a farther standby is better than the leader. A copy
/// from the leader ends two WAL segments, and commits would wait while their unused rests cross the lines to the far standbys.
pub fn rank_sources(here: &Place, leader: &Distance, standbys: &[Distance]) -> Vec<MemberId> {
    let is_with_leader = |place: &Place| place.region == leader.place.region;
    if is_with_leader(here) || standbys.iter().all(|standby| is_with_leader(&standby.place)) {
        return Vec::new();
    }
    let mut ranked: Vec<&Distance> = standbys.iter().collect();
    ranked.sort_by_key(|standby| {
        (standby.place.region != here.region, standby.place != *here, standby.round_trip.unwrap_or(Duration::MAX))
    });
    ranked.into_iter().map(|standby| standby.member).collect()
}

/// Whether the standby that reported `seen` may serve a copy to `copier`. The error is the reason against it.
pub fn may_serve(cluster: &ClusterRecord, seen: &MemberReport, copier: Incarnation) -> Result<(), &'static str> {
    let current = |member| cluster.members.get(&member).map(|member| member.current());
    let leader = cluster.leadership.leader().filter(|_| cluster.is_confirmed()).ok_or("no leader is confirmed")?;
    if current(copier.member) != Some(copier) || [leader, seen.member].contains(&copier.member) {
        return Err("the record does not ask for that copy");
    }
    let standby = seen.as_standby().filter(|_| seen.incarnation() == current(seen.member)).ok_or("it is no standby")?;
    if standby.upstream != Some(Upstream::of(leader, cluster.epoch))
        || !standby.receiver.is_some_and(|receiver| receiver.streaming)
    {
        return Err("it does not stream from the leader");
    }
    if !seen.troubles.is_empty() {
        return Err("it is unhealthy");
    }
    // A fork's standby holds clients while it has the passwords of the source cluster.
    if standby.access != ClientAccess::Open {
        return Err("it admits no clients");
    }
    match cluster.switchover.is_some() || cluster.restart.is_some() {
        true => Err("a switchover or a restart is in progress"),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::Action;
    use crate::decide::decide_while_serving;
    use crate::decide::tests::{A, B, C, alone, at, incarnation, others, seen, standby};
    use pgstead_types::Trouble;
    use pgstead_types::record::Leadership;

    fn place(name: &str) -> Place {
        Place { region: name[..1].into(), zone: name[1..].into() }
    }
    fn distance(number: u128, name: &str, ms: Option<u64>) -> Distance {
        Distance { member: MemberId::from_u128(number), place: place(name), round_trip: ms.map(Duration::from_millis) }
    }
    fn streaming() -> MemberReport {
        seen(B, 2, standby(Some((A, 2)), Some(at(3, 900))))
    }

    #[test]
    fn the_own_zone_comes_first_and_a_leader_with_far_standbys_is_spared() {
        let standbys = [
            distance(1, "a1", Some(80)),
            distance(2, "c2", Some(1)),
            distance(3, "c1", None),
            distance(4, "d1", Some(140)),
            distance(5, "e1", None),
            distance(6, "b2", Some(10)),
        ];
        let rank = |here, leader| rank_sources(&place(here), &leader, &standbys);
        assert_eq!(rank("c1", distance(9, "b1", Some(150))), [3, 2, 6, 1, 4, 5].map(MemberId::from_u128));
        assert!(rank_sources(&place("c1"), &distance(9, "b1", None), &standbys[5..]).is_empty());
        assert!(rank("b2", distance(9, "b1", Some(150))).is_empty());
    }

    #[test]
    fn only_a_healthy_standby_of_the_confirmed_leader_serves_a_recorded_incarnation() {
        let copier = incarnation(C, 1);
        assert_eq!(may_serve(&alone(), &streaming(), copier), Ok(()));
        assert!(may_serve(&alone(), &streaming(), incarnation(C, 2)).is_err());
        assert!(may_serve(&alone(), &streaming(), incarnation(A, 1)).is_err());
        assert!(may_serve(&alone(), &seen(B, 2, standby(None, Some(at(3, 900)))), copier).is_err());
        let corrupt = MemberReport { troubles: vec![Trouble::Corrupted { failures: 1 }], ..streaming() };
        assert_eq!(may_serve(&alone(), &corrupt, copier), Err("it is unhealthy"));
        let unconfirmed = ClusterRecord { leadership: Leadership::Promoted { leader: A }, ..alone() };
        assert!(may_serve(&unconfirmed, &streaming(), copier).is_err());
    }

    #[test]
    fn a_standby_admits_a_copier_only_under_its_recorded_incarnation() {
        let action = |copier| decide_while_serving(&alone(), B, &streaming(), &[copier].into()).action;
        assert_eq!(action(incarnation(C, 1)), Some(Action::Relay { epoch: alone().epoch, admitted: others(&[C]) }));
        assert_eq!(action(incarnation(C, 2)), None);
    }
}
