//! `pgstead node run`: starts the parts of the daemon in the order in which they need each other, and stops them again.

mod open_pools;
mod open_raft_store;
mod prepare_host;
mod start_services;
mod test_orders;
mod waits;

pub use prepare_host::{bind_port, lock};

use crate::host::config::NodeConfig;
use crate::member_state::instances::Instances;
use crate::mesh::Mesh;
use crate::network::peers::Peers;
use crate::network::reachability::Reachability;
use crate::tasks;
use crate::workers::subscription::ExcerptTask;
use anyhow::{Context, bail};
use pgstead_consensus::{Consensus, TokioRuntime};
use prepare_host::LocalHost;
use start_services::Services;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// How long a stopping daemon waits for its server, and then again for the supervisor of its members.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long Postgres gets for its last checkpoint when the host shuts down.
const POSTGRES_STOP_TIME: Duration = Duration::from_secs(25);

/// Runs the daemon until it is told to stop. Postgres, the guards and the gateway keep running after that, unless the host has announced
/// its shutdown.
pub async fn run(config: NodeConfig) -> anyhow::Result<()> {
    // `host` holds the lock on the data directory. It comes first, so that it is dropped last.
    let host = LocalHost::open(config).await?;
    let listener = host.listen().await?;
    let drivers = open_pools::open_drivers(&host).await?;

    // The quorum may need the mesh, so it comes up before Raft.
    let mesh = Mesh::restore(&host.config, &host.layout, host.identity.node).await;
    let peers = host.peers()?;
    let consensus = open_raft_store::open(&host, peers.clone()).await?;
    let excerpt = ExcerptTask::restore(&consensus, &peers, &host.layout, &host.identity);
    let me = host.identity.node;
    if consensus.record().removed_nodes.contains(&me) || peers.keys().is_removed(me) {
        mesh.remove_device().await;
        bail!(Removed);
    }
    if let Err(why) = check_not_cloned(&host, &consensus, &peers).await {
        consensus.stop().await;
        return Err(why);
    }
    let reachability = Reachability::default();
    let (stopping, stop) = watch::channel(false);
    let certificate = start_services::start_own_trust(&host, &consensus, &peers, &stop)?;
    let (controller, close_listeners) = start_services::start_controller(&host, &consensus, &peers, &stop);

    let instances = Instances::default();
    let revision = open_raft_store::publish_revision(&consensus);
    let storage = open_pools::assemble(&host, drivers, &consensus, &instances);
    let services =
        Services::new(&host, &consensus, peers, reachability, controller, instances.clone(), &storage, mesh.clone());
    let backend = services.backend(revision);
    let serving = services.start_server(listener, certificate, &backend, close_listeners, &stop)?;

    open_raft_store::found_deployment(&host, &consensus).await?;
    tasks::spawn(excerpt.run(services.leases.clone(), stop.clone()));
    services.start_network_tasks(&stop);
    services.start_operations_and_backups(backend, &stop);

    let (gateway, lines) = (services.gateway.clone(), services.lines.clone());
    let session = start_services::new_session()?;
    services.start_software_and_images(&stop);
    let members = services.start_pools_and_members(session, &stop)?;
    let removed = services.peers.removed();
    let clock = services.peers.clock().clone();
    services.start_reporter(session, &stop);
    start_services::start_gateway(&host, &consensus, &gateway, lines, clock, &stop)?;

    announce_ready(&host);
    let outcome = wait_for_stop(&consensus, removed).await;
    let shuts_down = outcome.is_ok() && instances.expects_shutdown();
    if shuts_down || outcome.as_ref().is_err_and(|why| why.is::<Removed>()) {
        gateway.end().await;
    }
    let _ = stopping.send(true);
    let _ = tokio::time::timeout(STOP_TIMEOUT, serving).await;
    let _ = tokio::time::timeout(STOP_TIMEOUT, members).await;
    if outcome.as_ref().is_err_and(|why| why.is::<Removed>()) {
        mesh.remove_device().await;
    }
    consensus.stop().await;
    consensus
        .discard_log_if_forked(&host.layout.raft_store())
        .context("cannot discard this node's copy of the record")?;
    if shuts_down {
        instances.stop_all(POSTGRES_STOP_TIME).await;
        tracing::info!("the daemon, its Postgres and its gateway have stopped, because the host shuts down");
    } else {
        tracing::info!("the daemon has stopped; its Postgres, guards and gateway keep running");
    }
    outcome
}

/// Refuses to start at a new address while this node's daemon answers at the recorded one. Two hosts would then report, vote and run
/// members under one identity. This daemon does not serve requests yet, so it cannot be the one that answers.
async fn check_not_cloned(host: &LocalHost, consensus: &Consensus<TokioRuntime>, peers: &Peers) -> anyhow::Result<()> {
    let (record, config) = (consensus.record(), &host.config);
    let moved =
        record.nodes.get(&host.identity.node).filter(|held| (&held.host, held.port) != (&config.host, config.port));
    match moved {
        Some(held) if peers.answers(&held.into()).await => bail!(
            "node {} already runs at {}:{}, so {} is a copy of its data directory. Two hosts cannot be one node. To move the node, \
             stop its daemon there first. To add this host, empty its data_dir and its pools, and run `pgstead node join`",
            held.name,
            held.host,
            held.port,
            config.data_dir.display()
        ),
        _ => Ok(()),
    }
}

fn announce_ready(host: &LocalHost) {
    let LocalHost { config, identity, .. } = host;
    // Tell systemd that the start has finished. Without a service manager, this call does nothing.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    tracing::info!(node = %identity.node, name = %config.name, "the daemon runs on {}:{}", config.host, config.port);
}

/// The node has been removed from the deployment. It learns that from the record, or from another node's response, because the Raft
/// entry that removes it may never reach it.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node was removed from the deployment, so its daemon and gateway are stopping. To use this host again, \
     join it as a new node: run `pgstead token create` on another node, then `pgstead node join` here, with an \
     empty data_dir"
)]
pub struct Removed;

/// Returns `Ok` on SIGTERM or SIGINT, and an error if the node was removed or its Raft has failed.
async fn wait_for_stop(consensus: &Consensus<TokioRuntime>, mut removed: watch::Receiver<bool>) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (mut record, me) = (consensus.watch_record(), consensus.node());
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        Ok(_) = removed.wait_for(|removed| *removed) => bail!(Removed),
        Ok(_) = record.wait_until(|record| record.removed_nodes.contains(&me)) => bail!(Removed),
        // Raft stops on a full disk, or on a log entry from a newer version. The daemon must not continue with a frozen record.
        why = consensus.stopped() => bail!("this node cannot take part in the record any more: {why}"),
    }
}
