//! Runs with `leader_regions` and `members_in`, in which regions and the lines between them fail again and again.

use crate::faults::Fault;
use crate::regions::places;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::world::{World, machine_of, member_id, member_record, node_id};
use pgstead_core::{Facts, PlacementRequest, place};
use pgstead_types::record::ClusterChange;
use pgstead_types::spec::{ClusterSpec, Durability, MembersIn, members_of, parse_members_in};
use pgstead_types::survival::Survive;
use std::time::Duration;

const REGIONS: [&str; 3] = ["r1", "r2", "r3"];
/// The time limit for several moves, each with its copy and its wait before the old member leaves.
const SETTLE: Duration = Duration::from_secs(300);

/// Describes how the members' regions differ from the spec. `None` if they match.
pub fn unsettled(world: &World, leader: usize) -> Option<String> {
    let cluster = world.cluster().filter(|cluster| cluster.spec.names_home())?;
    let (spec, present) = (&cluster.spec, world.members_by_region());
    if !spec.members_in.is_empty() && present != spec.members_in {
        return Some(format!("the members are in {present:?}"));
    }
    let may_lead = cluster.full_members().filter(|member| !cluster.never_leads(member.id));
    let possible = Vec::from_iter(may_lead.map(|member| &world.record.nodes[&member.node].region));
    let home = spec.leader_regions.iter().find(|region| possible.contains(region))?;
    (!cluster.planned.home.suspended && home != world.region_of(leader)).then(|| format!("the leader is not in {home}"))
}

/// Creates seven nodes in three regions. Any of them may get a member later.
pub fn world(seed: u64, spec: ClusterSpec) -> World {
    let mut world = World::spread_over(seed, spec, &places());
    world.members = world.machines.len();
    world
}

impl World {
    pub fn region_of(&self, n: usize) -> &str {
        &self.record.nodes[&node_id(n)].region
    }

    fn machines_in(&self, region: &str) -> Vec<usize> {
        (0..self.machines.len()).filter(|n| self.region_of(*n) == region).collect()
    }

    fn members_by_region(&self) -> MembersIn {
        let mut counts = MembersIn::new();
        for n in self.member_machines() {
            *counts.entry(self.region_of(n).to_string()).or_default() += 1;
        }
        counts
    }

    /// Requests new counts, and places the additional members as the daemon does.
    fn ask_members_in(&mut self, members_in: MembersIn) -> Result<(), String> {
        let cluster = self.cluster().ok_or("there is no cluster")?;
        let members = members_of(&members_in).ok_or("expected a count")?;
        let mut spec = Box::new(ClusterSpec { members, members_in, ..cluster.spec.clone() });
        spec.leader_regions.retain(|region| spec.members_in.contains_key(region));
        let count = usize::from(members).saturating_sub(cluster.members.len());
        let facts = Facts::default().with_all(self.record.nodes.keys().copied());
        let placed = place(&self.record, &facts, &spec, PlacementRequest::More { cluster, count }).nodes();
        let (mut nodes, _) = placed.map_err(|error| error.to_string())?;
        nodes.sort();
        let (operation, added) =
            (self.next_operation(), nodes.into_iter().map(machine_of).map(member_record).collect());
        self.ask(ClusterChange::ChangeMembers { operation, spec, added, consumer_password: None })
    }

    /// Requests a change, and gives Raft the time to record it.
    fn ask(&mut self, change: ClusterChange) -> Result<(), String> {
        if !self.request(change) {
            return Err("no node is the controller now".into());
        }
        self.run_for(Duration::from_millis(200))
    }

    /// Drops all packets from one region to another.
    fn cut_line(&mut self, from: &str, to: &str) {
        for one in self.machines_in(from) {
            self.machines_in(to).into_iter().for_each(|other| self.inflict(Fault::Cut(one, other)));
        }
    }

    fn power_off_region(&mut self, region: &str) {
        for node in self.machines_in(region) {
            self.inflict(Fault::KillNode { node, closes_connections: false });
        }
    }
}

/// Runs a scenario's command about regions.
pub fn command(world: &mut World, words: &[&str]) -> Result<(), String> {
    match words {
        ["ask", "for", "members", "in", counts] => world.ask_members_in(parse_members_in(counts)?),
        ["choose", member, "as", "leader"] => {
            let n = (0..world.members).find(|n| World::member_name(*n) == *member).ok_or("there is no such member")?;
            let operation = world.next_operation();
            world.ask(ClusterChange::ChooseLeader { operation, to: member_id(n) })
        }
        ["resume", "the", "return", "home"] => {
            let operation = world.next_operation();
            world.ask(ClusterChange::ResumeHome { operation, with_update: false })
        }
        ["power", "off", "region", region] => {
            world.power_off_region(region);
            Ok(())
        }
        ["power", "off", "region", region, "for", "15s", "every", "90s,", times, "times"] => {
            for _ in 0..times.parse::<u8>().map_err(|_| "expected a number of times")? {
                world.power_off_region(region);
                world.run_for(Duration::from_secs(15))?;
                world.calm();
                world.run_for(Duration::from_secs(75))?;
            }
            Ok(())
        }
        _ => Err("unknown command".into()),
    }
}

pub fn run_home_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x40_3E);
    let mut spec = ClusterSpec { members: 3 + rng.below(3) as u8, ..ClusterSpec::named("app") };
    match rng.below(10) {
        0..5 => spec.survive = Survive::Region,
        5 => spec.durability = Durability::Asynchronous,
        _ => {}
    }
    let first = rng.below(3) as usize;
    spec.leader_regions = (0..=rng.below(2) as usize).map(|next| REGIONS[(first + next) % 3].to_string()).collect();
    let mut world = world(seed, spec);
    world.policy.shrink_after = rng.ms(500, 10_000);
    world.policy.home_after = rng.ms(2000, 6000);
    play(seed, world.members, world, |world| course(world, REGIONS[first]))
}

fn course(world: &mut World, home: &str) -> Result<(), String> {
    for near in [None, Some(0)] {
        world.add_client(near, u64::MAX);
    }
    settle(world, SETTLE)?;
    for from in 0..world.machines.len() {
        for to in (0..world.machines.len()).filter(|to| to % 3 != from % 3) {
            let far = 10 + world.rng.below(60);
            world.far_ms.insert((from, to), far);
        }
    }
    flap(world, home)?;
    settle(world, SETTLE)?;
    if world.rng.chance(70) {
        let counts = draw_counts(world);
        world.count("changes of members_in");
        // The request is lost if the controller has just changed. The run then goes on with the old spec.
        let _ = world.ask_members_in(counts);
        let pause = world.rng.ms(0, 8000);
        world.run_for(pause)?;
    }
    if world.rng.chance(70) {
        flap(world, home)?;
    }
    settle(world, SETTLE)?;
    heal(world)
}

/// At least two members in total, and one in each region if the cluster must survive the loss of a region.
fn draw_counts(world: &mut World) -> MembersIn {
    let least = u64::from(world.cluster().is_some_and(|cluster| !cluster.spec.survive.is_host()));
    loop {
        let counts = REGIONS.map(|region| (region.to_string(), (least + world.rng.below(3 - least)) as u8));
        let counts: MembersIn = counts.into_iter().filter(|(_, count)| *count > 0).collect();
        if members_of(&counts) >= Some(2) {
            return counts;
        }
    }
}

/// Breaks and repairs the home region or one of its lines several times. Some breaks come in the middle of a return.
fn flap(world: &mut World, home: &str) -> Result<(), String> {
    let others: Vec<&str> = REGIONS.into_iter().filter(|region| *region != home).collect();
    let (how, other) = (world.rng.below(5), others[world.rng.below(2) as usize]);
    for _ in 0..2 + world.rng.below(3) {
        world.count(if how < 3 { "home regions lost" } else { "lines cut" });
        match how {
            0 => world.power_off_region(home),
            1 => world.machines_in(home).into_iter().for_each(|node| world.inflict(Fault::Freeze(node))),
            2 | 3 => {
                for far in others.iter().filter(|far| how == 2 || **far == other) {
                    world.cut_line(home, far);
                    world.cut_line(far, home);
                }
            }
            _ if world.rng.chance(50) => world.cut_line(home, other),
            _ => world.cut_line(other, home),
        }
        let down = world.rng.ms(500, 10_000);
        world.run_for(down)?;
        world.calm();
        let (up, interrupts) = (world.rng.ms(500, 15_000), world.rng.chance(40));
        let returns = |world: &World| world.cluster().is_some_and(|cluster| cluster.switchover.is_some());
        if world.run_until(world.now + up, |world| interrupts && returns(world))? {
            world.count("returns interrupted");
            let late = world.rng.ms(0, 1000);
            world.run_for(late)?;
        }
    }
    Ok(())
}
