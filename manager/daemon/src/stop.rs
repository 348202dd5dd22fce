//! Waits until the daemon is asked to stop.

use tokio::sync::watch;

/// Returns when the daemon is to stop, or when nobody is left to say so.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
