//! Runs work on a task or a thread of its own.

use crate::driver::VolumeError;

/// A change that has begun goes on to its end, also when nobody waits for it any more.
pub(super) async fn whole<T: Send + 'static>(
    work: impl Future<Output = Result<T, VolumeError>> + Send + 'static,
) -> Result<T, VolumeError> {
    tokio::spawn(work).await.map_err(VolumeError::Stopped)?
}

/// Calls of the kernel that block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, VolumeError> {
    tokio::task::spawn_blocking(work).await.map_err(VolumeError::Stopped)?
}
