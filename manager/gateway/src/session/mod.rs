//! A client connection from its first byte to its last. `entrance` may pass it to another gateway, and `opening` logs the client in.
//! Then one of two drivers serves it: `dedicated` with a backend of its own, or `pooled` with shared backends.
//! `decision` says when a session parks, moves or ends.

mod attach;
mod authentication;
mod client;
mod decision;
mod dedicated;
mod ending;
mod entrance;
mod follower;
mod member_search;
mod opening;
mod pooled;
mod published;

use crate::shared::{Shared, Stopping};
use crate::state::Tracker;
use crate::tunnel::passage::Passage;
use dedicated::Leave;
use ending::Ending;
use entrance::Port;
use opening::{Open, Opened};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

/// Serves one client connection. It returns no error, because no caller waits for the task.
/// Each stage is boxed, so that a session pays only for the memory of its present stage.
pub async fn serve(
    shared: Arc<Shared>,
    stream: TcpStream,
    from: SocketAddr,
    to: (String, Port),
    starting: OwnedSemaphorePermit,
) {
    let open = Box::pin(opening::open(shared.clone(), stream, from, to, starting)).await;
    let mut opened = match open {
        Some(Open::Session(opened)) => opened,
        Some(Open::Passed(passage)) => return Box::pin(pass(shared, passage)).await,
        Some(Open::Follower(entered)) => return Box::pin(follower::serve(shared, entered)).await,
        None => return,
    };
    let Opened { session, backend, parameters, .. } = &mut *opened;
    let parameters = std::mem::take(parameters);
    let ending = if backend.is_some() {
        let (mut tracker, access) = (Box::new(Tracker::new(&parameters)), session.login.access);
        drop(parameters);
        let driven = Box::pin(dedicated::drive(session, backend, &mut tracker, &mut (), access, Leave::Never)).await;
        driven.err().unwrap_or(Ending::ClientLeft)
    } else {
        session.relay.need_safe_points(true);
        Box::pin(pooled::drive(session, backend, parameters)).await
    };
    Box::pin(session.finish(ending, backend.take())).await;
}

/// The gateway cannot see whether a passed session is idle, so each one gets the whole time for draining.
async fn pass(shared: Arc<Shared>, passage: Box<Passage>) {
    let mut stopping = shared.stopping.subscribe();
    let stopped = async { drop(stopping.wait_for(|stopping| *stopping == Stopping::Now).await) };
    passage.run(shared.watches.subscribe(&shared.routes, None), shared.silent_hosts.subscribe(), stopped).await;
}
