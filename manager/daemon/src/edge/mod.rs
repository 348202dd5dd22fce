//! The daemon of an edge. It pings the nodes, keeps the newest directory, and feeds a gateway with it. It has no record and no Postgres.

mod health_routes;
mod saved_directory;
mod status;

use crate::gateway::health::GatewayHealth;
use crate::gateway::process::GatewayFeed;
use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use crate::host::saved_keys::SavedKeys;
use crate::network::lines::LineWatch;
use crate::network::peers::Peers;
use crate::network::server::{self, CloseListeners};
use crate::network::tls::{self, NodeCertificate};
use crate::node::{Removed, bind_port, lock};
use crate::pki;
use crate::tasks;
use anyhow::Context;
use saved_directory::SavedDirectory;
use status::Status;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

/// Runs the daemon until it is told to stop. The gateway keeps running after that, unless the edge was removed.
pub async fn run(config: NodeConfig) -> anyhow::Result<()> {
    let layout = Layout::new(&config.data_dir);
    layout.ensure().context("cannot create the data directory's subdirectories")?;
    let _lock = lock(&layout, &config).await?;
    let unreadable = || format!("cannot read {}", layout.edge_identity().display());
    let identity: NodeIdentity =
        files::read_json(&layout.edge_identity()).with_context(unreadable)?.with_context(unreadable)?;
    let (me, signer) = (identity.node, identity.signer()?);
    let listener = bind_port(&config).await?;
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);

    let peers = Peers::new(&identity, &SavedKeys::default())?;
    let lines = LineWatch::new(me, peers.clone());
    let saved = SavedDirectory::load(me, layout.directory(), lines.clone(), peers.keys().clone())?;
    let gateway = GatewayHealth::new(me, layout.gateway());
    let status = Status { me, config: config.clone(), lines: lines.clone(), gateway: gateway.clone() };
    let feed = GatewayFeed {
        layout: layout.clone(),
        config: config.gateway,
        listen: config.listen,
        dns_listen: config.dns.listen,
        node: me,
        host: config.host.clone(),
        signer: pki::cluster::make_gateway_signer(&signer)?,
        clock: peers.clock().clone(),
        consensus: None,
        lines: lines.clone(),
        health: gateway.clone(),
    };
    let certificate = NodeCertificate::new(signer.root_pem(), &identity.pair())?;
    let tls = tls::server(signer.root_pem(), certificate, &identity.pair())?;
    // No node reports to an edge or sends it Raft's messages.
    let listeners = CloseListeners { reports: mpsc::unbounded_channel().0, raft: mpsc::unbounded_channel().0 };
    let (_stopping, stop) = watch::channel(false);
    let router = health_routes::router(status.clone());
    tasks::spawn(server::serve(listener, tls, peers.keys().clone(), router, listeners, stop.clone()));
    tasks::spawn(lines.run(stop.clone()));
    tasks::spawn(status.tell_nodes());
    tasks::spawn(feed.run(stop));

    // Without a service manager, this call does nothing.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    tracing::info!(edge = %me, name = %config.name, "the daemon of an edge runs on {}:{}", config.host, config.port);
    let mut told_removed = peers.removed();
    let is_removed = tokio::select! {
        _ = terminate.recv() => false,
        _ = interrupt.recv() => false,
        Ok(_) = told_removed.wait_for(|removed| *removed) => true,
        () = saved.follow_until_removed() => true,
    };
    if is_removed {
        gateway.end().await;
        return Err(Removed.into());
    }
    tracing::info!("the daemon has stopped; its gateway keeps running");
    Ok(())
}
