//! Frees a stopped leader's shared buffers after the change of leader. Its postmaster would free them page by page before it exits, and
//! the election waits for that exit.

use crate::guard::GuardClient;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// Reading the memory map of a process can hang with its disk. The stop then goes on without holding anything.
const LOOK_TIME_MAX: Duration = Duration::from_millis(20);
/// A change of leader that goes as planned has ended by then. A Postgres that starts meanwhile has touched few of its own buffers.
const HELD_TIME: Duration = Duration::from_secs(1);

pub(super) async fn hold(guard: &GuardClient) -> Option<OwnedFd> {
    let pid = guard.status().await.ok()?.postmaster?.pid;
    let look = tokio::task::spawn_blocking(move || crate::proc::hold_shared_memory(pid));
    tokio::time::timeout(LOOK_TIME_MAX, look).await.ok()?.ok()?
}

pub(super) fn free_later(memory: OwnedFd) {
    tokio::spawn(async move {
        tokio::time::sleep(HELD_TIME).await;
        tokio::task::spawn_blocking(move || drop(memory));
    });
}
