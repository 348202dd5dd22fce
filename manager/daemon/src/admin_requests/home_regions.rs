//! Starts the moves and switchovers that `leader_regions` and `members_in` ask for. The controller's `decide_regions` chooses them.

use super::node_backend::NodeBackend;
use pgstead_api::backend::Rejected;
use pgstead_core::{RegionMemory, RegionStep, decide_regions};
use pgstead_types::record::{Chore, ClusterChange, ClusterRecord, Record, Refusal};
use pgstead_types::{ClusterId, Finding, MemberId, OperationId, Severity, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use uuid::Uuid;

/// A lost region or a broken line takes longer than this to show in the reports, so no such break in a stream is missed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval grows with the watched clusters, to 2 s for 10,000.
const INTERVAL_PER_CLUSTER: Duration = Duration::from_micros(200);

/// The state of one cluster that has regions in its spec.
#[derive(Default)]
struct Watched {
    memory: RegionMemory,
    /// The attempt at a step, while it runs. It may wait for seconds, and other clusters are watched meanwhile.
    attempt: JoinSet<(RegionStep, Result<(), Rejected>)>,
}

impl NodeBackend {
    /// Runs until `stop`. It acts only on the controller, and sets no timer while no cluster has regions in its spec.
    pub async fn run_home_regions(self, mut stop: watch::Receiver<bool>) {
        let is_used = |record: &Record| record.has_chore(Chore::HomeRegions);
        let (mut changes, mut watched) = (self.consensus.watch_record(), BTreeMap::new());
        loop {
            let record = changes.get();
            self.region_findings.send_replace(self.follow_regions(&record, &mut watched));
            let interval = CHECK_INTERVAL.max(INTERVAL_PER_CLUSTER * u32::try_from(watched.len()).unwrap_or(0));
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = tokio::time::sleep(interval), if is_used(&record) => {}
                changed = changes.wait_until(|next| is_used(next)), if !is_used(&record) => if changed.is_err() { return },
            }
        }
    }

    fn follow_regions(&self, record: &Record, watched: &mut BTreeMap<ClusterId, Watched>) -> Vec<Finding> {
        let view = self.controller.view();
        watched.retain(|id, _| view.is_some() && record.clusters.get(id).is_some_and(|held| held.spec.names_home()));
        let Some(view) = view else { return Vec::new() };
        if view.observed.revision < record.revision {
            // The view lacks the record's newest nodes. The controller's loop catches up at once.
            return self.region_findings.borrow().clone();
        }
        let mut findings = Vec::new();
        for cluster in record.clusters_with_chore(Chore::HomeRegions) {
            let Watched { memory, attempt } = watched.entry(cluster.id).or_default();
            match attempt.try_join_next() {
                Some(Ok((step, Ok(())))) => {
                    tracing::info!(cluster = %cluster.spec.name, ?step, "a step towards the spec's regions has begun");
                    memory.note_begun(step, Tick::now());
                }
                // The cluster has changed since the decision, or another node is the controller. The next decision follows below.
                Some(Ok((_, Err(Rejected::Refused(Refusal::StaleRevision { .. }) | Rejected::NotController)))) => {}
                Some(Ok((step, Err(why)))) => memory.note_refused(step, why.to_string(), Tick::now()),
                Some(Err(_)) | None => {}
            }
            let plan = decide_regions(record, cluster, &view.observed, &self.policy, memory);
            findings.extend(plan.findings);
            if let Some(step) = plan.step.filter(|_| attempt.is_empty()) {
                let (backend, cluster) = (self.clone(), cluster.clone());
                attempt.spawn(async move { (step, backend.begin_region_step(&cluster, step).await) });
            }
        }
        findings
    }

    /// Records the step, unless the cluster has changed since the step was chosen.
    async fn begin_region_step(&self, cluster: &ClusterRecord, step: RegionStep) -> Result<(), Rejected> {
        let (operation, revision) = (OperationId::from_uuid(Uuid::now_v7()), Some(cluster.revision));
        let change = match step {
            RegionStep::Move(member) => return self.begin_move(cluster.id, member, None, revision).await.map(drop),
            RegionStep::HandOver(to) => ClusterChange::RequestSwitchover { operation, to },
            RegionStep::ReturnHome(to) => ClusterChange::ReturnHome { at: WallTime::now(), operation, to },
        };
        self.check_harmless(cluster, step.member()).await?;
        self.change(cluster.id, revision, change).await
    }

    /// Refuses a switchover that an operator would be warned of, or that would empty unlogged tables.
    pub(super) async fn check_harmless(&self, cluster: &ClusterRecord, to: MemberId) -> Result<(), Rejected> {
        let findings = self.checked_switchover(cluster.id, Some(to)).await?.findings;
        let is_obstacle = |finding: &&Finding| {
            finding.severity >= Severity::Warning
                || ["unlogged_tables", "unlogged_unknown"].contains(&finding.code.as_str())
        };
        let Some(obstacle) = findings.iter().find(is_obstacle) else { return Ok(()) };
        let (name, target) = (&cluster.spec.name, cluster.members.get(&to).map_or("?", |member| member.name.as_str()));
        let why =
            format!("{}. To decide yourself, run `pgstead cluster switchover {name} --to {target}`", obstacle.message);
        Err(Rejected::Conflict { why })
    }
}
