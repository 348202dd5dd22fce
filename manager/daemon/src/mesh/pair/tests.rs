//! Two ends of a pair with a direct path and two relays, on simulated lines.

use super::*;

const RELAYS: [u8; 2] = [3, 4];

#[derive(Clone, Copy, Default)]
struct Way {
    loss_percent: u64,
    drops_large: bool,
}

const CUT: Way = Way { loss_percent: 100, drops_large: false };

struct World {
    ends: [Pair; 2],
    /// By the sender and the path.
    ways: BTreeMap<(usize, u8), Way>,
    /// The round of arrival, the receiver, the path, the probe, and whether it has full size.
    flying: Vec<(u64, usize, u8, Probe, bool)>,
    round: u64,
    luck: u64,
    changes: usize,
    may_carry: [bool; 2],
}

impl World {
    fn settled(seed: u64) -> Self {
        let ends = [End::Chooses, End::Follows].map(|end| Pair::new(end, DIRECT, false));
        let (ways, flying) = Default::default();
        let mut world = Self { ends, ways, flying, round: 0, luck: seed, changes: 0, may_carry: [false; 2] };
        world.run(60);
        world
    }

    fn random(&mut self, below: u64) -> u64 {
        self.luck = self.luck.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.luck >> 33) % below
    }

    fn now(&self) -> Tick {
        Tick::from_millis(self.round * 100)
    }

    fn set(&mut self, path: u8, way: Way) {
        self.ways.extend([((0, path), way), ((1, path), way)]);
    }

    /// A round is 100 ms. The direct path takes one round, and relays take two or three.
    fn run(&mut self, rounds: u64) {
        for _ in 0..rounds {
            self.round += 1;
            let (now, round, before) = (self.now(), self.round, self.ends[0].path);
            for (_, to, path, probe, is_large) in self.flying.extract_if(.., |probe| probe.0 <= round) {
                self.ends[to].on_probe(path, probe, is_large, now);
            }
            for from in 0..2 {
                self.ends[from].decide(&RELAYS, self.may_carry[from], now);
                let (probe, is_large) = (Probe { round, ..self.ends[from].probe(now) }, round.is_multiple_of(5));
                for (path, delay) in [(DIRECT, 1), (3, 2), (4, 3)] {
                    let way = self.ways.get(&(from, path)).copied().unwrap_or_default();
                    if self.random(100) >= way.loss_percent && !(is_large && way.drops_large) {
                        self.flying.push((round + delay, 1 - from, path, probe, is_large));
                    }
                }
            }
            self.changes += usize::from(self.ends[0].path != before);
        }
    }

    fn paths(&self) -> [u8; 2] {
        [self.ends[0].path, self.ends[1].path]
    }
}

#[test]
fn a_cut_in_either_direction_moves_both_ends_to_one_relay_and_five_healthy_seconds_bring_them_back() {
    for senders in [&[0][..], &[1], &[0, 1]] {
        let mut world = World::settled(1);
        world.ways.extend(senders.iter().map(|sender| ((*sender, DIRECT), CUT)));
        world.run(11);
        assert_eq!(world.paths(), [3, 3], "{senders:?}");
        world.ways.clear();
        world.run(45);
        assert_eq!(world.paths(), [3, 3]);
        world.run(15);
        assert_eq!((world.paths(), world.changes), ([DIRECT; 2], 2));
    }
}

#[test]
fn a_relay_that_does_not_forward_is_not_chosen() {
    let mut world = World::settled(1);
    world.set(3, CUT);
    world.run(10);
    world.set(DIRECT, CUT);
    world.run(11);
    assert_eq!((world.paths(), world.changes), ([4, 4], 1));
}

#[test]
fn a_silent_daemon_and_five_percent_loss_change_no_path() {
    let mut world = World::settled(1);
    for way in [CUT, Way { loss_percent: 5, ..Way::default() }] {
        [DIRECT, 3, 4].into_iter().for_each(|path| world.set(path, way));
        world.run(6000);
    }
    assert_eq!(world.changes, 0);
}

#[test]
fn a_choice_is_taken_back_if_the_other_daemon_stops_before_it_follows() {
    let mut world = World::settled(1);
    world.set(DIRECT, CUT);
    while world.paths() == [DIRECT; 2] && world.round < 100 {
        world.run(1);
    }
    assert_eq!(world.paths(), [3, DIRECT]);
    RELAYS.into_iter().for_each(|path| world.set(path, CUT));
    world.flying.clear();
    world.run(10);
    assert_eq!(world.paths(), [DIRECT; 2]);
}

#[test]
fn a_flapping_line_attracts_no_traffic() {
    let mut world = World::settled(1);
    for way in [CUT, Way::default()].repeat(20) {
        world.set(DIRECT, way);
        world.run(30);
    }
    assert_eq!(world.changes, 1);
}

#[test]
fn a_path_that_drops_large_packets_is_named_and_left() {
    let mut world = World::settled(1);
    world.ways.insert((0, DIRECT), Way { drops_large: true, ..Way::default() });
    world.run(40);
    assert_eq!(world.ends.each_ref().map(|end| end.health(DIRECT)), [PathHealth::DropsLargePackets; 2]);
    assert_eq!(world.paths(), [3, 3]);
}

#[test]
fn traffic_enters_the_mesh_only_when_proven_and_leaves_only_for_a_way_that_works() {
    let mut world = World::settled(1);
    let check = |world: &mut World, reached| {
        let now = world.now();
        world.ends.iter_mut().for_each(|end| end.on_checked(reached, now));
        world.run(3);
        world.ends.each_ref().map(|end| end.carries_traffic)
    };
    assert_eq!(check(&mut world, Reached::Inside), [false; 2], "neither has changed over");
    world.may_carry[0] = true;
    assert_eq!(check(&mut world, Reached::Nowhere), [false; 2]);
    assert_eq!(check(&mut world, Reached::Inside), [true; 2], "the end with the older record follows");
    assert_eq!(check(&mut world, Reached::Nowhere), [true; 2]);
    assert_eq!(check(&mut world, Reached::OnlyOutside), [false; 2]);
}

#[test]
fn after_any_faults_both_ends_agree_on_a_path_that_works() {
    for seed in 0..200 {
        let mut world = World::settled(seed);
        for _ in 0..10 {
            let key = (world.random(2) as usize, [DIRECT, 3, 4][world.random(3) as usize]);
            let way = Way { loss_percent: 100 * world.random(2), drops_large: world.random(4) == 0 };
            world.ways.insert(key, way);
            let rounds = world.random(30);
            world.run(rounds);
        }
        world.run(120);
        let works = |path: u8| {
            world.ways.iter().all(|((_, of), way)| *of != path || (way.loss_percent == 0 && !way.drops_large))
        };
        if [DIRECT, 3, 4].into_iter().any(works) {
            let [chosen, followed] = world.paths();
            assert!(chosen == followed && works(chosen) && (chosen == DIRECT || !works(DIRECT)), "seed {seed}");
        }
    }
}
