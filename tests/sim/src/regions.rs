//! Runs in which a whole zone or region fails. Clients must be able to write again without it, whatever came before: other faults,
//! changes of `survive`, or members that joined, moved or left.

use crate::faults::Fault;
use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::world::{World, node_id};
use pgstead_types::record::ClusterChange;
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::survival::{Place, Survive};
use std::time::Duration;

/// All seven nodes are Raft voters, and no region has a majority of them.
const NODES: usize = 7;
/// The time limit until writes resume. It covers detection, an election, and the wait before an isolated leader is replaced.
const WRITES_AGAIN: Duration = Duration::from_secs(40);
const SETTLE: Duration = Duration::from_secs(180);

/// Spreads the nodes over three regions in turn. `n1` and `n4` share a zone, and every other node has its own.
pub fn places() -> Vec<Place> {
    let place =
        |n| Place { region: format!("r{}", n % 3 + 1), zone: format!("z{}", if n == 3 { 1 } else { n / 3 + 1 }) };
    (0..NODES).map(place).collect()
}

impl World {
    /// The machines in the zone or region of machine `n`, including `n`.
    pub fn lost_with(&self, n: usize, survive: Survive) -> Vec<usize> {
        let area = |n| {
            let node = &self.record.nodes[&node_id(n)];
            (&node.region, (survive < Survive::Region).then_some(&node.zone), survive.is_host().then_some(n))
        };
        (0..self.machines.len()).filter(|other| area(*other) == area(n)).collect()
    }

    pub fn ask_to_survive(&mut self, survive: Survive) {
        self.ask_spec(|spec| spec.survive = survive);
    }

    fn ask_spec(&mut self, change: impl FnOnce(&mut ClusterSpec)) {
        let Some(mut spec) = self.cluster().map(|cluster| Box::new(cluster.spec.clone())) else { return };
        change(&mut spec);
        let operation = self.next_operation();
        self.request(ClusterChange::UpdateSpec { operation, spec, consumer_password: None });
    }
}

pub fn run_region_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x4E61);
    let survive = if rng.chance(70) { Survive::Region } else { Survive::Zone };
    let spec = ClusterSpec { members: 4 + rng.below(3) as u8, survive, ..ClusterSpec::named("app") };
    let mut world = World::spread_over(seed, spec, &places());
    world.policy.shrink_after = rng.ms(500, 30_000);
    play(seed, world.members, world, |world| course(world, survive))
}

fn course(world: &mut World, survive: Survive) -> Result<(), String> {
    for home in [None, Some(0)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, SETTLE)?;
    // Links between areas are slower. A standby near the leader gets each commit first, and would acknowledge it if it counted.
    for from in 0..NODES {
        let near = world.lost_with(from, survive);
        for to in (0..NODES).filter(|to| !near.contains(to)) {
            let far = 10 + world.rng.below(60);
            world.far_ms.insert((from, to), far);
        }
    }
    for _ in 0..2 {
        stir(world, survive)?;
        calm_down(world, survive)?;
        lose_area(world, survive)?;
        world.calm();
    }
    heal(world)
}

fn stir(world: &mut World, survive: Survive) -> Result<(), String> {
    match world.rng.below(5) {
        0 => return Ok(()),
        1 => {
            let members = 3 + world.rng.below(4) as usize;
            // The record may refuse the new number of members. The simulation then goes on with the cluster unchanged.
            let _ = world.ask_members(members, Some(1));
        }
        // Member 2 moves only if the first free node is in its own region, where the real placement would put it.
        2 if world.member_machines() == [0, 1, 2, 3] => _ = world.move_member(1),
        _ => {
            let settled = unsettled(world).is_none();
            world.draw_faults(settled);
        }
    }
    if world.cluster().is_some_and(|cluster| cluster.members_surplus() == 0) && world.rng.chance(50) {
        world.run_for(Duration::from_secs(1))?;
        // The simulation lowers `survive` to `host` only if no member is surplus. Otherwise the controller could remove the last member of
        // a region.
        if world.cluster().is_some_and(|cluster| cluster.members_surplus() == 0) {
            world.count("changes of what is survived");
            world.ask_to_survive(Survive::Host);
            let pause = world.rng.ms(1, 2000);
            world.run_for(pause)?;
            world.ask_to_survive(survive);
        }
    }
    world.run_for(Duration::from_secs(8))
}

/// Ends the faults, and undoes their changes of the spec.
fn calm_down(world: &mut World, survive: Survive) -> Result<(), String> {
    heal(world)?;
    let needed = if world.member_machines() == [0, 1, 2, 3, 4, 5] { 1 + world.rng.below(2) as u8 } else { 1 };
    world.ask_spec(|spec| {
        (spec.survive, spec.sync_replicas, spec.durability) = (survive, Some(needed), Durability::Strict)
    });
    for client in 0..world.clients.len() {
        world.resume_client(client);
    }
    world.run_for(Duration::from_secs(2))?;
    settle(world, SETTLE)
}

fn lose_area(world: &mut World, survive: Survive) -> Result<(), String> {
    let any = world.rng.below(NODES as u64) as usize;
    let hit = if world.rng.chance(75) { world.leader().unwrap_or(any) } else { any };
    let (area, how) = (world.lost_with(hit, survive), world.rng.below(5));
    world.count(format!("{survive}s lost"));
    for &node in &area {
        let outside = (0..NODES).filter(|other| !area.contains(other));
        let faults: Vec<Fault> = match how {
            0 | 1 => vec![Fault::KillNode { node, closes_connections: how == 0 }],
            2 => vec![Fault::Freeze(node)],
            3 => outside.flat_map(|other| [Fault::Cut(node, other), Fault::Cut(other, node)]).collect(),
            _ => outside.map(|other| Fault::CutPostgres(node, other)).collect(),
        };
        faults.into_iter().for_each(|fault| world.inflict(fault));
    }
    let before = world.acknowledged_rows().count();
    match world.run_until(world.now + WRITES_AGAIN, |world| world.acknowledged_rows().count() > before + 10)? {
        true => Ok(()),
        false => Err(format!("nothing is acknowledged without the {survive} of n{}: {:?}", hit + 1, world.findings)),
    }
}
