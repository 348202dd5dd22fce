//! Runs repository calls on detached threads. A call blocks forever if a network share hangs, so the daemon's shutdown does not wait for
//! it.

use anyhow::anyhow;
use pgstead_backups::{Progress, Repository};
use pgstead_types::backups::{Location, Place};
use pgstead_types::record::RepositoryRecord;
use std::sync::Arc;
use std::time::Duration;

/// The time limits for a few small requests to a repository. A bucket gets longer than a directory, because its own, more useful errors
/// take up to 20 s with retries. Both limits stay below the 30 s that nodes wait for each other.
const DIRECTORY_TIME_MAX: Duration = Duration::from_secs(15);
const BUCKET_TIME_MAX: Duration = Duration::from_secs(25);

pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> pgstead_backups::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("backups".into()).spawn(move || drop(done.send(work())))?;
    Ok(result.await??)
}

/// Runs a few small repository requests with a time limit, because an operator is waiting.
pub async fn in_time<T: Send + 'static>(
    location: &Location,
    work: impl FnOnce() -> pgstead_backups::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let (limit, remedy) = match location.place() {
        Ok(Place::Folder(_)) => (DIRECTORY_TIME_MAX, "check the share's server and its mount"),
        _ => (BUCKET_TIME_MAX, "check the store and the network"),
    };
    let silent = |_| anyhow!("{} did not answer within {} s; {remedy}", location.url, limit.as_secs());
    tokio::time::timeout(limit, blocking(work)).await.map_err(silent)?
}

pub async fn open_in_time(record: &RepositoryRecord) -> anyhow::Result<Repository> {
    let owned = record.clone();
    in_time(&record.location, move || Repository::open(&owned)).await
}

/// Runs blocking repository work on a thread, and tells the work to stop if the future is dropped.
pub async fn stoppable<T: Send + 'static>(
    progress: &Arc<Progress>,
    work: impl FnOnce(&Progress) -> pgstead_backups::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    struct Stops<'a>(&'a Progress);
    impl Drop for Stops<'_> {
        fn drop(&mut self) {
            self.0.stop();
        }
    }
    let (_stops, shared) = (Stops(progress), Arc::clone(progress));
    blocking(move || work(&shared)).await
}

/// Runs `work`, and fails if the count of bytes in `progress` does not change for a whole `interval`.
pub async fn unless_stalled<T>(
    progress: &Progress,
    interval: Duration,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        let before = progress.done().bytes;
        if let Ok(result) = tokio::time::timeout(interval, &mut work).await {
            return result;
        }
        anyhow::ensure!(
            progress.done().bytes != before,
            "the copy has stalled; check the disk and the repository on that host"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::Bytes;
    use pgstead_types::backups::Done;
    use std::task::Poll;

    #[tokio::test]
    async fn work_is_given_up_only_when_it_no_longer_moves() {
        let progress = Progress::default();
        let work = std::future::poll_fn(|_| {
            progress.set(Done { bytes: Bytes((progress.done().bytes.0 + 1).min(20)), ..Done::default() });
            Poll::<anyhow::Result<()>>::Pending
        });
        assert!(unless_stalled(&progress, Duration::from_millis(1), work).await.is_err());
        assert_eq!(progress.done().bytes, Bytes(20));
    }
}
