//! Work on a repository blocks, for ever if a share hangs. It gets a thread that the daemon's end does not wait for.

use pgstead_backups::Progress;
use std::sync::Arc;

pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> pgstead_backups::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("backups".into()).spawn(move || drop(done.send(work())))?;
    Ok(result.await??)
}

/// Dropping the future stops the work.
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
