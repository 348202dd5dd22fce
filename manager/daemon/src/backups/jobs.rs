//! Runs long jobs that outlive the request that started them. A repeated request with the same id gets the state of the same job.

use pgstead_backups::Progress;
use pgstead_types::backups::Done;
use pgstead_types::{BackupId, Tick};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How long a request waits for its job to end before it answers with the progress.
pub const ANSWER_AFTER: Duration = Duration::from_secs(1);
/// The limit for running jobs, waiting jobs and stored results together.
const JOBS_MAX: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState<T> {
    Running(Done),
    Ended(T),
    Failed(String),
}

struct Job<T> {
    progress: Arc<Progress>,
    end: watch::Receiver<Option<JobState<T>>>,
    asked: Tick,
    /// Holds the job's async task, so that dropping the `Job` cancels the work.
    _task: JoinSet<()>,
}

/// Jobs by their key `K`. Clients choose the ids, so a table that serves requests for several clusters needs [`SourceAndId`].
pub struct Jobs<T, K = BackupId>(Mutex<BTreeMap<K, Job<T>>>);

/// A cluster as the request names it, and the job's id.
pub type SourceAndId = (String, BackupId);

impl<T: Clone + Send + Sync + 'static, K: Clone + Ord> Jobs<T, K> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    pub async fn follow<F>(&self, key: K, begin: impl FnOnce(Arc<Progress>) -> F) -> JobState<T>
    where
        F: Future<Output = anyhow::Result<T>> + Send + 'static,
    {
        let (progress, mut end) = {
            let mut jobs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if jobs.len() >= JOBS_MAX && !jobs.contains_key(&key) {
                let oldest = jobs
                    .iter()
                    .filter(|(_, job)| job.end.borrow().is_some())
                    .min_by_key(|(_, job)| job.asked)
                    .map(|(key, _)| key.clone());
                let Some(oldest) = oldest else {
                    return JobState::Failed(format!("{JOBS_MAX} jobs are under way; wait for them to end"));
                };
                jobs.remove(&oldest);
            }
            let job = jobs.entry(key).or_insert_with(|| {
                let (progress, (ends, end), mut task) = (Arc::default(), watch::channel(None), JoinSet::new());
                let work = begin(Arc::clone(&progress));
                task.spawn(async move {
                    ends.send_replace(Some(
                        work.await.map_or_else(|why| JobState::Failed(format!("{why:#}")), JobState::Ended),
                    ));
                });
                Job { progress, end, asked: Tick::now(), _task: task }
            });
            job.asked = Tick::now();
            (Arc::clone(&job.progress), job.end.clone())
        };
        let _ = tokio::time::timeout(ANSWER_AFTER, end.wait_for(Option::is_some)).await;
        end.borrow().clone().unwrap_or_else(|| JobState::Running(progress.done()))
    }

    /// Cancels and forgets the jobs that no request has polled for `time`.
    pub fn forget_idle(&self, time: Duration) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, job| Tick::now().since(job.asked) < time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_same_id_is_another_job_for_another_source() {
        let jobs = Jobs::<u8, SourceAndId>::new();
        for (source, result, expected) in [("app", 1, 1), ("other", 2, 2), ("app", 3, 1)] {
            let key = (source.to_string(), BackupId::from_u128(7));
            let state = jobs.follow(key, |_| std::future::ready(Ok(result))).await;
            assert!(matches!(state, JobState::Ended(found) if found == expected), "{source}: {state:?}");
        }
    }
}
