//! Answers the requests of the daemon and of the node's other gateway processes.

use super::succession::Succession;
use crate::connections::cancel::SESSION_DEADLINE;
use crate::processes::{Request, SessionPage, read_message, write_message};
use crate::protocol::startup::CancelKey;
use pgstead_types::Tick;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Further requests wait in the socket's queue.
const REQUESTS_MAX: usize = 256;
/// Postgres cuts names at this length too. A client may send far longer ones.
const NAME_CHARS_MAX: usize = 63;
/// How long the other process may take to send its request, or to read the answer.
const PEER_DEADLINE: Duration = Duration::from_secs(5);
/// Without file descriptors `accept` fails at once; a loop without pause would burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Requests that are under way end when this future is dropped.
pub async fn answer_all(socket: UnixListener, succession: Arc<Succession>) -> ! {
    let mut answering = JoinSet::new();
    loop {
        tokio::select! {
            accepted = socket.accept(), if answering.len() < REQUESTS_MAX => match accepted {
                Ok((stream, _)) => _ = answering.spawn(answer(stream, succession.clone())),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
            Some(ended) = answering.join_next() => {
                if let Ok(Err(why)) = ended {
                    tracing::debug!(%why, "a request got no answer");
                }
            }
        }
    }
}

async fn answer(mut stream: UnixStream, succession: Arc<Succession>) -> io::Result<()> {
    let shared = &succession.shared;
    let request: Request = timeout(PEER_DEADLINE, read_message(&mut stream)).await??;
    match request {
        Request::Cancel { id, secret } => {
            shared.cancels.forward(CancelKey { pid: id, secret }).await;
            reply(stream, ()).await
        }
        Request::ListSessions { cluster, sessions_max } => {
            let mut page = SessionPage { sessions: shared.registry.list(cluster, true).await, left_out: 0 };
            page.shorten(sessions_max);
            for seen in &mut page.sessions {
                for name in [&mut seen.role, &mut seen.database, &mut seen.application] {
                    *name = name.chars().take(NAME_CHARS_MAX).collect();
                }
            }
            reply(stream, page).await
        }
        Request::EndSession { cluster, id } => reply(stream, shared.registry.end(cluster, id)).await,
        Request::CancelBackend { cluster, member, pid } => {
            let cancelling = shared.registry.cancel_backend(cluster, member, pid);
            reply(stream, timeout(SESSION_DEADLINE, cancelling).await?).await
        }
        Request::CountSessions => {
            let mut counters = shared.registry.counters();
            for (cluster, counted) in &mut counters {
                counted.breakers_opened = shared.replicas.breakers_opened(*cluster);
                counted.relayed_bytes = shared.byte_rates.relayed_bytes(*cluster);
            }
            reply(stream, counters).await
        }
        Request::LimitBytes { per_second } => reply(stream, shared.byte_rates.limit(&per_second, Tick::now())).await,
        Request::HandOver => succession
            .hand_over(&mut stream)
            .await
            .inspect_err(|why| tracing::warn!(%why, "the new gateway process did not take over; this one serves on")),
    }
}

async fn reply(mut stream: UnixStream, answer: impl serde::Serialize) -> io::Result<()> {
    timeout(PEER_DEADLINE, write_message(&mut stream, &answer)).await?
}
