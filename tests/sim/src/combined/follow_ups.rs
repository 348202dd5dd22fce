//! The operator's second steps in the runs of `--combined`. They end the states that no controller ends: a deletion, a demotion, a swap, a
//! rotation. None of them cancels work that should end by itself.

use super::orders::FAR_AHEAD;
use crate::chores::requests::{Requests, change_of};
use crate::following::Outside;
use crate::invariants::seal_is_final::sealed_wal;
use crate::rollback::successor;
use crate::wal::WalContent;
use crate::world::{CLUSTER, World, machine_of};
use pgstead_core::{SourceSeen, could_serve_again, obstacle_to_restart};
use pgstead_types::FindingCode;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Command, FollowerChange, HandoverStep, MaintenanceStep, MemberAction, NodeService,
    PauseChange, Promotion, SourceChange, StandbyStep,
};
use pgstead_types::trust::authority::{RotationPhase, RotationStep};
use pgstead_types::trust::change::TrustChange;
use pgstead_types::upgrades::UpgradeKind;

pub(super) struct Operator {
    /// Whether a demoted cluster takes its demotion back. Otherwise it follows its successor, and is promoted. It follows only once.
    takes_back: bool,
}

impl Operator {
    pub fn new(takes_back: bool) -> Self {
        Self { takes_back }
    }

    /// Sometimes takes one second step, and always while the run `is_ending`. Returns whether it has asked for something.
    pub fn look(&mut self, world: &mut World, is_ending: bool) -> Result<bool, String> {
        let acts = is_ending || world.rng.chance(20);
        if world.clients.iter().any(|client| client.to_write > 0) {
            crate::sleep::ask_wake(world);
        } else if is_ending || world.rng.chance(6) {
            (0..world.clients.len()).for_each(|client| world.resume_client(client));
        }
        self.run_successor(world, acts)?;
        if let Some(to) = world.manual_switchover_target().filter(|_| is_ending) {
            world.switch_over(to);
            return Ok(true);
        }
        let takes_back = self.takes_back;
        let ask = |requests: &mut Requests<'_>, cluster: &ClusterRecord| {
            let mut all = requests.second_steps(cluster, takes_back);
            all.extend(requests.let_hosts_go(is_ending));
            if is_ending || requests.world.rng.chance(20) {
                all.extend(requests.end_holds(cluster));
            }
            if is_ending {
                all.extend(requests.last_steps(cluster));
            }
            let place = requests.world.rng.below(all.len() as u64) as usize;
            all.into_iter().nth(place).ok_or_else(String::new)
        };
        Ok(acts && world.ask_controller(ask).is_ok())
    }

    /// The successor of a demoted cluster begins with the sealed WAL, writes for a while, and stops.
    fn run_successor(&mut self, world: &mut World, may_stop: bool) -> Result<(), String> {
        let record = world.record.clone();
        let Some(cluster) = record.clusters.get(&CLUSTER) else { return Ok(()) };
        if is_demoted(cluster) && !self.takes_back && world.outside.is_none() {
            world.outside = Some(Outside::after(sealed_wal(world)?, cluster));
        }
        if let Some(outside) = world.outside.as_mut().filter(|_| cluster.following.is_some()) {
            self.takes_back = true;
            if matches!(outside.seen(), SourceSeen::Writable { .. }) {
                let stops = may_stop && world.rng.chance(50);
                outside.write(if stops { WalContent::ShutdownCheckpoint } else { WalContent::Checkpoint });
            }
            world.feed_heads();
        }
        Ok(())
    }
}

fn is_demoted(cluster: &ClusterRecord) -> bool {
    cluster.demoted_to().is_some() && cluster.sealed_at().is_some()
}

impl Requests<'_> {
    fn second_steps(&mut self, cluster: &ClusterRecord, takes_back: bool) -> Vec<Command> {
        let (record, at, operation) = (self.record, self.observed.wall, self.world.next_operation());
        let change = |change| change_of(cluster, at, change);
        let mut all = Vec::new();
        if cluster.deleted().is_some() && !cluster.is_kept_by_upgrade() {
            all.push(change(ClusterChange::Undelete { operation }));
        }
        if is_demoted(cluster) && (takes_back || self.world.outside.is_some()) {
            all.push(change(match takes_back {
                true => ClusterChange::Handover { step: HandoverStep::TakeBack { operation } },
                false => ClusterChange::Standby { step: StandbyStep::Follow { source: Outside::source() } },
            }));
        }
        if cluster.following.is_some() && !record.promotions.contains_key(&cluster.id) {
            let (source_reached, expires) = (Default::default(), at.plus(FAR_AHEAD));
            let preferred = cluster.members.keys().next_back().copied().filter(|_| takes_back);
            let promotion = Promotion { operation, source_reached, accepts_data_loss: false, expires, preferred };
            let change = SourceChange::RequestPromotion { promotion, limits: Default::default() };
            all.push(Command::Source { at, cluster: cluster.id, change });
        }
        match successor(record).filter(|_| cluster.takes_place.is_none()) {
            Some(upgraded) if cluster.is_kept_by_upgrade() => {
                let undoes = could_serve_again(cluster, self.observed, &self.world.policy) && self.world.rng.chance(50);
                all.extend(
                    undoes.then(|| self.upgrade(upgraded, UpgradeKind::Undo, cluster.postgres_major, FAR_AHEAD)),
                );
            }
            Some(taker) => {
                let kept_as = self.free_name(taker, "undone");
                all.extend(kept_as.map(|kept_as| change(ClusterChange::TakeBackPlace { operation, kept_as })));
            }
            None => {}
        }
        if let Some(name) = cluster.followers.all.keys().next().cloned() {
            all.push(Command::Follower { at, cluster: cluster.id, change: FollowerChange::Remove { name } });
        }
        if let Some(rotation) = cluster.secrets.authorities().rotation() {
            let step =
                if rotation.phase == RotationPhase::Announced { RotationStep::Switch } else { RotationStep::Retire };
            let change = TrustChange::StepCa { cluster: Some(cluster.id), step, serial: rotation.serial };
            all.push(Command::Trust { at, change });
        }
        all
    }

    /// A host in maintenance reboots when it may. One that shuts down goes whether or not its leader has handed over.
    fn let_hosts_go(&mut self, is_ending: bool) -> Vec<Command> {
        let (maintenance, mut all) = (&self.record.maintenance, Vec::new());
        for (node, session) in &maintenance.shutdowns {
            if self.world.session(machine_of(*node)) == Some(*session) {
                all.extend(self.hand_over_from(*node));
                if self.world.rng.chance(30) {
                    self.world.reboot(*node);
                }
            }
        }
        if let Some(lock) = maintenance.lock.filter(|lock| !lock.returning) {
            let is_up = self.world.machines[machine_of(lock.node)].powered;
            if is_ending || (is_up && self.world.rng.chance(15)) {
                all.push(self.maintenance(lock.node, MaintenanceStep::Return));
            } else if is_up && self.hosts().waits(lock.node).is_empty() {
                self.world.reboot(lock.node);
            }
        }
        all
    }

    /// Ends what keeps a cluster from healing. A pause with an end must expire by itself, and a rule stays unless a finding names it.
    fn end_holds(&mut self, cluster: &ClusterRecord) -> Vec<Command> {
        let (at, mut all) = (self.observed.wall, Vec::new());
        for (cluster, pause) in [(None, &self.record.pause), (Some(cluster.id), &cluster.planned.pause)] {
            let is_endless = pause.as_ref().is_some_and(|pause| pause.until.is_none());
            all.extend(is_endless.then_some(Command::Pause { at, cluster, change: PauseChange::Resume }));
        }
        for member in &cluster.planned.by_hand.stopped {
            all.extend(self.by_hand(cluster, *member, MemberAction::Start));
        }
        if self.world.findings.0.iter().any(|finding| finding.code == FindingCode::NoPossibleLeader) {
            let lifted = Vec::from_iter(cluster.spec.hosts.keys().map(|host| format!("{host}=none")));
            all.extend(self.set_host_rules(cluster, &Vec::from_iter(lifted.iter().map(String::as_str))));
        }
        all
    }

    fn last_steps(&mut self, cluster: &ClusterRecord) -> Vec<Command> {
        let (record, at, operation) = (self.record, self.observed.wall, self.world.next_operation());
        let mut all = Vec::new();
        for other in record.clusters.values().filter(|other| other.id != CLUSTER && !other.lifecycle.is_deleting()) {
            let has_place = cluster.aside.is_some_and(|aside| aside.to == other.id) || other.takes_place.is_some();
            let is_used = other.is_drill() || other.planned.minor.rehearses.is_some();
            if !has_place && !is_used && record.running_upgrade_of(other.id).is_none() {
                all.push(self.delete(other));
            }
        }
        // A drain must end by itself if the member has somewhere to go.
        let has_room = record.nodes.values().any(|node| node.service.is_open() && cluster.member_on(node.id).is_none());
        for node in record
            .nodes
            .values()
            .filter(|node| !node.service.is_open() && record.maintenance.lock_of(node.id).is_none())
        {
            if node.service == NodeService::Cordoned || !has_room || cluster.member_on(node.id).is_none() {
                all.push(Command::SetNodeService { at, node: node.id, service: NodeService::Open });
            }
        }
        if let Some(far) =
            cluster.planned.scheduled.as_ref().filter(|scheduled| scheduled.not_before > at.plus(FAR_AHEAD / 2))
        {
            all.push(change_of(cluster, at, ClusterChange::CancelSwitchover { operation: far.operation }));
        }
        let spec = &cluster.spec;
        let has_no_host = usize::from(spec.members + spec.warm) > record.nodes.len();
        if !spec.sleep_after.is_off() || !spec.autoscale.is_off() || spec.rebalance.is_some() || has_no_host {
            all.push(self.update(cluster, |spec| {
                (spec.sleep_after, spec.autoscale, spec.rebalance) = Default::default();
                (spec.cpu, spec.warm) = (None, if has_no_host { 0 } else { spec.warm });
            }));
        }
        // A restart skips a leaving member, and delays its departure.
        let is_idle = cluster.restart.is_none()
            && cluster.planned.restart.is_none()
            && cluster.updating.is_none()
            && !cluster.members.keys().any(|member| cluster.is_leaving(*member));
        if cluster.unproven.is_some()
            && is_idle
            && obstacle_to_restart(cluster, self.observed, &self.world.policy).is_none()
        {
            all.push(change_of(cluster, at, ClusterChange::RequestRestart { operation }));
        }
        all
    }
}
