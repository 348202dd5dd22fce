//! The simulated runner of the controller's chores. Every decision is the real one from `pgstead-core`. `requests` turns it into a command,
//! as the daemon does. A chore has one proposal in flight at most, and its memory ends with the Raft term.

pub(crate) mod requests;

use crate::controller::Proposer;
use crate::invariants::pause_starts_nothing;
use crate::raft::Outcome;
use crate::world::{CLUSTER, World};
use pgstead_core::{
    Autoscaler, BusyNodes, CLIENT_HOLD_MAX, Cutover, DrainAction, DrainStep, Drains, Facts, MinorStep, NoticeMemory,
    NoticeTimes, Observed, Policy, Rebalancer, RegionMemory, RegionStep, RollbackStep, Sighting, decide_minor,
    decide_regions, decide_rollback, decide_stages, expired_pauses, formats, has_stages_left, is_extra_due,
};
use pgstead_types::rebalance::Relief;
use pgstead_types::record::minor_version::MinorChange;
use pgstead_types::record::{
    Chore as Indexed, ClusterChange, ClusterRecord, Command, FORM, MaintenanceStep, Record, Refusal, SourceChange,
};
use pgstead_types::upgrades::{UpgradeChange, UpgradeStage};
use pgstead_types::{ClusterId, Finding, Tick};
use requests::{Requests, change_of};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A failed fork for an upgrade is repeated this often.
const FORK_ATTEMPTS: u32 = 5;
/// Rebalancing waits for half an hour of load. Each of its samples counts as this much time.
const TIME_PER_SAMPLE: Duration = Duration::from_secs(240);
/// Rebalancing leaves a cluster alone for most of a day after each move or switchover. It plans as if that had passed.
const DAY: Duration = Duration::from_secs(24 * 3600);

macro_rules! chores {
    ($($name:ident every $ms:literal,)+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Chore { $($name,)+ }
        impl Chore {
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];
            fn pause(self) -> Duration {
                Duration::from_millis(match self { $(Self::$name => $ms,)+ })
            }
        }
    };
}

chores! {
    Formats every 250,
    Certificates every 1000,
    Drains every 1000,
    Extras every 500,
    Regions every 500,
    Rollbacks every 25,
    MinorUpgrades every 200,
    UpgradeForks every 250,
    Promotions every 25,
    Drills every 1000,
    Autoscaling every 2000,
    Rebalancing every 500,
    Notices every 2000,
    Pauses every 1000,
    Maintenance every 250,
}

impl Chore {
    /// The other kinds of run stay in the format that they ask for, and record no notices.
    fn has_work(self, record: &Record, is_combined: bool) -> bool {
        match self {
            Self::Formats => is_combined && !record.has_format(FORM),
            Self::Certificates => has_stages_left(record),
            Self::Drains => true,
            Self::Extras => record.clusters_lacking_extras().next().is_some(),
            Self::Regions => record.has_chore(Indexed::HomeRegions),
            Self::Rollbacks => record.has_pending_rollbacks(),
            Self::MinorUpgrades => record.has_chore(Indexed::MinorUpgrade),
            Self::UpgradeForks => record.running_upgrades().any(|upgrade| upgrade.stage == UpgradeStage::Forking),
            Self::Promotions => !record.promotions.is_empty(),
            Self::Drills => record.has_chore(Indexed::Restore),
            Self::Autoscaling => record.count_scaling_clusters() > 0,
            // A window alone allows it too, but the nodes measure only after an order has set the key.
            Self::Rebalancing => record.clusters.values().any(|cluster| cluster.spec.rebalance == Some(true)),
            Self::Notices => is_combined && record.has_format(FORM),
            Self::Pauses => record.pause.is_some() || record.has_chore(Indexed::Pause),
            Self::Maintenance => !record.maintenance.is_unused(),
        }
    }
}

/// The chores' memory in one Raft term.
#[derive(Default)]
pub struct Chores {
    /// When each chore runs next. One that awaits its proposal is never due.
    due: [Tick; Chore::ALL.len()],
    drains: Drains,
    drain_step: Option<DrainStep>,
    drain_findings: Vec<Finding>,
    regions: BTreeMap<ClusterId, RegionMemory>,
    region_step: Option<(ClusterId, RegionStep)>,
    region_findings: Vec<Finding>,
    /// Since when each rollback has made clients wait.
    held_since: BTreeMap<ClusterId, Tick>,
    failed_forks: u32,
    autoscaler: Autoscaler,
    busy_nodes: BusyNodes,
    samples: u32,
    notices: NoticeMemory,
}

impl Chores {
    /// The findings about the simulated cluster.
    pub fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.region_findings.iter().chain(&self.drain_findings).filter(|finding| finding.cluster == Some(CLUSTER))
    }
}

impl World {
    /// Runs the chores that are due. It follows a turn, so the agenda's observations are those of this moment.
    pub(crate) fn run_chores(&mut self, n: usize, record: &Record) {
        let (now, policy) = (self.own(n), self.policy);
        let Some(mut chores) = self.controller_mut(n).and_then(|controller| controller.chores.take()) else { return };
        let mut view = None;
        for (place, chore) in Chore::ALL.iter().copied().enumerate() {
            if now < chores.due[place] {
                continue;
            }
            chores.due[place] = now + chore.pause();
            if !chore.has_work(record, self.is_combined) {
                if chore == Chore::Regions {
                    (chores.regions, chores.region_findings) = Default::default();
                }
                continue;
            }
            let Some(observed) = view.get_or_insert_with(|| self.view(n)).as_ref() else { break };
            let requests = Requests { world: self, record, observed };
            if let Some(command) = (Round { requests, record, observed, policy, chores: &mut chores, n }).run(chore) {
                self.checks.note(pause_starts_nothing::check_chore(
                    record,
                    chore,
                    chores.drain_step.as_ref(),
                    &command,
                ));
                chores.due[place] = now + Duration::MAX;
                self.propose_as(n, Proposer::Chore(chore), command);
            }
        }
        if let Some(controller) = self.controller_mut(n) {
            controller.chores = Some(chores);
        }
    }

    pub(crate) fn end_chore(&mut self, n: usize, chore: Chore, outcome: Outcome) {
        let now = self.own(n);
        let is_stale = matches!(outcome, Ok(Err(Refusal::StaleRevision { .. })));
        let ended = match outcome {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(refusal)) => Err(refusal.to_string()),
            Err(failure) => Err(failure.to_string()),
        };
        match &ended {
            Ok(()) => self.count(crate::coverage::of_chore(chore)),
            Err(why) if self.is_combined => self.say(format!("refused   {chore:?}: {why}")),
            Err(_) => {}
        }
        let Some(chores) = self.controller_mut(n).and_then(|controller| controller.chores.as_mut()) else { return };
        chores.due[chore as usize] = now + if chore == Chore::Drains { Duration::ZERO } else { chore.pause() };
        if let Some(step) = chores.drain_step.take_if(|_| chore == Chore::Drains) {
            chores.drains.on_outcome(&step, ended, now);
        } else if let Some((cluster, step)) = chores.region_step.take_if(|_| chore == Chore::Regions) {
            let memory = chores.regions.entry(cluster).or_default();
            match ended {
                Ok(()) => memory.note_begun(step, now),
                Err(_) if is_stale => {}
                Err(why) => memory.note_refused(step, why, now),
            }
        } else if chore == Chore::UpgradeForks {
            chores.failed_forks = if ended.is_ok() { 0 } else { chores.failed_forks + 1 };
        }
    }
}

/// One run of one chore on node `n`.
struct Round<'a> {
    requests: Requests<'a>,
    record: &'a Record,
    observed: &'a Observed,
    policy: Policy,
    chores: &'a mut Chores,
    n: usize,
}

impl Round<'_> {
    fn run(&mut self, chore: Chore) -> Option<Command> {
        let (record, observed, at) = (self.record, self.observed, self.observed.wall);
        match chore {
            Chore::Formats => Command::begin_format(formats::next(record, observed)?, at),
            Chore::Certificates => decide_stages(record, observed).pop().map(|change| Command::Trust { at, change }),
            Chore::Drains => self.drain(),
            Chore::Extras => record.clusters_lacking_extras().find_map(|cluster| {
                let is_due = is_extra_due(record, cluster, observed, &self.policy);
                is_due.then(|| self.requests.add_extra(cluster, None).ok())?
            }),
            Chore::Regions => self.follow_regions(),
            Chore::Rollbacks => record.paired_clusters().find_map(|cluster| self.roll_back(cluster)),
            Chore::MinorUpgrades => {
                record.clusters_with_chore(Indexed::MinorUpgrade).find_map(|cluster| self.upgrade_minor(cluster))
            }
            Chore::UpgradeForks => self.fork_for_upgrade(),
            Chore::Promotions => self.promote(),
            Chore::Drills => self.end_drill(),
            Chore::Autoscaling => {
                let (cluster, revision, step) =
                    self.chores.autoscaler.decide(record, observed, observed.now, at).steps.into_iter().next()?;
                Some(Command::ChangeCluster { at, cluster, revision, change: ClusterChange::Autoscale { step } })
            }
            Chore::Rebalancing => self.rebalance(),
            Chore::Notices => self.notice(),
            Chore::Pauses => expired_pauses(record, observed, &self.policy).pop(),
            Chore::Maintenance => self.maintain(),
        }
    }

    fn maintain(&mut self) -> Option<Command> {
        let (maintenance, seen) = (&self.record.maintenance, &self.observed.nodes);
        let mut shutdowns = maintenance.shutdowns.iter();
        let started = shutdowns.find(|(node, session)| seen.get(node).is_some_and(|it| it.report.session != **session));
        if let Some((node, _)) = started {
            return Some(self.requests.maintenance(*node, MaintenanceStep::Started));
        }
        let lock = maintenance.lock?;
        match lock.returning {
            true if self.requests.hosts().unhealthy(lock.node).is_empty() => {
                Some(self.requests.maintenance(lock.node, MaintenanceStep::End))
            }
            true => None,
            false => self.requests.hand_over_from(lock.node),
        }
    }

    fn drain(&mut self) -> Option<Command> {
        let (record, observed, drains) = (self.record, self.observed, &mut self.chores.drains);
        let mut begun = None;
        for (node, cluster) in drains.list(record, observed, &self.policy) {
            let Some(step) = drains.decide(record, observed, &self.policy, node, cluster) else { continue };
            let cluster = &record.clusters[&cluster];
            let command = match &step.action {
                DrainAction::Move => self.requests.begin_move(cluster, step.member, None),
                DrainAction::HandOver(targets) => self.requests.hand_over(cluster, targets),
                DrainAction::CopyEarly => self.requests.add_extra(cluster, Some(step.member)),
            };
            match command {
                Ok(command) => (self.chores.drain_step, begun) = (Some(step), Some(command)),
                Err(why) => drains.on_outcome(&step, Err(why), observed.now),
            }
            if begun.is_some() {
                break;
            }
        }
        self.chores.drain_findings = drains.findings(record);
        begun
    }

    /// The simulated leaders have no unlogged tables.
    fn follow_regions(&mut self) -> Option<Command> {
        let (record, observed, at) = (self.record, self.observed, self.observed.wall);
        let mut begun = None;
        self.chores.region_findings.clear();
        for cluster in record.clusters_with_chore(Indexed::HomeRegions) {
            let memory = self.chores.regions.entry(cluster.id).or_default();
            let plan = decide_regions(record, cluster, observed, &self.policy, memory);
            self.chores.region_findings.extend(plan.findings);
            let Some(step) = plan.step.filter(|_| begun.is_none()) else { continue };
            let operation = self.requests.world.next_operation();
            let command = match step {
                RegionStep::Move(member) => self.requests.begin_move(cluster, member, None),
                RegionStep::HandOver(to) => {
                    Ok(change_of(cluster, at, ClusterChange::RequestSwitchover { operation, to }))
                }
                RegionStep::ReturnHome(to) => {
                    Ok(change_of(cluster, at, ClusterChange::ReturnHome { at, operation, to }))
                }
            };
            match command {
                Ok(command) => (self.chores.region_step, begun) = (Some((cluster.id, step)), Some(command)),
                Err(why) => memory.note_refused(step, why, observed.now),
            }
        }
        begun
    }

    fn roll_back(&mut self, taker: &ClusterRecord) -> Option<Command> {
        let (at, now) = (self.observed.wall, self.observed.now);
        let of = taker.takes_place.as_ref().and_then(|place| self.record.clusters.get(&place.of));
        let holds_clients = of.and_then(|of| of.aside).is_some_and(|aside| aside.to == taker.id);
        let since = self.chores.held_since.remove(&taker.id).unwrap_or(now);
        self.chores.held_since.extend(holds_clients.then_some((taker.id, since)));
        match decide_rollback(self.record, taker.id, self.observed, &self.policy)? {
            RollbackStep::Wait(_) if now.since(since) < CLIENT_HOLD_MAX => None,
            RollbackStep::Wait(_) => self.requests.abandon_rollback(taker, "it took too long"),
            RollbackStep::Change { cluster, revision, change } => {
                Some(Command::ChangeCluster { at, cluster, revision, change })
            }
            RollbackStep::Take { cluster, revision, of_revision } => {
                Some(Command::TakePlace { at, cluster, revision, of_revision })
            }
        }
    }

    fn upgrade_minor(&mut self, cluster: &ClusterRecord) -> Option<Command> {
        let (at, upgrade) = (self.observed.wall, cluster.planned.minor.running());
        let (of, minor) = match decide_minor(self.record, cluster, self.observed, &self.policy)? {
            MinorStep::DeleteFork => return Some(self.requests.delete(cluster)),
            MinorStep::Change(of, minor) => (self.record.clusters.get(&of)?, minor),
            MinorStep::Check(_) => {
                (cluster, MinorChange::Rehearsed { operation: upgrade?.operation, warnings: Vec::new() })
            }
            MinorStep::Fork(member) => match self.requests.fork_for_minor(cluster, upgrade?, member) {
                Ok(command) => return Some(command),
                Err(why) => (cluster, MinorChange::End { operation: upgrade?.operation, failure: Some(why) }),
            },
        };
        Some(change_of(of, at, ClusterChange::MinorVersion { minor }))
    }

    fn fork_for_upgrade(&mut self) -> Option<Command> {
        let upgrade = self.record.running_upgrades().find(|upgrade| upgrade.stage == UpgradeStage::Forking)?;
        if self.chores.failed_forks >= FORK_ATTEMPTS {
            let change =
                UpgradeChange::Abandon { why: "the cluster could not be forked".into(), obstacles: Vec::new() };
            return Some(Command::Upgrade { at: self.observed.wall, operation: upgrade.operation, change });
        }
        let command = self.requests.fork_for_upgrade(upgrade);
        if command.is_err() {
            let pause = Duration::from_secs(1 << self.chores.failed_forks.min(3));
            self.chores.due[Chore::UpgradeForks as usize] = self.observed.now + pause;
            self.chores.failed_forks += 1;
        }
        command.ok()
    }

    fn promote(&mut self) -> Option<Command> {
        let (&id, promotion) = self.record.promotions.first_key_value()?;
        let end = |failure| SourceChange::EndPromotion { operation: promotion.operation, failure };
        let active = self.record.clusters.get(&id).filter(|cluster| cluster.check_active().is_ok());
        let change = match active.map(|cluster| Cutover { cluster, observed: self.observed, policy: &self.policy }) {
            None => end(Some("the cluster was deleted".to_string())),
            Some(now) if now.cluster.following.is_none() => {
                (now.cluster.seal.is_some() || now.is_open()).then(|| end(None))?
            }
            Some(now) => now.decide(promotion, now.checkpoint(), &self.requests.world.outside.as_ref()?.seen()).ok()?,
        };
        Some(Command::Source { at: self.observed.wall, cluster: id, change })
    }

    fn end_drill(&mut self) -> Option<Command> {
        let mut ended = self.observed.nodes.values().flat_map(|seen| &seen.report.backups.ended);
        let restores = |id: &ClusterId| self.record.clusters.get(id).is_some_and(|held| held.restoring().is_some());
        let (&cluster, end) = ended.find(|(id, _)| restores(id))?;
        let deletion = self.requests.world.next_operation();
        Some(Command::EndRestore { at: self.observed.wall, cluster, deletion, end: end.clone() })
    }

    fn rebalance(&mut self) -> Option<Command> {
        let (record, policy, at) = (self.record, &self.policy, self.observed.wall);
        self.chores.samples += 1;
        let mut later =
            Observed { now: Tick::default() + TIME_PER_SAMPLE * self.chores.samples, ..self.observed.clone() };
        for usage in later.nodes.values_mut().map(|seen| &mut seen.report.usage) {
            usage.take_if(|usage| !usage.is_fresh(self.observed.now));
            usage.iter_mut().for_each(|usage| Arc::make_mut(usage).at = later.now);
        }
        if !(Rebalancer { record, observed: &later, policy }).sample(&mut self.chores.busy_nodes) {
            return None;
        }
        let observed = &Observed { wall: at.plus(DAY), ..self.observed.clone() };
        let plan = Rebalancer { record, observed, policy }.plan(Some(&self.chores.busy_nodes), &BTreeMap::new());
        let step = plan.steps.first()?;
        let cluster = record.clusters.get(&step.cluster)?;
        match step.action {
            Relief::Move(member) => self.requests.begin_move(cluster, member, Some(step.to.node)).ok(),
            Relief::SwitchOver(to) => self.requests.hand_over(cluster, &[to]).ok(),
        }
    }

    fn notice(&mut self) -> Option<Command> {
        let (record, observed) = (self.record, self.observed);
        let agenda = &self.requests.world.controller_on(self.n)?.agenda;
        let findings = Vec::from_iter(agenda.findings().values().flatten().cloned());
        let facts = Facts::seen(observed, &self.policy, observed.now);
        let reachable = record.nodes.keys().copied().filter(|node| facts.is_reachable(*node)).collect();
        let seen = Sighting { record, observed, findings: &findings, reachable: &reachable };
        let notices = self.chores.notices.decide(&seen, &NoticeTimes::default());
        (!notices.is_empty()).then_some(Command::Notices { at: observed.wall, notices })
    }
}
