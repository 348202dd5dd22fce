//! Several tables ping each other, over lines that the test cuts.

use super::super::line::PING_EVERY;
use super::super::targets::targets;
use super::super::testing::{Dice, directory, id};
use super::*;
use pgstead_types::network::directory::IssuedDirectory;

struct Hosts {
    tables: Vec<Table>,
    /// Pairs of host numbers.
    cut: Vec<(usize, usize)>,
    now: Tick,
}

impl Hosts {
    fn new(regions: &str) -> Self {
        let now = Tick::from_millis(100_000);
        let table = |number| {
            let mut table = Table { serves: Some(true), pings_since: Some(now), ..Table::new(id(number)) };
            let own = IssuedDirectory { by: id(number), directory: directory(regions), ..IssuedDirectory::default() };
            let pinged = targets(&own.directory, id(number), &BTreeSet::new());
            table.lines = pinged.iter().map(|to| (to.node, Line::new(now))).collect();
            table.directories.set_own(own, id(number));
            table.raft.voters = [1, 2, 3].map(id).into();
            table
        };
        let mut hosts = Self { tables: (1..=regions.len() as u128).map(table).collect(), cut: Vec::new(), now };
        hosts.run(4);
        hosts
    }

    /// Runs rounds of pings, and returns how many notes the last round carried. The round trip is 10 ms times the sum of the numbers.
    fn run(&mut self, rounds: usize) -> usize {
        let (count, mut notes) = (self.tables.len(), 0);
        for _ in 0..rounds {
            (self.now, notes) = (self.now + PING_EVERY, 0);
            let now = self.now;
            for (from, to) in (1..=count).flat_map(|from| (1..=count).map(move |to| (from, to))) {
                let (caller, called) = (id(from as u128), id(to as u128));
                let Some(line) = self.tables[from - 1].lines.get_mut(&called) else { continue };
                if self.cut.contains(&(from, to)) || self.cut.contains(&(to, from)) {
                    while line.probe_due() <= now {
                        line.on_probe_sent(line.probe_due());
                    }
                    continue;
                }
                line.on_answer(Duration::from_millis(10 * (from + to) as u64), now);
                let ping = self.tables[from - 1].ping_for(called, now);
                notes += usize::from(ping.note.is_some());
                self.tables[to - 1].on_ping(caller, ping, now);
                let answer = self.tables[to - 1].ping_for(caller, now);
                self.tables[from - 1].on_ping(called, answer, now);
            }
        }
        notes
    }

    fn lines(&self, number: usize) -> Lines {
        self.tables[number - 1].for_gateway(self.now)
    }
}

#[test]
fn at_rest_pings_carry_no_notes_and_the_routes_stay_the_same() {
    let mut hosts = Hosts::new("abcD");
    let before = hosts.lines(1);
    assert_eq!((hosts.run(10), &hosts.lines(1)), (0, &before));
    assert_eq!(before.between_regions("c", "b"), Some(Duration::from_millis(50)));
    assert_eq!(before.between_regions("b", "d"), Some(Duration::from_millis(60)), "only the edge has measured it");
    assert!(before.unhealthy_gateways.is_empty() && !before.peers.contains_key(&id(4)));
}

#[test]
fn a_broken_line_leaves_a_way_round_and_no_gateway_unhealthy() {
    let mut hosts = Hosts::new("abc");
    hosts.tables[1].raft.controller = Some(id(1));
    hosts.cut = vec![(1, 3)];
    hosts.run(8);
    let lines = hosts.lines(3);
    assert!(lines.is_down(id(1)) && !lines.misses_most_voters && lines.unhealthy_gateways.is_empty());
    assert_eq!(lines.peers[&id(2)].reaches_us.get(&id(1)), Some(&30_000));
    assert_eq!(hosts.tables[2].way_to_controller(hosts.now), None);
    hosts.tables[2].raft.misses_controller = true;
    assert_eq!(hosts.tables[2].way_to_controller(hosts.now), Some((id(2), id(1))));

    hosts.cut.push((2, 3));
    hosts.run(8);
    assert!(hosts.lines(3).misses_most_voters && hosts.tables[2].way_to_controller(hosts.now).is_none());
    assert_eq!(hosts.lines(1).unhealthy_gateways, [id(3)].into());
}

#[test]
fn hosts_that_hear_a_common_node_agree_on_the_unhealthy_gateways() {
    for seed in 0..25 {
        let (mut dice, mut hosts) = (Dice(seed), Hosts::new("abcaDE"));
        // Node 1 keeps all its lines.
        hosts.cut = (0..4).map(|_| (2 + dice.below(5), 2 + dice.below(5))).collect();
        let failed = dice.below(6);
        hosts.tables[failed].serves = Some(false);
        hosts.run(10);
        for number in 1..=6 {
            assert_eq!(hosts.lines(number).unhealthy_gateways, [id(failed as u128 + 1)].into(), "seed {seed}");
        }
    }
}

#[test]
fn a_request_for_lines_wakes_a_peer_for_a_while_and_goes_no_further() {
    let mut hosts = Hosts::new("aaa");
    let pinging = |hosts: &Hosts| hosts.tables.iter().filter(|table| table.should_ping(hosts.now)).count();
    assert_eq!(pinging(&hosts), 0);
    hosts.tables[0].on_operator_asked(hosts.now);
    hosts.run(1);
    assert_eq!(pinging(&hosts), 3);
    hosts.run(20);
    assert_eq!(pinging(&hosts), 0);
}
