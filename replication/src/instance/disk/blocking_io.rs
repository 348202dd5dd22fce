//! Runs file operations on a blocking thread, so that a slow disk does not stall the async runtime.

use crate::instance::InstanceError;
use std::path::Path;

/// Runs blocking file operations on a separate thread. An error includes `doing` and `path`.
pub(crate) async fn on_disk<T: Send + 'static>(
    doing: &'static str,
    path: &Path,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, InstanceError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(std::io::Error::other).and_then(|done| done).map_err(InstanceError::file(doing, path))
}
