//! Elections on a simulated subnet, with kernels that answer probes and let addresses expire.

use super::*;
use proptest::prelude::*;

const STEP_MS: u64 = 10;
/// The kernel's timer may round the lifetime of 3 s up by this much.
const LIFETIME: Duration = Duration::from_millis(3250);

#[derive(Default)]
struct Host {
    election: Election,
    inbox: Vec<(Mac, Word)>,
    /// When the address was added, and when it expires.
    address: Option<(Tick, Tick)>,
    rank: Option<usize>,
    side: u8,
    hangs: bool,
    decided_at: Tick,
    takes: usize,
    announced_at: Tick,
}

struct Subnet {
    hosts: Vec<Host>,
    now: Tick,
}

fn mac(index: usize) -> Mac {
    Mac([2, 0, 0, 0, 0, index as u8])
}

impl Subnet {
    fn new(ranks: &[usize]) -> Self {
        let hosts = ranks.iter().map(|rank| Host { rank: Some(*rank), ..Host::default() }).collect();
        Self { hosts, now: Tick::from_millis(1000) }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now = self.now + Duration::from_millis(STEP_MS);
            // All hosts decide before any frame arrives, so equal ranks collide.
            let said: Vec<_> = (0..self.hosts.len()).map(|index| self.step(index)).collect();
            for (from, words) in said.into_iter().enumerate() {
                words.into_iter().for_each(|word| self.send(from, word));
            }
        }
    }

    fn step(&mut self, index: usize) -> Vec<Word> {
        let (now, host) = (self.now, &mut self.hosts[index]);
        host.address.take_if(|(_, expires)| now >= *expires);
        let is_due = !host.inbox.is_empty() || now >= host.election.wake_at().min(host.decided_at + CLAIM_EVERY);
        if host.hangs || !is_due || now.since(host.decided_at) < PROBE_EVERY {
            return Vec::new();
        }
        host.inbox.drain(..).for_each(|(from, word)| host.election.hear(from, word, now));
        let own = Own { mac: mac(index), held_for: host.address.map(|(added, _)| now.since(added)), rank: host.rank };
        let decision = host.election.decide(&own, now);
        host.takes += usize::from(decision.holds && host.address.is_none());
        host.address = decision.holds.then(|| (host.address.map_or(now, |(added, _)| added), now + LIFETIME));
        host.decided_at = now;
        if decision.words.contains(&Word::Have) {
            host.announced_at = now;
        }
        decision.words
    }

    fn send(&mut self, from: usize, word: Word) {
        for to in (0..self.hosts.len()).filter(|to| *to != from) {
            if self.hosts[to].side != self.hosts[from].side {
                continue;
            }
            self.hosts[to].inbox.push((mac(from), word));
            if word != Word::Have && self.hosts[to].address.is_some() {
                self.hosts[from].inbox.push((mac(to), Word::Have));
            }
        }
    }

    fn holders(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|index| self.hosts[*index].address.is_some()).collect()
    }

    fn takes(&self) -> usize {
        self.hosts.iter().map(|host| host.takes).sum()
    }
}

#[test]
fn the_first_rank_takes_a_free_address_and_a_release_moves_it_at_once() {
    let mut subnet = Subnet::new(&[1, 0, 2]);
    subnet.run(30_000);
    assert_eq!((subnet.holders(), subnet.takes()), (vec![1], 1));
    subnet.hosts[1].rank = None;
    subnet.run(1700);
    assert_eq!(subnet.holders(), [0]);
    subnet.hosts[1].rank = Some(0);
    subnet.run(30_000);
    assert_eq!((subnet.holders(), subnet.takes()), (vec![0], 2), "the address stays where it is");
}

#[test]
fn a_short_silence_moves_nothing() {
    let mut subnet = Subnet::new(&[0, 1]);
    subnet.run(10_000);
    subnet.hosts[0].side = 1;
    subnet.run(1500);
    subnet.hosts[0].side = 0;
    subnet.run(10_000);
    assert_eq!((subnet.holders(), subnet.takes()), (vec![0], 1));
}

#[test]
fn the_address_of_another_machine_is_never_taken() {
    let mut subnet = Subnet::new(&[0, 1]);
    (subnet.hosts[1].hangs, subnet.hosts[1].address) = (true, Some((Tick::default(), Tick::from_millis(60_000))));
    subnet.run(30_000);
    assert_eq!((subnet.takes(), subnet.hosts[0].election.stranger()), (0, Some(mac(1))));
    subnet.run(32_000);
    assert_eq!((subnet.holders(), subnet.hosts[0].election.stranger()), (vec![0], None));
}

#[test]
fn a_new_gateway_process_keeps_the_address_and_its_age() {
    let mut subnet = Subnet::new(&[1, 0]);
    subnet.run(10_000);
    subnet.hosts[1].side = 1;
    subnet.run(10_000);
    (subnet.hosts[1].election, subnet.hosts[1].side) = (Election::default(), 0);
    subnet.run(2000);
    assert_eq!((subnet.holders(), subnet.takes()), (vec![1], 2));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_address_of_a_hung_gateway_moves_within_four_seconds_without_two_holders(hangs_at in 5000..7000u64) {
        let mut subnet = Subnet::new(&[0, 1, 2]);
        subnet.run(hangs_at);
        subnet.hosts[0].hangs = true;
        for _ in 0..4000 / STEP_MS {
            subnet.run(STEP_MS);
            prop_assert!(subnet.holders().len() < 2);
        }
        prop_assert_eq!(subnet.holders(), [1]);
        subnet.hosts[0].hangs = false;
        subnet.run(10_000);
        prop_assert_eq!((subnet.holders(), subnet.takes()), (vec![1], 2));
    }

    #[test]
    fn after_a_partition_the_earlier_holder_stays_and_announces(first in 0..2usize, lasts in 4000..20_000u64) {
        let mut subnet = Subnet::new(&[first, 1 - first, 2]);
        subnet.run(5000);
        subnet.hosts[first].side = 1;
        subnet.run(lasts);
        prop_assert_eq!(subnet.holders(), [0, 1]);
        subnet.hosts[first].side = 0;
        subnet.run(1500);
        prop_assert_eq!(subnet.holders(), [first]);
        subnet.run(10_000);
        prop_assert_eq!(subnet.takes(), 2);
        prop_assert!(subnet.hosts[first].announced_at > subnet.hosts[1 - first].announced_at);
    }

    #[test]
    fn any_faults_end_with_one_lasting_holder(
        ranks in prop::collection::vec(0..3usize, 2..5),
        faults in prop::collection::vec((0..4usize, 0..3u8, any::<bool>(), any::<bool>(), 0..4000u64), 0..12),
    ) {
        let mut subnet = Subnet::new(&ranks);
        for (index, side, hangs, is_fit, lasts) in faults {
            let index = index % ranks.len();
            let host = &mut subnet.hosts[index];
            (host.side, host.hangs, host.rank) = (side, hangs, is_fit.then_some(ranks[index]));
            subnet.run(lasts);
        }
        for (host, rank) in subnet.hosts.iter_mut().zip(&ranks) {
            (host.side, host.hangs, host.rank) = (0, false, Some(*rank));
        }
        subnet.run(8000);
        let settled = (subnet.holders(), subnet.takes());
        prop_assert_eq!(settled.0.len(), 1);
        subnet.run(10_000);
        prop_assert_eq!((subnet.holders(), subnet.takes()), settled);
    }
}
