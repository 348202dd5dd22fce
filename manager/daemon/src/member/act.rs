//! Executes the step that the agent has chosen, or puts it off.

use super::steps::execute::{self, Executor};
use super::task::MemberTask;
use crate::error_chain::chain;
use pgstead_agent::Action;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{MemberReport, PostgresSeen, Working};
use pgstead_types::{Step, Tick};

impl MemberTask {
    pub(super) fn may_begin(&mut self, cluster: &ClusterRecord, seen: &MemberReport, action: &Action) -> bool {
        !self.pace.puts_off(cluster, seen, action, Tick::now())
            && self.backoff.may_begin(action.step(), Tick::now())
            && (self.removal.running_for().is_none() || leaves_directories_alone(cluster, action.step()))
    }

    pub(super) async fn act(&mut self, cluster: &ClusterRecord, mut seen: MemberReport, action: Action) {
        let step = action.step();
        let attempt = self.backoff.attempt(step);
        match step {
            Step::StartStandby => {
                self.watch.note_start();
                self.limiter.on_postgres_start();
            }
            Step::Fence | Step::StopCleanly | Step::Convert | Step::TakeDelta | Step::EnableChecksums => {
                self.watch.note_planned_stop()
            }
            Step::Clone => self.watch.note_copy(),
            _ => {}
        }
        let (begun, incarnation) = (Tick::now(), seen.incarnation());
        let down = matches!(seen.postgres, PostgresSeen::Down { .. });
        seen.working = Some(Working { step, elapsed_ms: 0, attempt, percent: None, error: None });
        self.reports.put(seen);
        tracing::debug!(cluster = %cluster.spec.name, member = %self.member, action = %step, attempt, "begins");
        let mut executor = Executor {
            context: &self.context,
            instance: &self.instance,
            notes: &mut self.notes,
            wal: self.marks.watch,
            reports: &self.reports,
            cluster,
            member: self.member,
        };
        let interruptible = action.is_interruptible() || (step == Step::InitDatabase && cluster.restored.is_some());
        let result = if interruptible {
            let mut record = self.context.consensus.watch_record();
            let (id, epoch, lifecycle, member) = (cluster.id, cluster.epoch, cluster.lifecycle, self.member);
            let is_cancelled = |held: &ClusterRecord| step == Step::EnableChecksums && !held.awaits_checksums(member);
            tokio::select! {
                result = executor.execute(&action) => result,
                // Cancel a step that copies data when the epoch changes. The new epoch may have another leader, whose WAL history the
                // copied data may not match.
                _ = record.wait_until(|next| {
                    let held = next.clusters.get(&id);
                    held.is_none_or(|held| held.epoch != epoch || held.lifecycle != lifecycle || is_cancelled(held))
                }) => {
                    Err(execute::ExecuteError::Overtaken)
                }
            }
        } else {
            executor.execute(&action).await
        };
        let elapsed = Tick::now().since(begun);
        match result {
            Ok(()) => {
                tracing::info!(cluster = %cluster.spec.name, member = %self.member, epoch = %cluster.epoch, action = %step, elapsed_ms = elapsed.as_millis() as u64, "done");
                self.backoff.succeeded(step);
            }
            Err(error) if error.is_unfinished() => self.backoff.succeeded(step),
            // The step was cancelled because the record has changed. That is not a failure.
            Err(execute::ExecuteError::Overtaken) => {
                tracing::info!(cluster = %cluster.spec.name, member = %self.member, action = %step, "not wanted any more");
                self.backoff.succeeded(step);
            }
            Err(error) => {
                let has_begun = !matches!(error, execute::ExecuteError::NoSource(_));
                let error = chain(&error);
                tracing::warn!(cluster = %cluster.spec.name, member = %self.member, epoch = %cluster.epoch, action = %step, attempt, %error, "failed");
                if !has_begun {
                    self.backoff.put_off(step, error, Tick::now());
                    return self.observer.forget_probe();
                }
                if let Some(incarnation) = incarnation.filter(|_| step == Step::StartStandby) {
                    self.watch.note_failed_start(incarnation, &error);
                }
                self.backoff.failed(step, error, Tick::now());
                if down {
                    self.reopen_volume().await;
                }
            }
        }
        self.observer.forget_probe();
    }

    /// Makes the next turn open the volume again, which remounts a file system that has stopped after an error. Postgres must be down.
    pub(super) async fn reopen_volume(&mut self) {
        // A container would keep the old mount. If its guard stays, the remount fails and says so.
        if self.instance.config().container.is_some() {
            let _ = self.instance.leave_surroundings().await;
        }
        self.volume = None;
    }
}

/// Whether `step` may run while old data is being removed. Another step could set new data aside in the same place.
fn leaves_directories_alone(cluster: &ClusterRecord, step: Step) -> bool {
    use Step::*;
    matches!(step, SavePromise | CutUpstream | AnswerPromise | FetchLog | PreparePromotion | Follow | Relay | UpdateSyncSet)
        || matches!(step, OpenClients | HoldClients | LimitWrites | Checkpoint | StopCleanly | Fence)
        // A start may give all files to another user.
        || (step == StartStandby && !cluster.has_stable_roles())
}
