//! Forks a cluster whenever its major upgrade needs a copy.

use super::job::{ForkPurpose, Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use pgstead_types::OperationId;
use pgstead_types::record::{Command, Record};
use pgstead_types::upgrades::{Upgrade, UpgradeChange, UpgradeStage};
use std::time::Duration;

/// A failed fork is repeated, with doubling pauses. Together they outlast a failover and the removal of the rehearsal's volume.
const FORK_ATTEMPTS: u32 = 5;
const FORK_PAUSE_FIRST: Duration = Duration::from_secs(1);

pub fn forking(record: &Record) -> impl Iterator<Item = &Upgrade> {
    record.upgrades.values().filter(|upgrade| upgrade.stage == UpgradeStage::Forking && !upgrade.awaits_operator)
}

pub struct UpgradeFork {
    operation: OperationId,
    failures: u32,
    /// The upgrade as it was when the running fork began.
    forked_for: Option<Upgrade>,
}

impl Decider for UpgradeFork {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let upgrade = forking(seen.record).find(|it| it.operation == self.operation)?;
        let mut round = Round::every(FORK_PAUSE_FIRST);
        self.forked_for = Some(upgrade.clone());
        match fork_for(seen.record, upgrade) {
            Ok(job) => round.push(job),
            Err(why) => self.on_failure(seen, &why, &mut round),
        }
        Some(round)
    }

    fn on_outcome(&mut self, seen: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        if let Err(failure) = outcome {
            self.on_failure(seen, &failure.why, round);
        }
    }
}

impl UpgradeFork {
    pub fn of(operation: OperationId) -> Self {
        Self { operation, failures: 0, forked_for: None }
    }

    fn on_failure(&mut self, seen: Seen<'_>, why: &str, round: &mut Round) {
        let Some(upgrade) = self.forked_for.take() else { return };
        self.failures += 1;
        let line = format!("cannot fork for an upgrade cluster={} attempt={} why={why}", upgrade.of, self.failures);
        round.note(Level::Warn, line);
        round.wait = FORK_PAUSE_FIRST * (1 << (self.failures - 1));
        if self.failures < FORK_ATTEMPTS {
            return;
        }
        // If the abandonment fails too, the upgrade still needs its copy, and the attempts begin again.
        self.failures = 0;
        if forking(seen.record).any(|it| *it == upgrade) {
            let why = format!("the cluster could not be forked: {why}");
            let change = UpgradeChange::Abandon { why, obstacles: Vec::new() };
            round.push(Job::Propose(Command::Upgrade { at: seen.observed.wall, operation: self.operation, change }));
        }
    }
}

fn fork_for(record: &Record, upgrade: &Upgrade) -> Result<Job, String> {
    let gone = || format!("no cluster \"{}\" in this deployment", upgrade.of);
    let old = record.clusters.get(&upgrade.of).ok_or_else(gone)?;
    let member = old.leadership.leader().filter(|_| old.is_confirmed()).ok_or("it has no leader")?;
    let (operation, major) = (upgrade.operation, upgrade.asked.to_major);
    let (suffix, purpose) = match upgrade.is_rehearsing() {
        true => ("rehearsal", ForkPurpose::MajorRehearsal { operation }),
        false => ("upgrade", ForkPurpose::MajorUpgrade { operation, major, members: old.spec.members }),
    };
    let name = record.free_name(&old.spec.name, suffix).map_err(|refusal| refusal.to_string())?;
    Ok(Job::Fork { cluster: old.id, member, name, purpose })
}
