//! Runs the LVM driver's work on a separate tokio task or on a blocking thread.

use crate::driver::VolumeError;

/// Runs a storage change on its own task, so that it completes even if the caller drops the future.
pub(super) async fn uncancellable<T: Send + 'static>(
    work: impl Future<Output = Result<T, VolumeError>> + Send + 'static,
) -> Result<T, VolumeError> {
    tokio::spawn(work).await.map_err(VolumeError::Stopped)?
}

/// Runs blocking system calls on tokio's blocking threads.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, VolumeError> {
    tokio::task::spawn_blocking(work).await.map_err(VolumeError::Stopped)?
}
