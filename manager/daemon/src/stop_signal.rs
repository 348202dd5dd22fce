//! Waits until the daemon is asked to stop.

use tokio::sync::watch;

/// Returns when the daemon is told to stop, or when the sender of that signal has been dropped.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
