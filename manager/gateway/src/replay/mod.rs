//! Passes HTTP requests to the nearest server of an application. If that server answers with the header `fly-replay`, the request goes
//! once more, to the region that the header names. `docs/setup/replay.md` says what applications may rely on.

mod exchange;
mod headers;
mod order;
mod regions;

use crate::connections::sockets::{CLIENT, ensure_alive_checked};
use crate::shared::{Shared, Stopping};
use exchange::Exchange;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;

/// For the head of a request, and so also for an idle connection. It is longer than the 60 s for which load balancers keep theirs.
const HEAD_DEADLINE: Duration = Duration::from_secs(75);
/// The most bytes of a request's head. It also bounds the buffers of a connection.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Serves one client connection of the replay `name`.
pub async fn serve(shared: Arc<Shared>, stream: TcpStream, from: SocketAddr, name: String) {
    let Ok(_place) = shared.http_backends.clients.clone().try_acquire_owned() else { return };
    if ensure_alive_checked(&stream, &CLIENT).is_err() {
        return;
    }
    let exchange = Arc::new(Exchange { shared: shared.clone(), name, from: from.ip(), upgraded: Mutex::default() });
    let service = service_fn(|request| {
        let exchange = exchange.clone();
        async move { Ok::<_, Infallible>(exchange.answer(request).await) }
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD_DEADLINE).max_buf_size(HEAD_BYTES_MAX);
    let mut connection = Box::pin(server.serve_connection(TokioIo::new(stream), service).with_upgrades());
    let serving = async {
        tokio::select! {
            _ = connection.as_mut() => {}
            () = until_stopping(&shared, Stopping::WhenIdle) => {
                connection.as_mut().graceful_shutdown();
                let _ = connection.await;
            }
        }
        let upgraded = exchange.upgraded.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((client, backend)) = upgraded
            && let (Ok(client), Ok(backend)) = tokio::join!(client, backend)
        {
            let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(backend)).await;
        }
    };
    tokio::select! {
        () = serving => {}
        () = until_stopping(&shared, Stopping::Now) => {}
    }
}

async fn until_stopping(shared: &Shared, urgency: Stopping) {
    let _ = shared.stopping.subscribe().wait_for(|now| *now == urgency || *now == Stopping::Now).await;
}
