//! Chooses the voter that should be the controller. Pure.
//!
//! It should lead no cluster: the loss of one host then needs only a Postgres failover, and no Raft election before it. And it should be
//! near a majority, because every change of the record waits for that round trip.

use pgstead_types::network::lines::{LineMatrix, LineState};
use pgstead_types::{NodeId, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// Voters count as equally near if their round trips differ by less than this, or by less than a quarter.
const NEGLIGIBLE: Duration = Duration::from_millis(10);
/// The controller moves for distance alone only after the same voter has been nearer for this long.
const NEARER_FOR: Duration = Duration::from_secs(30);

/// The voter that has been nearer to a majority than the controller, and since when.
#[derive(Default)]
pub struct Seat {
    nearer: Option<(NodeId, Tick)>,
    taken: Option<Tick>,
}

impl Seat {
    /// Whether the silence that led to this controller's election may still turn out to be a pause. Only this controller knows when it began.
    pub fn is_new(&mut self, now: Tick) -> bool {
        now.since(*self.taken.get_or_insert(now)) < pgstead_types::patience::PAUSE_MAX
    }

    /// The voter to which the controller `me` should hand over. `led` are the nodes that lead a cluster.
    pub fn better(
        &mut self,
        me: NodeId,
        voters: &BTreeSet<NodeId>,
        led: &BTreeSet<NodeId>,
        lines: &LineMatrix,
        now: Tick,
    ) -> Option<NodeId> {
        let held = self.nearer.take();
        let idle: Vec<NodeId> = voters.difference(led).copied().collect();
        let candidates = if idle.is_empty() { voters.iter().copied().collect() } else { idle };
        let distance = |voter: NodeId| to_majority(voter, voters, lines);
        let least = candidates.iter().copied().filter_map(distance).min();
        let is_near = |voter: NodeId| {
            least.is_none_or(|least| distance(voter).is_some_and(|own| own <= least + NEGLIGIBLE.max(least / 4)))
        };
        let best = candidates.iter().copied().find(|voter| is_near(*voter))?;
        if !candidates.contains(&me) {
            return Some(best);
        }
        // A broken line leaves the controller where it is. It would otherwise follow a flapping line around.
        if is_near(me) || distance(me).is_none() {
            return None;
        }
        let since = held.filter(|(voter, _)| *voter == best).map_or(now, |(_, since)| since);
        self.nearer = Some((best, since));
        (now.since(since) >= NEARER_FOR).then_some(best)
    }
}

/// The round trip in which a voter reaches a majority. `None` unless its lines to all other voters are up.
fn to_majority(voter: NodeId, voters: &BTreeSet<NodeId>, lines: &LineMatrix) -> Option<Duration> {
    let round_trip = |other: &NodeId| match *other == voter {
        true => Some(0),
        false => lines.get(&voter)?.get(other).filter(|line| line.state == LineState::Up)?.round_trip_us,
    };
    let mut all = voters.iter().map(round_trip).collect::<Option<Vec<u32>>>()?;
    all.sort_unstable();
    all.get(voters.len() / 2).map(|took| Duration::from_micros((*took).into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::network::lines::LineSeen;

    fn id(number: u128) -> NodeId {
        NodeId::from_u128(number)
    }

    /// The round trips of 1-2, 1-3 and 2-3 in milliseconds. A line with 0 is down.
    fn lines(round_trips_ms: [u32; 3]) -> LineMatrix {
        let mut matrix = LineMatrix::new();
        for ((one, other), ms) in [(1, 2), (1, 3), (2, 3)].into_iter().zip(round_trips_ms) {
            let state = if ms == 0 { LineState::Down } else { LineState::Up };
            let line = LineSeen { state, round_trip_us: Some(ms * 1000), ..LineSeen::default() };
            matrix.entry(id(one)).or_default().insert(id(other), line);
            matrix.entry(id(other)).or_default().insert(id(one), line);
        }
        matrix
    }

    fn better(seat: &mut Seat, me: u128, led: &[u128], lines: &LineMatrix, seconds: u64) -> Option<NodeId> {
        let led = led.iter().copied().map(id).collect();
        seat.better(id(me), &[1, 2, 3].map(id).into(), &led, lines, Tick::from_millis(seconds * 1000))
    }

    #[test]
    fn a_controller_that_leads_a_cluster_hands_over_at_once_to_the_nearest_idle_voter() {
        let at_once = |led: &[u128], lines: LineMatrix| better(&mut Seat::default(), 1, led, &lines, 0);
        assert_eq!(at_once(&[1], LineMatrix::new()), Some(id(2)), "without measurements the lowest id wins");
        assert_eq!(at_once(&[1], lines([3, 1, 2])), Some(id(2)), "and so it does within one region");
        assert_eq!(at_once(&[1], lines([80, 30, 150])), Some(id(3)));
        assert_eq!(at_once(&[1], lines([0, 80, 150])), Some(id(3)), "only this voter reaches all others");
        assert_eq!([at_once(&[], LineMatrix::new()), at_once(&[1, 2, 3], LineMatrix::new())], [None, None]);
    }

    #[test]
    fn distance_alone_moves_the_controller_only_if_it_is_clear_and_lasts() {
        let (mut seat, far) = (Seat::default(), lines([30, 80, 150]));
        assert_eq!([0, 29, 30].map(|at| better(&mut seat, 3, &[], &far, at)), [None, None, Some(id(1))]);
        assert_eq!(better(&mut seat, 3, &[], &lines([30, 80, 0]), 31), None, "a line is broken");
        assert_eq!([32, 61, 62].map(|at| better(&mut seat, 3, &[], &far, at)), [None, None, Some(id(1))]);
        assert_eq!([100, 200].map(|at| better(&mut seat, 3, &[], &lines([70, 80, 150]), at)), [None, None]);
    }

    #[test]
    fn the_chosen_voter_never_hands_over_again() {
        let choices = [0, 2, 30, 36, 80, 150];
        for number in 0..6 * 6 * 6 * 8 {
            let lines = lines([1, 6, 36].map(|place| choices[number / place % 6]));
            let led: Vec<u128> = (1..=3).filter(|node| (number / 216) >> (node - 1) & 1 == 1).collect();
            let in_the_end = |me| {
                let mut seat = Seat::default();
                better(&mut seat, me, &led, &lines, 0).or_else(|| better(&mut seat, me, &led, &lines, 60))
            };
            for next in (1..=3).filter_map(in_the_end) {
                assert_eq!(in_the_end(next.as_uuid().as_u128()), None, "{lines:?} {led:?}");
            }
        }
    }
}
