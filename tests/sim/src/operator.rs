//! Simulates an operator's commands: forced failovers, recovery of the record, and scheduled or undone switchovers.
//! Also has the disaster runs, in which the operator forces a failover and may give up rows.

use crate::faults::Fault;
use crate::rng::Rng;
use crate::world::{CLUSTER, Event, World, member_id, node_id};
use pgstead_core::{ForcedCheck, check_forced, check_switchover};
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, ScheduledSwitchover};
use pgstead_types::{Finding, MemberId, RecoveryId, WallTime};
use std::time::Duration;

/// A disaster run has three members on five nodes, so that Raft keeps its quorum when two members' nodes are lost.
const NODES: usize = 5;

/// One seed in twenty-five has a forced failover.
pub fn is_forced(seed: u64) -> bool {
    Rng::new(seed ^ 0xF0_4CED).below(25) == 0
}

impl World {
    /// Checks what a forced failover to machine `to` would lose, according to the controller's reports.
    pub fn check_forced(&self, to: usize) -> Result<ForcedCheck, String> {
        let n = self.newest_controller().ok_or("no node is the controller now")?;
        let record = self.raft.record(n);
        let cluster = record.clusters.get(&CLUSTER).ok_or("there is no cluster")?;
        let observed = self.view(n).ok_or("no node is the controller now")?;
        Ok(check_forced(cluster, &observed, &self.policy, member_id(to)))
    }

    /// Forces a failover to machine `to`, unless the check refuses it.
    pub fn force(&mut self, to: usize) -> Result<(), String> {
        let ForcedCheck { loss, epoch, refused, .. } = self.check_forced(to)?;
        if let Some(finding) = refused.first() {
            self.say(format!("refused   {finding}"));
            return Err(finding.to_string());
        }
        let operation = self.next_operation();
        let at = WallTime(self.now.as_millis() as i64);
        let to = member_id(to);
        self.count("fault: failover forced");
        let change = ClusterChange::ForceEpoch { at, epoch, operation, to, by: "a person".into(), loss };
        let n = self.newest_controller().ok_or("no node is the controller now")?;
        let revision = self.raft.record(n).clusters.get(&CLUSTER).map(|cluster| cluster.revision);
        let revision = revision.ok_or("there is no cluster")?;
        self.propose_as_operator(n, Command::ChangeCluster { at, cluster: CLUSTER, revision, change });
        Ok(())
    }

    /// The Raft leader with the highest term. An isolated node may still believe that it leads, but an operator would notice that it cannot
    /// decide.
    pub(crate) fn newest_controller(&self) -> Option<usize> {
        let thawed =
            (0..self.machines.len()).filter(|n| !self.machines[*n].frozen && self.machines[*n].daemon.is_some());
        thawed.filter_map(|n| Some((self.raft.leads(n)?, n))).max().map(|(_, n)| n)
    }

    /// Proposes a command to the Raft leader, if there is one.
    pub fn propose(&mut self, command: Command) {
        if let Some(n) = self.newest_controller() {
            self.propose_as_operator(n, command);
        }
    }

    pub(crate) fn propose_as_operator(&mut self, n: usize, command: Command) {
        self.serial += 1;
        self.raft.propose(n, self.serial, command);
    }

    /// Applies the record's recovery from one survivor, giving up the `lost` nodes. Raft itself keeps running, so the loss of the last
    /// entries is not modelled.
    pub fn recover_record(&mut self, lost: &[usize]) -> Result<(), String> {
        let n = self.newest_controller().ok_or("no node is the controller now")?;
        let at = WallTime(self.now.as_millis() as i64);
        let recovery = RecoveryId::from_u128(u128::from(self.serial) + 1);
        let lost = lost.iter().map(|node| node_id(*node)).collect();
        self.propose_as_operator(
            n,
            Command::RecoverQuorum { at, recovery, node: node_id(n), by: "a person".into(), lost, skips_events: true },
        );
        Ok(())
    }

    /// Schedules a switchover that may begin between `from` and `until` from now.
    pub fn schedule(&mut self, to: Option<usize>, from: Duration, until: Duration) -> Result<(), String> {
        let now = WallTime(self.now.as_millis() as i64);
        let (not_before, not_after) = (now.plus(from), now.plus(until));
        let scheduled =
            ScheduledSwitchover { operation: self.next_operation(), to: to.map(member_id), not_before, not_after };
        match self.request(ClusterChange::ScheduleSwitchover { scheduled }) {
            true => Ok(()),
            false => Err("no node is the controller now".into()),
        }
    }

    pub fn cancel(&mut self) -> Result<(), String> {
        let held = self.cluster().and_then(|cluster| cluster.planned.scheduled.as_ref());
        let operation = held.map(|scheduled| scheduled.operation).ok_or("no switchover is scheduled")?;
        match self.request(ClusterChange::CancelSwitchover { operation }) {
            true => Ok(()),
            false => Err("no node is the controller now".into()),
        }
    }

    /// Switches back to the leader before the last switchover, with the same checks as the API.
    pub fn undo(&mut self) -> Result<(), String> {
        let n = self.controller().ok_or("no node is the controller now")?;
        let cluster = self.cluster().cloned().ok_or("there is no cluster")?;
        let last = cluster.planned.last.filter(|last| cluster.leadership.leader() == Some(last.to));
        let to = last.ok_or("there is no switchover to undo")?.from;
        if let Some(finding) = self.blocks_switchover(n, &cluster, to)?.first() {
            return Err(finding.to_string());
        }
        let operation = self.next_operation();
        self.request(ClusterChange::RequestSwitchover { operation, to });
        Ok(())
    }

    /// The findings of the switchover check for target `to`, as the command would show them.
    fn blocks_switchover(&self, n: usize, cluster: &ClusterRecord, to: MemberId) -> Result<Vec<Finding>, String> {
        let observed = self.view(n).ok_or("no node is the controller now")?;
        Ok(check_switchover(cluster, &observed, &self.policy, Some(to)).findings)
    }

    /// The member to which the operator switches over if a finding asks for that. `None` without such a finding, or if no member could
    /// lead.
    pub fn manual_switchover_target(&self) -> Option<MemberId> {
        let says =
            |finding: &Finding| finding.message.contains("have another member lead with `pgstead cluster switchover");
        self.findings.0.iter().find(|finding| says(finding))?;
        let (n, cluster) = (self.controller()?, self.cluster()?);
        let leader = cluster.leadership.leader()?;
        let can_lead = |to: &MemberId| self.blocks_switchover(n, cluster, *to).is_ok_and(|found| found.is_empty());
        cluster.members.keys().copied().filter(|member| *member != leader).find(can_lead)
    }
    pub fn switch_over(&mut self, to: MemberId) {
        self.say("> a person has another member lead");
        let operation = self.next_operation();
        self.request(ClusterChange::RequestSwitchover { operation, to });
    }
}

/// Creates the world for a disaster run.
pub fn world(seed: u64) -> World {
    World::new(seed, 3, None, NODES)
}

/// The disaster run: the leader and a standby are killed, frozen or cut off. The operator forces the third member to lead, and later
/// all nodes return.
pub fn course(world: &mut World) -> Result<(), String> {
    for home in [None, Some(0), Some(2)] {
        world.add_client(home, u64::MAX);
    }
    world.run_for(Duration::from_secs(1))?;
    crate::run::settle(world, Duration::from_secs(120))?;
    let pause = world.rng.ms(500, 4000);
    world.run_for(pause)?;
    let leader = world.leader().unwrap_or(0);
    let survivor = (leader + 1 + world.rng.below(2) as usize) % 3;
    let other = 3 - leader - survivor;
    // The standby that will survive the disaster is often cut off first, so that the forced failover to it loses commits.
    if world.rng.chance(60) {
        world.inflict(Fault::CutPostgres(leader, survivor));
        let pause = world.rng.ms(200, 3000);
        world.run_for(pause)?;
    }
    match world.rng.below(4) {
        0 => [leader, other]
            .into_iter()
            .for_each(|node| world.inflict(Fault::KillNode { node, closes_connections: true })),
        1 => [leader, other]
            .into_iter()
            .for_each(|node| world.inflict(Fault::KillNode { node, closes_connections: false })),
        2 => [leader, other].into_iter().for_each(|node| world.inflict(Fault::Freeze(node))),
        // The worst case for a forced failover: the leader and a standby are cut off together, and keep serving clients on their side.
        _ => {
            for near in [leader, other] {
                for far in (0..NODES).filter(|far| ![leader, other].contains(far)) {
                    world.inflict(Fault::Cut(near, far));
                    world.inflict(Fault::Cut(far, near));
                }
            }
        }
    }
    if world.rng.chance(30) {
        // Wait until the remaining nodes have elected a controller.
        let pause = world.rng.ms(3000, 9000);
        world.run_for(pause)?;
        let lost = if world.rng.chance(50) { vec![leader, other] } else { vec![other] };
        let _ = world.recover_record(&lost);
    }
    // The operator retries the forced failover, which is refused as long as an ordinary election may succeed.
    for _ in 0..20 {
        let pause = world.rng.ms(1000, 6000);
        world.run_for(pause)?;
        if world.force(survivor).is_ok() {
            break;
        }
    }
    let more = world.rng.below(4);
    match more {
        0 => world.inflict(Fault::KillPostmaster(survivor)),
        1 => {
            if let Some(node) = world.controller() {
                world.inflict(Fault::KillDaemon(node));
                let back = world.rng.ms(500, 3000);
                world.after(back, Event::Fault(Fault::StartDaemon(node)));
            }
        }
        _ => {}
    }
    let pause = world.rng.ms(500, 15_000);
    world.run_for(pause)?;
    // After a recovery that gave up nodes, the cluster needs a forced failover even when all nodes are back.
    if world.cluster().is_some_and(|cluster| cluster.recovering().is_some()) {
        world.calm();
        for _ in 0..20 {
            world.run_for(Duration::from_secs(3))?;
            if world.cluster().is_none_or(|cluster| cluster.recovering().is_none()) {
                break;
            }
            // The forced failover is refused if another member has returned with more WAL. The simulated operator then names that member.
            if [survivor, leader, other].into_iter().any(|member| world.force(member).is_ok()) {
                break;
            }
        }
    }
    Ok(())
}
