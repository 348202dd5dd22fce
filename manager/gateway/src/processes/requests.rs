//! Requests to one gateway process, on its own socket in the state directory: one request and one answer per connection.
//! They do not share the connection of the routes, so a long list never delays a change of leader, and cancels need no daemon.

use super::slot::Slot;
use pgstead_types::routes::session_list::{SessionCounters, SessionSeen};
use pgstead_types::{Bytes, ClusterId, MemberId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Far more than the longest list of sessions that a daemon asks for.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Longer than the other process waits for the session to deliver the cancel.
const CANCEL_DEADLINE: Duration = Duration::from_secs(13);

/// It has no `Debug`, because a cancel holds a key.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Answered by `()`, after the cancel is delivered.
    Cancel { id: u32, secret: Vec<u8> },
    /// Answered by a [`SessionPage`].
    ListSessions { cluster: ClusterId, sessions_max: usize },
    /// Answered by whether the session existed.
    EndSession { cluster: ClusterId, id: u32 },
    /// Answered by whether a session has this backend, after the cancel is delivered.
    CancelBackend { cluster: ClusterId, member: MemberId, pid: u32 },
    /// Answered by the counters of each cluster.
    CountSessions,
    /// Replaces the byte rates of all clusters. Answered by the bytes that each cluster has moved.
    LimitBytes { per_second: BTreeMap<ClusterId, Bytes> },
    /// Begins the exchange in `handover/sockets.rs`.
    HandOver,
}

/// Some of a cluster's sessions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionPage {
    pub sessions: Vec<SessionSeen>,
    /// The number of further sessions.
    pub left_out: usize,
}

impl SessionPage {
    /// Keeps `sessions_max` sessions: first those that cannot move, then pinned ones, and the oldest first.
    pub fn shorten(&mut self, sessions_max: usize) {
        self.sessions.sort_by_key(|one| (one.cannot_move.is_empty(), one.pinned.is_empty(), u64::MAX - one.age_ms));
        self.left_out += self.sessions.len().saturating_sub(sessions_max);
        self.sessions.truncate(sessions_max);
    }
}

/// Writes JSON after its length. The reader can then stop at the message's end, where descriptors may follow.
pub async fn write_message(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &json].concat()).await
}

pub async fn read_message<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let length = stream.read_u32().await? as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other(format!("a message of {length} bytes is too long")));
    }
    let mut json = vec![0; length];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

/// `None` if no process has the slot.
pub async fn connect(state_dir: &Path, slot: Slot) -> io::Result<Option<UnixStream>> {
    match UnixStream::connect(slot.socket(state_dir)).await {
        Ok(stream) => Ok(Some(stream)),
        Err(why) if matches!(why.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => Ok(None),
        Err(why) => Err(why),
    }
}

/// `None` if no process has the slot. The caller sets the deadline.
async fn ask<T: DeserializeOwned>(state_dir: &Path, slot: Slot, request: &Request) -> io::Result<Option<T>> {
    let Some(mut stream) = connect(state_dir, slot).await? else { return Ok(None) };
    write_message(&mut stream, request).await?;
    read_message(&mut stream).await.map(Some)
}

/// The pids of the processes that have a slot, including stopped ones.
pub async fn running_pids(state_dir: &Path) -> Vec<i32> {
    let mut pids = Vec::new();
    for slot in Slot::all() {
        if let Ok(Some(stream)) = connect(state_dir, slot).await {
            pids.extend(stream.peer_cred().ok().and_then(|peer| peer.pid()));
        }
    }
    pids
}

/// Probes and lists a cluster's sessions. `None` if no process has the slot. The caller sets the deadline.
pub async fn list_sessions(
    state_dir: &Path,
    slot: Slot,
    cluster: ClusterId,
    sessions_max: usize,
) -> io::Result<Option<SessionPage>> {
    ask(state_dir, slot, &Request::ListSessions { cluster, sessions_max }).await
}

/// Ends a session, and returns whether it existed. The caller sets the deadline.
pub async fn end_session(state_dir: &Path, cluster: ClusterId, id: u32) -> io::Result<bool> {
    Ok(ask(state_dir, Slot::of_session(id), &Request::EndSession { cluster, id }).await?.unwrap_or(false))
}

/// Cancels the statement of the session that has this backend, as if its client had asked. Returns whether the process has that session.
/// The caller sets the deadline.
pub async fn cancel_backend(
    state_dir: &Path,
    slot: Slot,
    cluster: ClusterId,
    member: MemberId,
    pid: u32,
) -> io::Result<bool> {
    Ok(ask(state_dir, slot, &Request::CancelBackend { cluster, member, pid }).await?.unwrap_or(false))
}

/// `None` if no process has the slot. The caller sets the deadline.
pub async fn count_sessions(state_dir: &Path, slot: Slot) -> io::Result<Option<BTreeMap<ClusterId, SessionCounters>>> {
    ask(state_dir, slot, &Request::CountSessions).await
}

/// Sets the clusters' byte rates for some seconds, and returns their bytes so far. `None` if no process has the slot. A process of an
/// earlier build closes the connection. The caller sets the deadline.
pub async fn limit_bytes(
    state_dir: &Path,
    slot: Slot,
    per_second: BTreeMap<ClusterId, Bytes>,
) -> io::Result<Option<BTreeMap<ClusterId, Bytes>>> {
    ask(state_dir, slot, &Request::LimitBytes { per_second }).await
}

/// A process's own slot, and the way to the node's other gateway processes.
#[derive(Clone, Default)]
pub struct Siblings {
    pub state_dir: PathBuf,
    pub own: Slot,
}

impl Siblings {
    pub fn is_own(&self, id: u32) -> bool {
        Slot::of_session(id) == self.own
    }

    /// Passes a client's cancel to the process that issued its key. Clients wait for the end of a cancel before they send their next
    /// statement, so this returns only when that process has delivered it.
    pub async fn pass_cancel(&self, id: u32, secret: Vec<u8>) {
        let (slot, request) = (Slot::of_session(id), Request::Cancel { id, secret });
        match tokio::time::timeout(CANCEL_DEADLINE, ask::<()>(&self.state_dir, slot, &request)).await {
            Ok(Ok(Some(()))) => {}
            Ok(Ok(None)) => tracing::info!("a cancel request names no session of this gateway"),
            Ok(Err(why)) => tracing::warn!(%slot, %why, "cannot pass a cancel request to an older gateway process"),
            Err(_) => tracing::warn!(%slot, "an older gateway process did not confirm a cancel request"),
        }
    }
}
