//! The images that this node is adding, by name. A request begins such a job or joins it, and asks again until it has ended.

use crate::tasks;
use pgstead_api::Rejected;
use pgstead_api::images::AddingView;
use pgstead_images::Progress;
use pgstead_types::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

/// Each job keeps one core busy on the controller's host.
const RUNNING_MAX: usize = 4;
/// A client asks every second, so it has its result long before this many other requests have come.
const REQUESTS_KEPT: usize = 256;
/// A request waits this long for the job's end.
const ANSWER_AFTER: Duration = Duration::from_secs(1);

/// A job's success.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub digest: String,
    /// False if the name had this digest before.
    pub changed: bool,
}

pub struct Job {
    source: String,
    step: Mutex<(&'static str, Progress)>,
    cancel: Notify,
    outcome: watch::Sender<Option<Result<Ended, Rejected>>>,
}

#[derive(Default)]
pub struct Jobs(Mutex<Table>);

#[derive(Default)]
struct Table {
    running: BTreeMap<String, Arc<Job>>,
    /// The id and the image's name of the latest requests.
    requests: VecDeque<((Uuid, String), Arc<Job>)>,
}

impl Jobs {
    fn table(&self) -> MutexGuard<'_, Table> {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.running.retain(|_, job| job.outcome.borrow().is_none());
        table
    }

    /// The job of an earlier request with this id, else the running job for this name, else a new job that runs `work`.
    pub fn join_or_begin<F: Future<Output = Result<Ended, Rejected>> + Send + 'static>(
        &self,
        id: Uuid,
        name: &str,
        source: String,
        work: impl FnOnce(Arc<Job>) -> F,
    ) -> Result<Arc<Job>, Rejected> {
        let (mut table, request) = (self.table(), (id, name.to_string()));
        if let Some((_, job)) = table.requests.iter().find(|(earlier, _)| *earlier == request) {
            return Ok(job.clone());
        }
        let job = match table.running.get(name) {
            Some(job) if job.source == source => job.clone(),
            Some(job) => {
                let from = &job.source;
                let why =
                    format!("image {name} is being added from {from}; `pgstead image remove {name}` cancels that");
                return Err(Rejected::Conflict { why });
            }
            None if table.running.len() >= RUNNING_MAX => {
                let why = format!("{RUNNING_MAX} images are being added; try again when one of them is done");
                return Err(Rejected::Conflict { why });
            }
            None => Job::begin(source, work),
        };
        table.running.insert(name.to_string(), job.clone());
        table.requests.truncate(REQUESTS_KEPT);
        table.requests.push_front((request, job.clone()));
        Ok(job)
    }

    /// Cancels the running job for this name, and waits for its end. Returns whether there was one.
    pub async fn cancel(&self, name: &str) -> bool {
        let Some(job) = self.table().running.get(name).cloned() else { return false };
        job.cancel.notify_one();
        let _ = job.outcome.subscribe().wait_for(Option::is_some).await;
        true
    }
}

impl Job {
    fn begin<F: Future<Output = Result<Ended, Rejected>> + Send + 'static>(
        source: String,
        work: impl FnOnce(Arc<Self>) -> F,
    ) -> Arc<Self> {
        let step = Mutex::new(("starting", Progress::new()));
        let job = Arc::new(Self { source, step, cancel: Notify::new(), outcome: watch::Sender::new(None) });
        // The work has its own task, so that a panic ends the job too.
        let (work, ending) = (tasks::spawn(work(job.clone())), job.clone());
        tasks::spawn(async move {
            let outcome = work.await.unwrap_or_else(|error| Err(Rejected::Internal { why: error.to_string() }));
            ending.outcome.send_replace(Some(outcome));
        });
        job
    }

    pub(super) fn source(&self) -> &str {
        &self.source
    }

    pub(super) async fn cancelled(&self) {
        self.cancel.notified().await;
    }

    /// Returns the counters of the new step.
    pub(super) fn begin_step(&self, name: &'static str) -> Progress {
        let progress = Progress::new();
        *self.step.lock().unwrap_or_else(PoisonError::into_inner) = (name, progress.clone());
        progress
    }

    /// Waits briefly for the job's end.
    pub async fn answer(&self) -> Result<AddingView, Rejected> {
        let _ = tokio::time::timeout(ANSWER_AFTER, self.outcome.subscribe().wait_for(Option::is_some)).await;
        if let Some(outcome) = self.outcome.borrow().clone() {
            return outcome.map(|Ended { digest, changed }| AddingView {
                result: Some(digest),
                progress: None,
                changed,
            });
        }
        let (name, progress) = self.step.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let text = match progress.total_bytes() {
            0 => name.to_string(),
            total => format!("{name}: {} of {}", Bytes(progress.done_bytes().min(total)), Bytes(total)),
        };
        Ok(AddingView { result: None, progress: Some(text), changed: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn until_cancelled(job: Arc<Job>) -> Result<Ended, Rejected> {
        job.cancelled().await;
        Err(Rejected::Conflict { why: "cancelled".into() })
    }

    #[tokio::test]
    async fn a_repeated_command_joins_the_job_and_a_later_one_begins_again() {
        let jobs = Jobs::default();
        let ask = |id, source: &str| jobs.join_or_begin(Uuid::from_u128(id), "gis", source.into(), until_cancelled);
        let first = ask(1, "a").unwrap();
        assert!(Arc::ptr_eq(&first, &ask(2, "a").unwrap()));
        assert!(ask(3, "b").is_err(), "the name is being added from another source");

        assert!(jobs.cancel("gis").await && !jobs.cancel("gis").await);
        assert!(ask(2, "a").unwrap().answer().await.is_err(), "each request that joined learns the outcome");
        assert!(!Arc::ptr_eq(&first, &ask(3, "b").unwrap()));
    }
}
