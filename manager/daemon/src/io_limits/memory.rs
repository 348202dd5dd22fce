//! Enforces a member's memory limit without stalling the member (`docs/decisions/0071-memory-and-cpu-limits.md`).
//! It runs as a separate task, because the member's task may be waiting for the Postgres that the kernel throttles.

use super::cgroups::{GroupError, Groups};
use super::memory_high::{self, Pressure};
use crate::error_chain::chain;
use crate::stop_signal::stopped;
use crate::tasks;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_replication::AnyInstance;
use pgstead_types::{Bytes, ClusterId, Finding, FindingCode, MemberId, Tick};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How often the memory use is checked. A stall must end long before the leader counts as hung, which takes 10 s.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a memory shortage stays a finding. A shortage usually ends within seconds, and monitoring would miss it.
const REPORTED_FOR: Duration = Duration::from_secs(600);

#[derive(Default)]
struct State {
    limit: Option<Bytes>,
    cgroup_error: Option<String>,
    session_error: Option<String>,
    exhausted_at: Option<Tick>,
}

/// The results of a member's latest memory checks. All clones share them.
#[derive(Clone, Default)]
pub struct MemoryStatus(Arc<Mutex<State>>);

impl MemoryStatus {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_cgroup(&self, limit: Option<Bytes>, checked: Result<Pressure, String>, now: Tick) {
        let mut state = self.state();
        if state.limit != limit {
            (state.limit, state.exhausted_at) = (limit, None);
        }
        if checked == Ok(Pressure::Exhausted) {
            state.exhausted_at = Some(now);
        }
        state.cgroup_error = checked.err();
    }

    pub fn findings(&self, member: &str, now: Tick) -> Vec<Finding> {
        let state = self.state();
        let Some(limit) = state.limit else { return Vec::new() };
        let mut findings = Vec::new();
        let scopes = [("its processes together", &state.cgroup_error), ("a single session", &state.session_error)];
        let missing: Vec<String> =
            scopes.iter().filter_map(|(scope, why)| Some(format!("to {scope}: {}", why.as_ref()?))).collect();
        if !missing.is_empty() {
            let message = format!("the memory limit of {member} ({limit}) is not applied {}", missing.join("; nor "));
            findings.push(Finding::warning(FindingCode::MemoryLimitNotApplied, message));
        }
        if state.exhausted_at.is_some_and(|at| now.since(at) < REPORTED_FOR) {
            let message = format!(
                "{member} needed more than its memory limit ({limit}) within the last 10 minutes; pgstead then lifts the limit \
                 and terminates the largest sessions. Raise --memory, or lower work_mem or the number of connections"
            );
            findings.push(Finding::warning(FindingCode::MemoryExhausted, message));
        }
        findings
    }
}

/// The task that enforces one member's memory limit.
pub struct MemoryKeeper {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub consensus: Consensus<TokioRuntime>,
    pub groups: Groups,
    pub instance: Arc<AnyInstance>,
    pub status: MemoryStatus,
}

impl MemoryKeeper {
    /// Enforces a member's memory limit until the member leaves the record, or until `stop`. If the cluster has no memory limit, the task
    /// wakes only when the cluster's record changes.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut record = self.consensus.watch_record();
        let mut sessions: Option<(Option<Bytes>, JoinHandle<bool>)> = None;
        loop {
            let now = record.get();
            let Some(cluster) = now.clusters.get(&self.cluster).filter(|held| held.held(self.member).is_some()) else {
                return;
            };
            let (id, revision, limit) =
                (self.cluster, cluster.revision, cluster.memory_limit_of(self.member).map(|size| size.0));
            let (groups, member) = (self.groups.clone(), self.member);
            let checked = tasks::spawn_blocking(move || check_cgroup(&groups, member, limit)).await;
            let checked = checked.map_err(|error| error.to_string()).and_then(|done| done.map_err(|why| chain(&why)));
            self.status.note_cgroup(limit, checked, Tick::now());
            // The memory limit per session is set on processes that the kernel may throttle. So a separate task sets it, and
            // this loop never waits for that task.
            let mut is_removed = false;
            if let Some((applied, task)) = sessions.take_if(|(_, task)| task.is_finished()) {
                is_removed = task.await.unwrap_or(false) && applied.is_none() && limit.is_none();
            }
            if !is_removed && sessions.is_none() {
                let limiting = limit_sessions(self.instance.clone(), self.status.clone(), limit);
                sessions = Some((limit, tasks::spawn(limiting)));
            }
            tokio::select! {
                () = stopped(&mut stop) => return,
                changed = record.wait_until(|next| next.clusters.get(&id).is_none_or(|c| c.revision != revision)) => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = tokio::time::sleep(CHECK_EVERY), if !is_removed => {}
            }
        }
    }
}

fn check_cgroup(groups: &Groups, member: MemberId, limit: Option<Bytes>) -> Result<Pressure, Arc<GroupError>> {
    let group = groups.of(member)?;
    if !group.path().is_dir() {
        match limit {
            Some(_) => group.ensure_made()?,
            None => return Ok(Pressure::Fits),
        }
    }
    Ok(memory_high::ensure(&group, limit)?)
}

/// Applies the memory limit for single sessions, and returns whether it is in effect.
async fn limit_sessions(instance: Arc<AnyInstance>, status: MemoryStatus, limit: Option<Bytes>) -> bool {
    let ensured = match instance.ensure_session_memory(limit).await {
        // A microVM that is off has no session.
        Err(pgstead_replication::InstanceError::NotRunning) => Ok(true),
        ensured => ensured,
    };
    status.state().session_error = ensured.as_ref().err().map(|error| chain(error));
    ensured.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(status: &MemoryStatus, now: Tick) -> Vec<String> {
        status.findings("app-1", now).into_iter().map(|finding| finding.code.to_string()).collect()
    }

    #[test]
    fn a_limit_that_is_not_in_force_is_a_finding() {
        let (status, now) = (MemoryStatus::default(), Tick::now());
        status.note_cgroup(None, Err("this host has no cgroup v2".into()), now);
        assert!(codes(&status, now).is_empty(), "the spec asks for no limit");
        status.note_cgroup(Some(Bytes(1 << 30)), Err("this host has no cgroup v2".into()), now);
        assert_eq!(codes(&status, now), ["memory_limit_not_applied"]);
        status.note_cgroup(Some(Bytes(1 << 30)), Ok(Pressure::Fits), now);
        assert!(codes(&status, now).is_empty());
    }

    #[test]
    fn a_shortage_is_reported_for_ten_minutes_or_until_the_limit_changes() {
        let (status, now, limit) = (MemoryStatus::default(), Tick::now(), Some(Bytes(1 << 30)));
        status.note_cgroup(limit, Ok(Pressure::Exhausted), now);
        status.note_cgroup(limit, Ok(Pressure::Fits), now + CHECK_EVERY);
        assert_eq!(codes(&status, now + CHECK_EVERY), ["memory_exhausted"]);
        assert!(codes(&status, now + REPORTED_FOR).is_empty());
        status.note_cgroup(Some(Bytes(2 << 30)), Ok(Pressure::Fits), now + CHECK_EVERY);
        assert!(codes(&status, now + CHECK_EVERY).is_empty());
    }
}
