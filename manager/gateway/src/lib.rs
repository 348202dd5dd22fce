//! The Postgres connection proxy of a node, a process of its own. Clients connect to a cluster's address; the gateway
//! ends TLS, applies the cluster's rules, finds the right member, relays the session and cuts it when the leader changes.
//! It knows only what the daemon pushes to it (`pgstead_types::routes`) and serves on without the daemon.
//!
//! Start reading at `session`. What it promises to clients: `docs/connect/connections.md`.

mod addresses;
mod backend;
mod checks;
mod connections;
mod dns;
mod gateway;
mod handover;
mod health;
mod http_backends;
mod listener;
mod login;
mod options;
mod pool;
mod port_map;
pub mod processes;
mod protocol;
mod registry;
mod relay;
mod replay;
mod replicas;
mod route_watches;
mod routes_feed;
mod routing_table;
mod saved_routes;
mod session;
mod shared;
mod shared_port;
mod state;
mod state_dir;
mod tls;
mod tunnel;
mod wakes;

pub use addresses::netlink::Netlink;
pub use gateway::Gateway;
pub use handover::TakeOverError;
pub use options::GatewayOptions;
pub use routing_table::ROUTES_VERSION_MAX;
pub use state_dir::StateDirError;

use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// Threads for DNS look-ups and for saving the routes.
const BLOCKING_THREADS_MAX: usize = 4;

/// Runs a gateway until SIGTERM or SIGINT, or until it has handed over and has no clients. The caller has set up `tracing`.
pub fn gateway_main(options: GatewayOptions) -> ExitCode {
    ensure_descriptors();
    // One thread relays all sessions: waking a second one costs more than a small query does. TLS handshakes have their own thread.
    let runtime =
        tokio::runtime::Builder::new_current_thread().max_blocking_threads(BLOCKING_THREADS_MAX).enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(run(options)),
        Err(why) => Err(why.into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            let cause = std::error::Error::source(&why).map(ToString::to_string);
            tracing::error!(%why, cause, "the gateway cannot run");
            eprintln!("pgstead gateway: {why}{}", cause.map(|cause| format!(": {cause}")).unwrap_or_default());
            ExitCode::FAILURE
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    #[error(transparent)]
    TakeOver(#[from] TakeOverError),
    #[error("cannot start the runtime or wait for signals")]
    System(#[from] std::io::Error),
}

async fn run(options: GatewayOptions) -> Result<(), RunError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut gateway = Gateway::start(options).await?;
    tokio::select! {
        finished = gateway.finished() => finished?,
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!(connections = gateway.connections(), "stops");
    tokio::select! {
        () = gateway.shutdown() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

/// Two descriptors per connection: the soft limit of 1024 is a habit from `select(2)`, which nothing here uses.
fn ensure_descriptors() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    if let Err(why) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%why, "cannot raise the limit of open files");
    }
}
