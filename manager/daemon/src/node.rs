//! `pgstead node run`: puts the rooms together. The order of starting is that of need: folders, record, port, controller,
//! members, gateway.

use crate::backups::calls::Nodes;
use crate::backups::{self, Backups};
use crate::controller;
use crate::controller::raft_leader_death::ExitedDaemons;
use crate::controller::{certificates, raft_leader_death, raft_membership};
use crate::gateway::process::{GatewayFeed, GatewayHealth};
use crate::host::config::{NodeConfig, Pool, PoolConfig, user_named};
use crate::host::files::{DirectoryLock, Layout};
use crate::host::identity::{Founding, NodeIdentity};
use crate::host::{command, files, identity};
use crate::internal_routes;
use crate::internal_routes::Internal;
use crate::io_limits::Groups;
use crate::lease::{Leases, RefusalQueues};
use crate::member::settings_check::SettingsCheck;
use crate::member::{NodeContext, supervise};
use crate::member_state::instances::Instances;
use crate::member_state::reports::Reports;
use crate::network::own_address::OwnAddress;
use crate::network::peers::Peers;
use crate::network::raft_transport::RaftTransport;
use crate::network::reachability::Reachability;
use crate::network::tls::NodeCertificate;
use crate::network::{region_links, server, tls};
use crate::operator::context::NodeBackend;
use crate::operator::memory::drains::Draining;
use crate::operator::memory::drills::Drills;
use crate::operator::memory::forks::Forks;
use crate::operator::memory::rollbacks::Places;
use crate::pki;
use crate::reporting::report::Reporter;
use crate::reporting::software::Software;
use crate::storage::{LateDriver, Pools, Storage};
use anyhow::{Context, bail};
use backon::{ExponentialBuilder, Retryable};
use pgstead_consensus::{
    Consensus, Flush, LogPolicy, OpenOptions, ProposeError, RaftAddress, RecoveryError, StoreAt, Timing, TokioRuntime,
    start_anew,
};
use pgstead_core::Policy;
use pgstead_replication::RunAs;
use pgstead_types::record::Command;
use pgstead_types::{NodeId, Tick, WallTime};
use pgstead_volumes::VolumeDriver;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(200);
const LOCK_PATIENCE: Duration = Duration::from_secs(3);
/// For all pools together. They open within a second or two; after a power failure it may be minutes, and systemd ends a start that takes 90 s.
const POOLS_PATIENCE: Duration = Duration::from_secs(10);

/// Runs the daemon until it is told to stop. Postgres, guards and the gateway go on after it.
pub async fn run(config: NodeConfig) -> anyhow::Result<()> {
    let layout = Layout::new(&config.data_dir);
    let identity: NodeIdentity = files::read_json(&layout.identity())
        .with_context(|| format!("cannot read {}", layout.identity().display()))?
        .with_context(|| {
            let data_dir = config.data_dir.display();
            format!("{data_dir} is not a node's directory yet; run `pgstead init` on the first host, `pgstead node join` on the others")
        })?;
    layout.ensure().context("cannot create the data directory's subdirectories")?;
    let _lock = lock(&layout, &config).await?;
    let run_as = run_as(&config)?;
    let postgres = postgres(&config)?;
    // Bound before anything is promised to anyone: a taken port ends the start with one sentence.
    let listener = TcpListener::bind((config.listen_host(), config.port)).await.with_context(|| {
        format!(
            "cannot listen on {}:{}; is another program using the port, or does the address not belong to this host? \
             Behind NAT, set `listen` in node.toml",
            config.listen_host(),
            config.port
        )
    })?;
    let drivers = open_pools(&config, &layout, identity.node).await?;

    let peers = Peers::new(tls::client(&identity.ca_pem, &identity.pair())?)
        .listening_on(identity.node, config.local_address());
    let consensus = open_consensus(&config, &layout, &identity, peers.clone()).await?;
    if consensus.record().removed_nodes.contains(&identity.node) {
        bail!(Removed);
    }
    let reachability = Reachability::default();
    let mut address = OwnAddress {
        config: config.clone(),
        layout: layout.clone(),
        identity: identity.clone(),
        consensus: consensus.clone(),
        peers: peers.clone(),
        certificate: NodeCertificate::new(&identity.ca_pem, &identity.pair())?,
        reachability: reachability.clone(),
    };
    address.certify()?;
    let (stopping, stop) = watch::channel(false);
    let (report_ends, closed) = mpsc::unbounded_channel();
    let (raft_ends, raft_closed) = mpsc::unbounded_channel();
    let ends = server::CloseListeners { reports: report_ends, raft: raft_ends };
    let ended = ExitedDaemons::default();
    tokio::spawn(raft_leader_death::run(
        consensus.clone(),
        raft_closed,
        ended.clone(),
        peers.round_trips().clone(),
        stop.clone(),
    ));
    let suspicion = Duration::from_millis(config.timing.suspicion_ms());
    let policy = Policy { suspicion, ..Policy::default() };
    let controller =
        controller::start(consensus.clone(), policy, peers.round_trips().clone(), closed, ended, stop.clone());

    let instances = Instances::default();
    let (leases, refusal_requests) = (Leases::new(), RefusalQueues::default());
    let (revision_sender, revision) = watch::channel(0);
    tokio::spawn(publish_revision(consensus.clone(), revision_sender));
    let news = Arc::default();
    let pool = |(of, volumes): (&PoolConfig, Arc<dyn VolumeDriver>)| Storage {
        volumes,
        consensus: consensus.clone(),
        instances: instances.clone(),
        deployment: identity.deployment,
        pool: of.name.clone(),
        class: of.class().to_string(),
        seen: Arc::default(),
        look: Arc::default(),
        news: Arc::clone(&news),
        copies: Arc::default(),
        backups: layout.pool_backups(&of.name),
    };
    let storage = Pools::new(config.pool.iter().zip(drivers).map(pool).collect());
    let settings = SettingsCheck::new(&postgres, run_as, &layout.run(), instances.clone());
    let backups = Backups::new(Nodes { consensus: consensus.clone(), peers: peers.clone() }, instances.clone());
    let backend = NodeBackend {
        consensus: consensus.clone(),
        controller: controller.clone(),
        peers: peers.clone(),
        revision,
        policy,
        instances: instances.clone(),
        storage: storage.clone(),
        draining: Draining::default(),
        places: Places::default(),
        forks: Forks::default(),
        backups: backups.clone(),
        drills: Drills::default(),
        reachability: reachability.clone(),
        settings: settings.clone(),
    };
    let router = pgstead_api::router(Arc::new(backend.clone())).merge(internal_routes::router(Internal {
        consensus: consensus.clone(),
        controller: controller.clone(),
        instances: instances.clone(),
        refusal_requests: refusal_requests.clone(),
        storage: storage.clone(),
        peers: peers.clone(),
        reachability: reachability.clone(),
        backups: backups.clone(),
        settings,
    }));
    let tls = tls::server(&identity.ca_pem, address.certificate.clone())?;
    let serving = tokio::spawn(server::serve(listener, tls, router, ends, stop.clone()));

    found(&config, &layout, &identity, &consensus).await?;
    tokio::spawn(address.run(stop.clone()));
    tokio::spawn(reachability.clone().run(consensus.clone(), peers.clone(), stop.clone()));
    tokio::spawn(region_links::keep_open(consensus.clone(), peers.clone(), stop.clone()));
    tokio::spawn(raft_membership::run(consensus.clone(), stop.clone()));
    tokio::spawn(certificates::run(consensus.clone(), stop.clone()));
    tokio::spawn(backend.clone().drain(stop.clone()));
    tokio::spawn(backend.clone().run_drills(stop.clone()));
    tokio::spawn(backups::supervise(backups.clone(), stop.clone()));
    tokio::spawn(backend.take_places(stop.clone()));

    let reports = Reports::default();
    let gateway = GatewayHealth::default();
    let session =
        u64::from_str_radix(&pki::random_secret().expose()[..16], 16).context("sixteen hexadecimal digits")?;
    let software = Software::default();
    tokio::spawn(software.clone().run(consensus.clone(), instances.clone(), postgres.clone(), stop.clone()));
    let context = NodeContext {
        config: config.clone(),
        layout: layout.clone(),
        deployment: identity.deployment,
        consensus: consensus.clone(),
        storage: storage.clone(),
        postgres,
        run_as,
        groups: Groups::find(config.cgroup.as_deref()),
        instances: instances.clone(),
        binary: command::own_binary().context("cannot find this binary's path")?,
        peers: peers.clone(),
        leases: leases.clone(),
        refusal_requests,
        session,
        backups: backups.clone(),
    };
    tokio::spawn(storage.clone().run(stop.clone()));
    let members = tokio::spawn(supervise(Arc::new(context), reports.clone(), stop.clone()));
    let removed = peers.removed();
    let reporter = Reporter {
        consensus: consensus.clone(),
        controller,
        peers,
        reports,
        gateway: gateway.clone(),
        storage: storage.clone(),
        timing: config.timing,
        software,
        session,
        leases,
        instances,
        reachability,
        backups,
    };
    tokio::spawn(reporter.run(stop.clone()));
    let feed = GatewayFeed {
        layout,
        config: config.gateway,
        listen: config.listen,
        node: identity.node,
        consensus: consensus.clone(),
        health: gateway.clone(),
    };
    tokio::spawn(feed.run(stop.clone()));

    // A service manager may be waiting; without one this does nothing.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    tracing::info!(node = %identity.node, name = %config.name, "the daemon runs on {}:{}", config.host, config.port);
    let outcome = until_told(&consensus, removed).await;
    if outcome.as_ref().is_err_and(|why| why.is::<Removed>()) {
        gateway.end().await;
    }
    let _ = stopping.send(true);
    let _ = tokio::time::timeout(Duration::from_secs(5), serving).await;
    let _ = tokio::time::timeout(Duration::from_secs(5), members).await;
    consensus.stop().await;
    tracing::info!("the daemon has stopped; its Postgres, guards and gateway keep running");
    outcome
}

/// A daemon that was just killed may take a moment to be gone.
async fn lock(layout: &Layout, config: &NodeConfig) -> anyhow::Result<DirectoryLock> {
    let begun = Tick::now();
    loop {
        if let Some(lock) = DirectoryLock::take(&layout.lock()).context("cannot lock the data directory")? {
            return Ok(lock);
        }
        if Tick::now().since(begun) > LOCK_PATIENCE {
            bail!("another daemon runs on {}; stop it first", config.data_dir.display());
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// The record may say so, or another node: what removes a node may be the first that no longer reaches it.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node was removed from the deployment, so its daemon and gateway are stopping. To use this host again, \
     join it as a new node: run `pgstead token create` on another node, then `pgstead node join` here, with an \
     empty data_dir"
)]
pub struct Removed;

async fn until_told(consensus: &Consensus<TokioRuntime>, mut removed: watch::Receiver<bool>) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (mut record, me) = (consensus.watch_record(), consensus.node());
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        Ok(_) = removed.wait_for(|removed| *removed) => bail!(Removed),
        Ok(_) = record.wait_until(|record| record.removed_nodes.contains(&me)) => bail!(Removed),
        // A full disk, or a log written by a newer version: going on would only pretend.
        why = consensus.stopped() => bail!("this node cannot take part in the record any more: {why}"),
    }
}

fn run_as(config: &NodeConfig) -> anyhow::Result<Option<RunAs>> {
    let Some(name) = config.run_as.as_deref().filter(|_| rustix::process::geteuid().is_root()) else { return Ok(None) };
    let user = user_named(name)
        .with_context(|| format!("run_as names the user {name:?}, which does not exist on this host; create it"))?;
    Ok(Some(RunAs { uid: user.uid, gid: user.gid }))
}

fn postgres(config: &NodeConfig) -> anyhow::Result<BTreeMap<u16, PathBuf>> {
    let mut found = BTreeMap::new();
    for bin in &config.postgres_bin {
        let major = command::postgres_major(bin)
            .map_err(anyhow::Error::msg)
            .context("postgres_bin does not point to a usable Postgres")?;
        found.insert(major, bin.clone());
    }
    Ok(found)
}

/// In the order of the configuration. One that takes long to open, or that cannot be used, keeps nobody from the others, and the node from
/// nothing else: it may be a voter. Only the first start waits for all of them, and ends where none can be used, as the configuration will
/// be wrong.
async fn open_pools(config: &NodeConfig, layout: &Layout, node: NodeId) -> anyhow::Result<Vec<Arc<dyn VolumeDriver>>> {
    let mut begun = Vec::new();
    for of in &config.pool {
        let mut pool = of.pool(&config.data_dir).map_err(anyhow::Error::msg)?;
        if let Pool::Lvm(lvm) = &mut pool {
            lvm.node = Some(node);
        }
        begun.push((of, LateDriver::begin(&of.name, pool)));
    }
    let (is_first, since) = (!layout.record_made().exists(), Tick::now());
    let (mut drivers, mut failed): (Vec<Arc<dyn VolumeDriver>>, Vec<anyhow::Error>) = (Vec::new(), Vec::new());
    for (of, late) in begun {
        let mut outcome = late.outcome(POOLS_PATIENCE.saturating_sub(Tick::now().since(since))).await;
        while is_first && outcome.is_none() {
            // systemd would end a start that says nothing for longer than that.
            let more = u32::try_from(3 * POOLS_PATIENCE.as_micros()).unwrap_or(u32::MAX);
            let _ = sd_notify::notify(&[sd_notify::NotifyState::ExtendTimeoutUsec(more)]);
            outcome = late.outcome(POOLS_PATIENCE).await;
        }
        match outcome {
            Some(Ok(driver)) => drivers.push(driver),
            Some(Err(why)) => {
                tracing::error!(pool = %of.name, "the pool cannot be used, and is tried again: {why}");
                drivers.push(Arc::new(late));
                failed.push(anyhow::Error::msg(why).context(format!("cannot use pool {}", of.name)));
            }
            None => {
                tracing::warn!(pool = %of.name, "the pool is still being opened; the node starts without it");
                drivers.push(Arc::new(late));
            }
        }
    }
    match failed.len() == drivers.len() && is_first {
        true => Err(failed.into_iter().next().context("the configuration has no pool")?),
        false => Ok(drivers),
    }
}

async fn open_consensus(
    config: &NodeConfig,
    layout: &Layout,
    identity: &NodeIdentity,
    peers: Peers,
) -> anyhow::Result<Consensus<TokioRuntime>> {
    let file = layout.record().join("record.redb");
    if layout.record_made().exists() && !file.exists() {
        bail!(
            "{} has disappeared. A voter that has forgotten its votes could elect two leaders, so this node cannot \
             come back under its identity: join it as a new node, with an empty data_dir",
            file.display()
        );
    }
    if let Some(recovery) = identity.recovery.filter(|_| !layout.record_made().exists()) {
        match start_anew(StoreAt::File(file.clone()), identity.node, identity.deployment, recovery) {
            // An earlier start was cut short after it.
            Ok(()) | Err(RecoveryError::JoinedAlready(_)) => {}
            Err(error) => return Err(error).context("cannot create the record's store"),
        }
    }
    let options = OpenOptions {
        node: identity.node,
        deployment: identity.deployment,
        store: StoreAt::File(file),
        flush: Flush::WriterThread,
        transport: Arc::new(RaftTransport { peers }),
        timing: Timing {
            heartbeat: Duration::from_millis(config.timing.raft_heartbeat_ms),
            election_min: Duration::from_millis(config.timing.raft_election_ms_min),
            election_max: Duration::from_millis(config.timing.raft_election_ms_max),
            round_trip_max: config.timing.round_trip_max(),
        },
        log: LogPolicy::default(),
    };
    let consensus = Consensus::open(options).await.context("cannot open the record")?;
    files::write_durably(&layout.record_made(), b"").context("cannot mark the record as created")?;
    Ok(consensus)
}

/// The first node of a deployment founds the record at its first start. Cut short, it goes on at the next.
async fn found(
    config: &NodeConfig,
    layout: &Layout,
    identity: &NodeIdentity,
    consensus: &Consensus<TokioRuntime>,
) -> anyhow::Result<()> {
    let Some(founding): Option<Founding> =
        files::read_json(&layout.founding()).context("cannot read the deployment's initial state")?
    else {
        return Ok(());
    };
    let address = RaftAddress { host: config.host.clone(), port: config.port };
    // Done already when an earlier start was cut short after it.
    let _ = consensus.initialize(address).await;
    let at = WallTime::now();
    let node = identity::describe(config, identity.node, at)?;
    let command = Command::Found { at, deployment: founding.deployment, node };
    // It is being elected, which takes a moment.
    let patience =
        ExponentialBuilder::new().with_min_delay(RETRY).with_max_delay(Duration::from_secs(2)).without_max_times();
    let propose = || async {
        match consensus.record().deployment {
            Some(_) => Ok(()),
            None => consensus.propose(command.clone(), PROPOSE_TIMEOUT).await.map(|_| ()),
        }
    };
    propose
        .retry(patience)
        .when(|error| !matches!(error, ProposeError::Stopped { .. }))
        .await
        .context("cannot initialize the deployment")?;
    // The CA's key is in the record from here on.
    std::fs::remove_file(layout.founding()).context("cannot remove the file with the deployment's initial state")
}

async fn publish_revision(consensus: Consensus<TokioRuntime>, revision: watch::Sender<u64>) {
    let mut record = consensus.watch_record();
    loop {
        let _ = revision.send(record.get().revision);
        if record.changed().await.is_err() {
            return;
        }
    }
}
