//! The operator's orders in the runs of `--combined`. Each activity of a cluster has an order that leads to it, so a new activity does not
//! compile until the simulation can begin it.

use super::REPOSITORY;
use crate::chores::requests::{Requests, change_of, single};
use crate::faults::Fault;
use crate::rng::Rng;
use crate::world::{Event, World, machine_of};
use pgstead_core::{PlacementRequest, obstacle_to_restart, running_versions};
use pgstead_types::autoscale::{Autoscale, Bounds, Mode, Target};
use pgstead_types::backups::{Objects, Wanted};
use pgstead_types::record::minor_version::{MinorChange, MinorPhase, MinorUpgrade};
use pgstead_types::record::{
    Activity, Cancellable, ClusterChange, ClusterRecord, Command, Deleted, FollowerChange, HandoverStep,
    MaintenanceStep, MemberAction, MemberRecord, NodeService, PauseChange, Recovers, Restored, ScheduledSwitchover,
};
use pgstead_types::resources::Cpus;
use pgstead_types::sleep::{SleepAfter, SleepStep};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::trust::change::TrustChange;
use pgstead_types::upgrades::{UpgradeAsked, UpgradeChange, UpgradeKind};
use pgstead_types::wait::Wait;
use pgstead_types::{BackupId, Bytes, ClusterId, Secret};
use std::time::Duration;

/// A deleted cluster is kept, and a far switchover waits, for longer than any run lasts.
pub(super) const FAR_AHEAD: Duration = Duration::from_secs(24 * 3600);
const HOST_RULES: &[&str] = &[".leads=false", ".leads=false", ".acknowledges=false", ".priority=1", "=none"];

macro_rules! orders {
    ($($name:ident)+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Order { $($name,)+ }
        impl Order {
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];
        }
    };
}

orders! {
    Delete Switchover ScheduleSwitchover Restart PlanRestart Settings Members Warm Move Drain LoseHost MinorUpgrade MajorUpgrade
    RollBack Demote Drill AddFollower RotateCa ChangePassword Sleep Autoscale Rebalance Home Cancel
    Pause HostRule RestartMember StopMember RebuildMember Maintain ShutDown Recover
}

impl Order {
    /// An order that leads to the activity, in the simulated cluster or in one that the order makes.
    fn leading_to(activity: Activity) -> Self {
        match activity {
            Activity::Deletion => Self::Delete,
            Activity::Switchover | Activity::NoLeader => Self::Switchover,
            Activity::ScheduledSwitchover => Self::ScheduleSwitchover,
            Activity::Restart => Self::Restart,
            Activity::PlannedRestart => Self::PlanRestart,
            Activity::UnprovenSettings => Self::Settings,
            Activity::Update | Activity::Surplus | Activity::SyncSetChange => Self::Members,
            Activity::Move | Activity::UnsettledMembers => Self::Move,
            Activity::MinorUpgrade | Activity::MinorRehearsal => Self::MinorUpgrade,
            Activity::Conversion | Activity::Guests | Activity::FirstCopy => Self::MajorUpgrade,
            Activity::Rollback | Activity::Aside => Self::RollBack,
            Activity::Seal | Activity::Following => Self::Demote,
            Activity::Drill | Activity::Creation => Self::Drill,
            Activity::Followers => Self::AddFollower,
            Activity::CaRotation => Self::RotateCa,
            Activity::PasswordChange => Self::ChangePassword,
            Activity::Sleep => Self::Sleep,
            Activity::Pause => Self::Pause,
            Activity::ByHand => Self::RebuildMember,
            Activity::Stopped => Self::StopMember,
            Activity::HostAway => Self::Maintain,
            Activity::TableRecovery => Self::Recover,
        }
    }

    pub(super) fn draw(rng: &mut Rng) -> Self {
        match rng.below(100) {
            // A rule matters only together with what comes after it.
            0..6 => Self::HostRule,
            // Only this order destroys data that the cluster needs again.
            6..11 => Self::RebuildMember,
            11..37 => Self::leading_to(Activity::ALL[rng.below(Activity::ALL.len() as u64) as usize]),
            _ => Self::ALL[rng.below(Self::ALL.len() as u64) as usize],
        }
    }
}

impl World {
    /// Gives an order. The daemon's checks or the record may refuse it, which is no failure.
    pub fn give(&mut self, order: Order) {
        self.say(format!("> {order:?}"));
        let asked = match order {
            Order::Settings => {
                let (max_connections, restart) = (50 * (1 + self.rng.below(4)), self.rng.chance(70));
                self.ask_max_connections(max_connections, restart);
                Ok(())
            }
            Order::Members => {
                let members = 2 + self.rng.below(3) as usize;
                self.ask_members(members, None)
            }
            Order::LoseHost => self.lose_host_for_long(),
            _ => self.ask_controller(|requests, cluster| requests.order(order, cluster)),
        };
        if let Err(why) = asked {
            self.say(format!("refused   {why}"));
        }
    }

    /// The host stays away for about as long as `replace_after`.
    fn lose_host_for_long(&mut self) -> Result<(), String> {
        let machines = self.member_machines();
        let node = *machines.get(self.rng.below(machines.len() as u64) as usize).ok_or("there is no member")?;
        let (closes_connections, away) = (self.rng.chance(50), self.rng.ms(8000, 30_000));
        self.inflict(Fault::KillNode { node, closes_connections });
        self.after(away, Event::Fault(Fault::StartNode(node)));
        Ok(())
    }
}

impl Requests<'_> {
    fn any_member<'c>(&mut self, cluster: &'c ClusterRecord) -> Result<&'c MemberRecord, String> {
        let place = self.world.rng.below(cluster.members.len() as u64) as usize;
        cluster.members.values().nth(place).ok_or_else(|| "there is no member".to_string())
    }

    pub(super) fn update(&mut self, cluster: &ClusterRecord, change: impl FnOnce(&mut ClusterSpec)) -> Command {
        let (operation, mut spec) = (self.world.next_operation(), Box::new(cluster.spec.clone()));
        change(&mut spec);
        change_of(cluster, self.observed.wall, ClusterChange::UpdateSpec { operation, spec, consumer_password: None })
    }

    fn order(&mut self, order: Order, cluster: &ClusterRecord) -> Result<Command, String> {
        let (at, operation, member) = (self.observed.wall, self.world.next_operation(), self.any_member(cluster)?);
        let (is_rare, time) = (self.world.rng.chance(25), self.world.rng.ms(1000, 8000));
        let change = match order {
            Order::Settings | Order::Members | Order::LoseHost => unreachable!("they need no controller's view"),
            Order::Delete => {
                let deleted = Deleted::new(self.world.next_operation(), at, FAR_AHEAD);
                ClusterChange::DeleteForNow { operation, deleted }
            }
            Order::Switchover => return self.hand_over(cluster, &[member.id]),
            Order::ScheduleSwitchover => {
                let not_before = at.plus(if is_rare { FAR_AHEAD } else { time });
                let to = self.world.rng.chance(50).then_some(member.id);
                let scheduled = ScheduledSwitchover { operation, to, not_before, not_after: not_before.plus(time) };
                ClusterChange::ScheduleSwitchover { scheduled }
            }
            Order::Restart => match obstacle_to_restart(cluster, self.observed, &self.world.policy) {
                Some(why) => return Err(why),
                None => ClusterChange::RequestRestart { operation },
            },
            Order::PlanRestart => ClusterChange::PlanRestart { operation },
            Order::Warm => return Ok(self.update(cluster, |spec| spec.warm = u8::from(spec.warm == 0))),
            Order::Move => return self.begin_move(cluster, member.id, None),
            Order::Drain if self.record.nodes.values().any(|node| !node.service.is_open()) => {
                return Err("another node is out of service".into());
            }
            Order::Drain => {
                let service = if is_rare { NodeService::Cordoned } else { NodeService::Draining };
                return Ok(Command::SetNodeService { at, node: member.node, service });
            }
            Order::MinorUpgrade => self.begin_minor(cluster, is_rare)?,
            Order::MajorUpgrade => {
                let kind = if self.world.rng.chance(10) { UpgradeKind::Rehearsal } else { UpgradeKind::Upgrade };
                return Ok(self.upgrade(cluster, kind, 17, time + time));
            }
            Order::RollBack => return self.begin_rollback(cluster),
            Order::Demote => {
                ClusterChange::Handover { step: HandoverStep::Demote { operation, to: "dr".into(), successor: None } }
            }
            Order::Drill => return self.begin_drill(cluster, None),
            Order::Recover => {
                let wanted = Wanted { database: "app".into(), objects: Objects::Database, rename: None };
                let asked = Recovers { operation, into: cluster.id, wanted, dry_run: false };
                return self.begin_drill(cluster, Some(Box::new(asked)));
            }
            Order::AddFollower => {
                let change = FollowerChange::Add { name: "dr".into(), certificate_pem: String::new() };
                return Ok(Command::Follower { at, cluster: cluster.id, change });
            }
            Order::RotateCa => {
                let (cert_pem, key_pem) = (operation.to_string(), Secret::default());
                let change = TrustChange::AnnounceCa { cluster: Some(cluster.id), cert_pem, key_pem, replaces: None };
                return Ok(Command::Trust { at, change });
            }
            Order::ChangePassword => {
                let password = Some(Secret::new(operation.to_string()));
                ClusterChange::ChangePassword { role: cluster.spec.owner.clone(), password, has_it: false }
            }
            Order::Sleep => {
                self.world.clients.iter_mut().for_each(|client| client.to_write = 0);
                match cluster.spec.sleep_after.is_off() {
                    true => return Ok(self.update(cluster, |spec| spec.sleep_after = SleepAfter(Some(FAR_AHEAD)))),
                    false => ClusterChange::Sleep { step: SleepStep::Close },
                }
            }
            Order::Autoscale => {
                self.world.load.sessions = if self.world.load.sessions > 100 { 50 } else { 500 };
                return Ok(self.update(cluster, scale));
            }
            Order::Rebalance => {
                self.world.load.small_host = Some(machine_of(member.node));
                return Ok(self.update(cluster, |spec| spec.rebalance = Some(true)));
            }
            Order::Home => {
                let region = self.record.nodes[&member.node].region.clone();
                return Ok(self.update(cluster, |spec| spec.leader_regions = vec![region]));
            }
            Order::Cancel => return self.cancel(cluster),
            Order::Pause => {
                let change = PauseChange::Begin { until: (!is_rare).then(|| at.plus(time * 3)), reason: None };
                return Ok(Command::Pause { at, cluster: self.world.rng.chance(50).then_some(cluster.id), change });
            }
            Order::HostRule => {
                let rule = HOST_RULES[self.world.rng.below(HOST_RULES.len() as u64) as usize];
                return self.set_host_rules(cluster, &[&format!("{}{rule}", self.record.nodes[&member.node].name)]);
            }
            Order::RestartMember => return self.by_hand(cluster, member.id, MemberAction::Restart),
            Order::StopMember => return self.by_hand(cluster, member.id, MemberAction::Stop),
            Order::RebuildMember => return self.by_hand(cluster, member.id, MemberAction::Rebuild),
            Order::Maintain => return Ok(self.maintenance(member.node, MaintenanceStep::Begin)),
            Order::ShutDown => {
                let session = self.world.session(machine_of(member.node)).ok_or("its daemon does not run")?;
                return Ok(self.maintenance(member.node, MaintenanceStep::ShutDown { session }));
            }
        };
        Ok(change_of(cluster, at, change))
    }

    pub(super) fn upgrade(&mut self, of: &ClusterRecord, kind: UpgradeKind, to_major: u16, pause: Duration) -> Command {
        let max_pause_ms = pause.as_millis() as u64;
        let asked = UpgradeAsked {
            kind,
            to_major,
            max_pause_ms,
            in_window: false,
            reindex: false,
            online: false,
            way_back: false,
        };
        let change = UpgradeChange::Request { of: of.id, asked, image: None };
        Command::Upgrade { at: self.observed.wall, operation: self.world.next_operation(), change }
    }

    /// Installs a newer version on every host, and asks for the upgrade to it.
    fn begin_minor(&mut self, cluster: &ClusterRecord, only_rehearses: bool) -> Result<ClusterChange, String> {
        let checked = cluster.check_active().and_then(|()| self.record.check_not_upgrading(cluster.id));
        checked.map_err(|refusal| refusal.to_string())?;
        let running = running_versions(cluster, self.observed, &self.world.policy);
        if running.len() < cluster.members.len() || cluster.head().is_some() {
            return Err("not every member runs, or the cluster takes no writes".into());
        }
        self.world.installed_minor += u16::from(cluster.planned.minor.running().is_none());
        let (from, pinned) = (running[0].clone(), cluster.pinned_version().map(str::to_string));
        let upgrade = MinorUpgrade {
            operation: self.world.next_operation(),
            fallback: if only_rehearses { pinned } else { Some(from.clone()) },
            from,
            to: format!("{}.{}", cluster.postgres_major, self.world.installed_minor),
            image: None,
            undo: false,
            fork: ClusterId::from_u128(self.world.others.next_id()),
            fork_name: self.free_name(cluster, "rehearsal")?,
            restart: (!only_rehearses).then(|| self.world.next_operation()),
            phase: MinorPhase::Forking,
            warnings: Vec::new(),
        };
        Ok(ClusterChange::MinorVersion { minor: MinorChange::Begin(Box::new(upgrade)) })
    }

    fn begin_drill(&mut self, of: &ClusterRecord, recovers: Option<Box<Recovers>>) -> Result<Command, String> {
        let spec = single(&of.spec, self.free_name(of, "drill")?);
        let restore = PlacementRequest::Restore { of: of.id, major: of.postgres_major, processor: &Default::default() };
        let cluster = self.new_cluster(of, spec, restore)?;
        let restored = Restored {
            repository: REPOSITORY.into(),
            cluster: of.id,
            name: of.spec.name.clone(),
            backup: BackupId::from_u128(1),
            stop: Default::default(),
            moment: Default::default(),
            last_timeline: of.last_timeline,
            size: Bytes(1),
            wal: Bytes(1),
            keeps_passwords: false,
            verifiers: None,
            drill: true,
            sql: None,
            recovers,
            snapshot: None,
        };
        Ok(Command::RestoreCluster { at: self.observed.wall, cluster, restored, takes_place: None })
    }

    /// Cancels one of the running operations.
    pub(super) fn cancel(&mut self, cluster: &ClusterRecord) -> Result<Command, String> {
        let (record, at, why) = (self.record, self.observed.wall, || "it was cancelled".to_string());
        let kinds = [Cancellable::Restart, Cancellable::Switchover, Cancellable::MinorUpgrade];
        let kinds = kinds.into_iter().chain(cluster.planned.by_hand.running.keys().map(|id| Cancellable::Member(*id)));
        let changes = kinds.filter_map(|what| Some(record.cancellation(cluster, what).ok()?.1));
        let moves = cluster.moves().map(|moving| ClusterChange::CancelMove { operation: moving.operation, why: why() });
        let mut all = Vec::from_iter(moves.chain(changes).map(|change| change_of(cluster, at, change)));
        all.extend(record.maintenance.lock.map(|lock| self.maintenance(lock.node, MaintenanceStep::Cancel)));
        for upgrade in record.running_upgrades().filter(|upgrade| upgrade.can_be_abandoned()) {
            let change = UpgradeChange::Abandon { why: why(), obstacles: Vec::new() };
            all.push(Command::Upgrade { at, operation: upgrade.operation, change });
        }
        for other in record.clusters.values().filter(|other| record.running_upgrade_of(other.id).is_none()) {
            all.extend(self.abandon_rollback(other, &why()));
            all.extend(other.planned.minor.rehearses.map(|_| self.delete(other)));
        }
        if let Some(promotion) = record.promotions.get(&cluster.id) {
            let (operation, failure) = (promotion.operation, Some(why()));
            let change = pgstead_types::record::SourceChange::EndPromotion { operation, failure };
            all.push(Command::Source { at, cluster: cluster.id, change });
        }
        let place = self.world.rng.below(all.len() as u64) as usize;
        all.into_iter().nth(place).ok_or_else(|| "nothing can be cancelled".to_string())
    }
}

/// Lets the CPU and one reader follow the load within seconds.
fn scale(spec: &mut ClusterSpec) {
    spec.cpu = Some(Cpus(500));
    spec.autoscale = Autoscale {
        readers: Some(Bounds { min: 0, max: 1 }),
        cpu: Some(Bounds { min: Cpus(500), max: Cpus(2000) }),
        target: Some(Target::Sessions(100)),
        mode: Some(Mode::Act),
        grow_after: Some(Wait(Duration::from_secs(1))),
        shrink_after: Some(Wait(Duration::from_secs(2))),
        ..Autoscale::default()
    };
}
