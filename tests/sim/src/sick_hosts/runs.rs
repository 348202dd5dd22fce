//! The runs of `--sick`. Each has a few rounds with one bad fault, and the cluster settles between them. So one intact copy of every row
//! always remains.

use super::{SICK_DISK_FACTOR, SLOW_REPLAY_PACE};
use crate::faults::Fault;
use crate::invariants::intact_copy_wins;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::world::{Event, World};
use pgstead_types::Epoch;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

/// Raft keeps its quorum while two hosts are down.
const NODES: usize = 5;
const SETTLED: Duration = Duration::from_secs(240);
/// The limit for an outage while a sound standby is there. It includes an election of Raft.
const OUTAGE_MAX: Duration = Duration::from_secs(12);
/// A host that is away for less than this returns while an election still waits for it.
const SHORT_ABSENCE_MS_MAX: u64 = 15_000;
const LONG_ABSENCE: Duration = Duration::from_secs(60);

pub fn run_sick_seed(seed: u64) -> RunResult {
    let members = if Rng::new(seed ^ 0x51C).chance(25) { 2 } else { 3 };
    let world = World::of(seed, ClusterSpec { members, ..ClusterSpec::named("app") }, NODES);
    play(seed, usize::from(members), world, |world| {
        world.add_client(None, u64::MAX);
        for _ in 0..1 + world.rng.below(3) {
            settle(world, SETTLED)?;
            world.run_for(Duration::from_secs(2))?;
            let leader = world.leader().ok_or("the settled cluster has no leader")?;
            let standby = (leader + 1 + world.rng.below(world.members as u64 - 1) as usize) % world.members;
            match world.rng.below(10) {
                0..=4 => forget_wal(world, leader, standby)?,
                5..=7 => hinder_replay(world, leader, standby)?,
                _ => sicken_leader(world, leader)?,
            }
            world.machines.iter_mut().for_each(|machine| machine.replay_pace = Duration::ZERO);
            world.calm();
            if world.checks.absent_copy.is_some() {
                break;
            }
        }
        heal(world)?;
        intact_copy_wins::check_evidence(world)
    })
}

fn power_off(world: &mut World, node: usize, back_after: Duration) {
    let closes_connections = world.rng.chance(50);
    world.inflict(Fault::KillNode { node, closes_connections });
    world.after(back_after, Event::Fault(Fault::StartNode(node)));
}

/// The leader and one standby lose their power, and one of them returns with less WAL. The third member may lack the last rows.
fn forget_wal(world: &mut World, leader: usize, standby: usize) -> Result<(), String> {
    let (victim, intact) = if world.rng.chance(50) { (leader, standby) } else { (standby, leader) };
    let third = (0..world.members).find(|n| ![leader, standby].contains(n));
    world.take_snapshot(victim);
    if let Some(third) = third.filter(|_| world.rng.chance(60)) {
        world.inflict(Fault::CutPostgres(leader, third));
    }
    world.run_for(Duration::from_secs(3))?;
    let (way, stays_away) = (world.rng.below(3), world.rng.chance(30));
    let absence = if stays_away { LONG_ABSENCE } else { world.rng.ms(100, SHORT_ABSENCE_MS_MAX) };
    let victims_absence = world.rng.ms(100, SHORT_ABSENCE_MS_MAX);
    power_off(world, victim, victims_absence);
    power_off(world, intact, absence);
    if let Some(third) = third.filter(|_| world.rng.chance(30)) {
        let absence = world.rng.ms(100, SHORT_ABSENCE_MS_MAX);
        power_off(world, third, absence);
    }
    match way {
        // The marks may lack the last second, so only damage before it is sure to leave a trace.
        0 => {
            let back = if stays_away { 40 } else { 1 } + world.rng.below(20) as usize;
            world.damage_wal(victim, back);
        }
        1 => world.restore_snapshot(victim, false),
        _ => {
            world.restore_snapshot(victim, true);
            world.checks.absent_copy = stays_away.then_some(intact);
        }
    }
    world.cut_postgres.clear();
    world.count("disks that forgot WAL");
    world.run_for(absence.max(victims_absence))
}

/// The leader dies while a standby's replay is blocked or slow. The unreplayed WAL may be damaged too.
fn hinder_replay(world: &mut World, leader: usize, standby: usize) -> Result<(), String> {
    let is_slow = world.rng.chance(30);
    if is_slow {
        world.machines[standby].replay_pace = SLOW_REPLAY_PACE;
    } else {
        world.change_symptoms(standby, |it| it.blocks_replay = true);
    }
    world.say(format!("fault     replay on n{} is {}", standby + 1, if is_slow { "slow" } else { "blocked" }));
    world.run_for(Duration::from_secs(3))?;
    let is_damaged = world.rng.chance(40);
    if is_damaged {
        let back = 1 + world.rng.below(30) as usize;
        world.damage_wal(standby, back);
    }
    // Without a third member, or if the damaged standby alone had the last row, only the old leader can end the outage.
    let end = |n: usize| world.machines[n].data().map(|data| data.flushed);
    let has_equal = (0..world.members).any(|n| ![leader, standby].contains(&n) && end(n) == end(leader));
    let needs_leader = world.members == 2 || (is_damaged && !has_equal);
    power_off(world, leader, LONG_ABSENCE);
    world.count("failovers with hindered replay");
    if needs_leader || is_slow { world.run_for(LONG_ABSENCE) } else { await_writes(world) }
}

fn sicken_leader(world: &mut World, leader: usize) -> Result<(), String> {
    let before = epoch(world);
    let (is_shared, symptom) = (world.rng.chance(40), world.rng.below(3));
    let sick = Vec::from_iter((0..world.members).filter(|n| is_shared || *n == leader));
    world.say(format!("fault     symptom {symptom} on the members {sick:?}"));
    match symptom {
        0 => sick.iter().for_each(|n| world.change_symptoms(*n, |it| it.refuses_logins = true)),
        1 => sick.iter().for_each(|n| world.machines[*n].slow_volume = SICK_DISK_FACTOR),
        _ => world.lock_catalog(true),
    }
    if symptom == 0 && !is_shared {
        await_writes(world)?;
    }
    world.run_for(world.policy.slow_patience + Duration::from_secs(30))?;
    let (has_changed, would_help) = (epoch(world) != before, !is_shared && symptom < 2);
    // A slow disk is left at most once an hour, so a later round may see no change.
    let is_first = !world.counts.contains_key("slow leaders");
    if (has_changed && !would_help) || (would_help && !has_changed && is_first) {
        return Err(format!(
            "a change of leader would help: {would_help}, and it has come: {has_changed}; {:?}",
            world.findings
        ));
    }
    world.count(if symptom == 1 { "slow leaders" } else { "leaders without logins" });
    (0..world.members).for_each(|n| world.change_symptoms(n, |it| *it = Default::default()));
    Ok(())
}

fn epoch(world: &World) -> Option<Epoch> {
    world.cluster().map(|cluster| cluster.epoch)
}

fn await_writes(world: &mut World) -> Result<(), String> {
    let end = world.now + OUTAGE_MAX;
    // An acknowledgement may still be on its way.
    world.run_for(Duration::from_millis(100))?;
    let before = world.acknowledged_count();
    if world.run_until(end, |world| world.acknowledged_count() > before)? {
        return Ok(());
    }
    Err(format!("no writes for {} s beside a sound standby; findings: {:?}", OUTAGE_MAX.as_secs(), world.findings))
}
