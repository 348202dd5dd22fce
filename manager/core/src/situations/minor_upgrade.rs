//! Decides the next step of a minor upgrade: the fork, its check, the rolling restart, and the end at the first failure.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::minor_version::{MinorChange, MinorPhase, MinorUpgrade};
use pgstead_types::record::{Chore, ClusterRecord, Lifecycle, MemberRecord, OperationState, Record};
use pgstead_types::report::MemberReport;
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, Step, Trouble};

/// One failed start can have a passing cause, such as a port that is still in use.
const ATTEMPTS_MAX: u32 = 3;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MinorStep {
    Fork(MemberId),
    /// Checks the data on this member of the fork.
    Check(MemberId),
    Change(ClusterId, MinorChange),
    /// The cluster is the fork of a rehearsal that is over.
    DeleteFork,
}

pub fn decide_minor(
    record: &Record,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
) -> Option<MinorStep> {
    if is_left_over(record, cluster) {
        return Some(MinorStep::DeleteFork);
    }
    let upgrade = cluster.planned.minor.running()?;
    let run = Run { record, cluster, upgrade, observed, policy };
    if cluster.lifecycle != Lifecycle::Active || cluster.aside.is_some() {
        return Some(run.fail("the cluster was deleted or replaced".into()));
    }
    match upgrade.phase {
        MinorPhase::Forking => run.member_to_fork().map(MinorStep::Fork),
        MinorPhase::Rehearsing => run.rehearse(),
        MinorPhase::Rehearsed => run.after_rehearsal(),
        MinorPhase::Restarting => run.watch_restart(),
        MinorPhase::Ended => None,
    }
}

/// The version of each member that is running and reachable.
pub fn running_versions(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Vec<String> {
    cluster.members.keys().filter_map(|id| version_of(observed.fresh(cluster, *id, policy)?).cloned()).collect()
}

fn version_of(report: &MemberReport) -> Option<&String> {
    Some(&report.settings.as_ref()?.versions.as_ref()?.running)
}

fn is_left_over(record: &Record, fork: &ClusterRecord) -> bool {
    let Some(operation) = fork.planned.minor.rehearses.filter(|_| !fork.lifecycle.is_deleting()) else { return false };
    let mut running =
        record.clusters_with_chore(Chore::MinorUpgrade).filter_map(|cluster| cluster.planned.minor.running());
    !running.any(|upgrade| upgrade.operation == operation && upgrade.phase != MinorPhase::Restarting)
}

/// Why a member cannot run, once that is beyond doubt.
fn failure_of(report: &MemberReport, counts: impl Fn(Step) -> bool) -> Option<String> {
    let failed = report.working.as_ref().filter(|working| counts(working.step) && working.attempt >= ATTEMPTS_MAX);
    let is_fatal = |trouble: &&Trouble| matches!(trouble, Trouble::CrashLoop { .. } | Trouble::RecoveryStuck { .. });
    // While a step is being repeated, wait for its error, which says more than the count of crashes.
    let trouble =
        report.troubles.iter().find(is_fatal).filter(|_| report.working.is_none() && version_of(report).is_none());
    failed.and_then(|working| working.error.clone()).or(trouble.map(Trouble::to_string))
}

struct Run<'a> {
    record: &'a Record,
    cluster: &'a ClusterRecord,
    upgrade: &'a MinorUpgrade,
    observed: &'a Observed,
    policy: &'a Policy,
}

impl Run<'_> {
    fn end(&self, failure: Option<String>) -> MinorStep {
        MinorStep::Change(self.cluster.id, MinorChange::End { operation: self.upgrade.operation, failure })
    }

    fn fail(&self, why: String) -> MinorStep {
        self.end(Some(why))
    }

    fn report(&self, member: &MemberRecord) -> Option<&MemberReport> {
        self.observed.fresh(self.cluster, member.id, self.policy)
    }

    /// A standby is preferred, so that the copy does not load the leader's host.
    fn member_to_fork(&self) -> Option<MemberId> {
        let running = self.cluster.members.values().filter(|member| self.report(member).and_then(version_of).is_some());
        let is_open =
            |member: &MemberRecord| self.record.nodes.get(&member.node).is_some_and(|node| node.service.is_open());
        let best = running.max_by_key(|member| (is_open(member), self.cluster.leadership.leader() != Some(member.id)));
        best.map(|member| member.id)
    }

    fn fork(&self) -> Option<&ClusterRecord> {
        self.record.clusters.get(&self.upgrade.fork).filter(|fork| fork.lifecycle == Lifecycle::Active)
    }

    fn rehearse(&self) -> Option<MinorStep> {
        let Some(fork) = self.fork() else { return Some(self.fail("the fork of the rehearsal was deleted".into())) };
        let report = self.observed.fresh(fork, *fork.members.keys().next()?, self.policy)?;
        let to = &self.upgrade.to;
        if let Some(why) = failure_of(report, |_| true) {
            return Some(
                self.fail(format!("Postgres {to} failed in the rehearsal, and no member was restarted: {why}")),
            );
        }
        match version_of(report).filter(|_| fork.creating.is_none())? {
            running if running == to => Some(MinorStep::Check(report.member)),
            other => Some(self.fail(format!("the fork runs Postgres {other}, not {to}; run the command again"))),
        }
    }

    fn after_rehearsal(&self) -> Option<MinorStep> {
        let cluster = self.cluster;
        if self.upgrade.restart.is_some() {
            let is_idle = cluster.obstacle_to(pgstead_types::record::Request::Restart).is_none();
            let restart = MinorChange::Restart { operation: self.upgrade.operation };
            return is_idle.then_some(MinorStep::Change(cluster.id, restart));
        }
        Some(match self.fork().filter(|fork| fork.planned.minor.rehearses.is_some()) {
            Some(fork) => MinorStep::Change(fork.id, MinorChange::KeepFork),
            None => self.end(None),
        })
    }

    fn watch_restart(&self) -> Option<MinorStep> {
        let (members, to) = (self.cluster.members.values(), &self.upgrade.to);
        let failed = |member: &MemberRecord| {
            let why = failure_of(self.report(member)?, |step| step == Step::StartStandby)?;
            Some(format!(
                "{} does not start with Postgres {to}, and no further member was restarted: {why}",
                member.name
            ))
        };
        if let Some(why) = members.clone().find_map(failed) {
            return Some(self.fail(why));
        }
        let ended = match self.record.operations.get(&self.upgrade.restart?).map(|restart| &restart.state) {
            Some(OperationState::Running) => return None,
            Some(OperationState::Failed { why, .. }) => return Some(self.fail(why.clone())),
            Some(OperationState::Succeeded { at }) => Some(*at),
            None => None,
        };
        // The restart ends with its switchover, before the former leader has started again.
        let is_late = ended.is_none_or(|at| at.plus(self.policy.restart_deadline) < self.observed.wall);
        match members.clone().find(|member| self.report(member).and_then(version_of) != Some(to)) {
            None => Some(self.end(None)),
            Some(member) => is_late.then(|| self.fail(format!("{} did not come back with Postgres {to}", member.name))),
        }
    }
}

/// The progress of minor upgrades, and the clusters that do not run the installed version.
pub fn minor_findings(record: &Record) -> impl Iterator<Item = Finding> {
    record.clusters.values().filter_map(|cluster| {
        let (minor, name) = (&cluster.planned.minor, &cluster.spec.name);
        let finding = match minor.running() {
            Some(MinorUpgrade { phase: MinorPhase::Forking | MinorPhase::Rehearsing, to, fork_name, .. }) => {
                Finding::info(FindingCode::MinorUpgrade, format!("rehearsing Postgres {to} on the fork {fork_name}"))
            }
            Some(upgrade) => {
                Finding::info(FindingCode::MinorUpgrade, format!("restarting the members with Postgres {}", upgrade.to))
            }
            None => {
                let version = cluster.pinned_version().filter(|_| minor.rehearses.is_none())?;
                let text = format!(
                    "members start from their host's copy of Postgres {version}, which gets no package updates; \
                     `pgstead cluster upgrade {name} --minor` moves them to the installed version"
                );
                Finding::warning(FindingCode::VersionPinned, text)
            }
        };
        Some(finding.on_cluster(cluster.id))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{OPERATION, World, lag, world};
    use pgstead_types::OperationId;
    use pgstead_types::record::ClusterChange;
    use pgstead_types::report::Working;

    fn in_phase(phase: MinorPhase) -> World {
        let upgrade = MinorUpgrade {
            image: None,
            operation: OPERATION,
            from: "15.1".into(),
            to: "15.2".into(),
            undo: false,
            fork: ClusterId::from_u128(99),
            fork_name: "app-rehearsal".into(),
            restart: Some(OperationId::from_u128(8)),
            fallback: Some("15.1".into()),
            phase,
            warnings: Vec::new(),
        };
        let mut world = world().leader("a").standby("b", lag(0));
        world.apply(ClusterChange::MinorVersion { minor: MinorChange::Begin(Box::new(upgrade)) }).unwrap();
        world
    }

    fn step(world: &mut World) -> MinorChange {
        let step = decide_minor(&Record::default(), &world.record, &world.observed, &world.policy);
        let Some(MinorStep::Change(_, minor)) = step else { panic!("{step:?}") };
        world.apply(ClusterChange::MinorVersion { minor: minor.clone() }).unwrap();
        minor
    }

    #[test]
    fn deleting_the_fork_cancels_the_upgrade() {
        let mut world = in_phase(MinorPhase::Rehearsing);
        assert!(matches!(step(&mut world), MinorChange::End { failure: Some(why), .. } if why.contains("deleted")));
        assert_eq!(world.record.restart, None);
    }

    #[test]
    fn the_restart_waits_for_a_host_in_maintenance_and_the_host_does_not_wait_for_it() {
        let world = in_phase(MinorPhase::Rehearsed)
            .recorded(|record| _ = record.planned.by_hand.away.insert(crate::observed::testing::member("c")));
        let record = pgstead_types::record::Record {
            clusters: [(world.record.id, world.record.clone())].into(),
            ..Default::default()
        };
        let hosts = crate::Hosts { record: &record, observed: &world.observed, policy: &world.policy };
        assert!(hosts.waits(crate::observed::testing::node("c")).iter().all(|why| !why.contains("minor upgrade")));
        assert!(world.record.obstacle_to(pgstead_types::record::Request::Restart).is_some());
    }

    #[test]
    fn a_member_that_does_not_start_ends_the_restart_and_pins_the_previous_version() {
        let mut world = in_phase(MinorPhase::Rehearsed);
        step(&mut world);
        assert!(world.record.restart.is_some() && world.record.planned.minor.pinned.is_none());
        let error = Some("no such symbol".to_string());
        let failed = Working { step: Step::StartStandby, elapsed_ms: 0, attempt: ATTEMPTS_MAX, percent: None, error };
        let mut world = world.report("b", |report| report.working = Some(failed));
        assert!(matches!(step(&mut world), MinorChange::End { failure: Some(why), .. } if why.contains("symbol")));
        assert_eq!((world.record.restart, world.record.planned.minor.pinned), (None, Some("15.1".into())));
    }
}
