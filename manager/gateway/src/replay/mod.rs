//! Passes HTTP requests to the nearest server of an application. If that server answers with the header `fly-replay`, the request goes
//! once more, to the region that the header names. `docs/regions/http-replay.md` says what applications may rely on.

mod exchange;
mod headers;
mod order;
mod regions;

use crate::connections::sockets::{SESSION, ensure_alive_checked};
use crate::shared::{Shared, Stopping};
use exchange::Exchange;
use http::{HeaderValue, StatusCode, header};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use pgstead_types::routes::network::RouteNetwork;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// For the head of a request, and so also for an idle connection. It is longer than the 60 s for which load balancers keep theirs.
const HEAD_DEADLINE: Duration = Duration::from_secs(75);
/// The most bytes of a request's head. It also bounds the buffers of a connection.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Serves one client connection of the replay `name`. `closed` changes when this process stops accepting clients.
pub async fn serve(
    shared: Arc<Shared>,
    stream: TcpStream,
    from: SocketAddr,
    name: String,
    closed: &watch::Receiver<()>,
) {
    let Ok(_place) = shared.http_backends.clients.clone().try_acquire_owned() else { return };
    if ensure_alive_checked(&stream, &SESSION).is_err() {
        return;
    }
    let exchange = Arc::new(Exchange { shared: shared.clone(), name, from: from.ip(), upgraded: Mutex::default() });
    let service = service_fn(|request| {
        let (exchange, closed) = (exchange.clone(), closed.clone());
        async move {
            let mut response = exchange.answer(request).await;
            // A load balancer never closes a busy connection, and would keep a replaced gateway process alive for ever.
            if closed.has_changed().unwrap_or(true) && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, !>(response)
        }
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
        () = until_withdrawn(&shared, &exchange.name) => {}
        () = until_stopping(&shared, Stopping::Now) => {}
    }
}

/// Returns when the replay is removed, or this is an edge and the cluster has taken its consent back.
async fn until_withdrawn(shared: &Shared, name: &str) {
    let mut routes = shared.routes.subscribe();
    let is_served =
        |network: &RouteNetwork| network.directory.replays_on(network.here).any(|(served, _)| served.as_str() == name);
    let _ = routes.wait_for(|table| !is_served(&table.network)).await.is_ok();
}

async fn until_stopping(shared: &Shared, urgency: Stopping) {
    let _ = shared.stopping.subscribe().wait_for(|now| *now == urgency || *now == Stopping::Now).await;
}
