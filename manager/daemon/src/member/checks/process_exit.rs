//! Waits for a process to exit, without polling. A standby's WAL receiver exits when its upstream's sockets close, which is the standby's
//! earliest sign of a dead leader.

use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Returns when the process has exited. Never returns if `pid` is `None`.
pub async fn ended(pid: Option<i32>) {
    let Some(pid) = pid.and_then(Pid::from_raw) else { return std::future::pending().await };
    // If `pidfd_open` fails, the process has already exited.
    let Ok(descriptor) = pidfd_open(pid, PidfdFlags::NONBLOCK) else { return };
    #[expect(
        deprecated,
        reason = "its replacement is unsafe for other types; an owned descriptor stays open and the same"
    )]
    let watched = AsyncFd::with_interest(descriptor, Interest::READABLE);
    match watched {
        Ok(watched) => drop(watched.readable().await),
        Err(_) => std::future::pending().await,
    }
}
