//! Connects the daemon's services with each other, and starts their tasks. `node::run` decides the order.

use super::prepare_host::LocalHost;
use super::test_orders::{self, TestOrders};
use super::waits;
use crate::admin_requests::in_progress::forks::Forks;
use crate::admin_requests::node_backend::NodeBackend;
use crate::audit::Audit;
use crate::backups::peer_requests::Nodes;
use crate::backups::{self, Backups};
use crate::controller::raft_leader_death::ExitedDaemons;
use crate::controller::signs_of_life::Listener;
use crate::controller::{self, ControllerHandle, raft_leader_death, raft_membership, silent_hosts};
use crate::gateway::health::GatewayHealth;
use crate::gateway::process::GatewayFeed;
use crate::history::{History, Sampler};
use crate::hooks::Hooks;
use crate::host::command;
use crate::host::installations::Installations;
use crate::host::kept_postgres::KeptPostgres;
use crate::images::{Distribution, Images};
use crate::internal_routes::{self, Internal};
use crate::io_limits::{Divider, Groups};
use crate::lease::{Leases, RefusalQueues};
use crate::member::settings_check::SettingsCheck;
use crate::member::{NodeContext, supervise};
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::member_state::ordered_upkeep::OrderedUpkeep;
use crate::mesh::{self, Mesh};
use crate::network::api_certificate::ApiCertificate;
use crate::network::lines::LineWatch;
use crate::network::own_address::OwnAddress;
use crate::network::own_trust::OwnTrust;
use crate::network::peers::{PeerAddress, Peers};
use crate::network::reachability::Reachability;
use crate::network::tls::NodeCertificate;
use crate::network::{own_directory, pulses, server, tls};
use crate::pki;
use crate::pki::node_key::NodeSigner;
use crate::pki::validity::SigningClock;
use crate::reporting::report::Reporter;
use crate::reporting::software::Software;
use crate::runtimes::Egress;
use crate::storage::Pools;
use crate::tasks;
use crate::usage::{Measuring, Usage};
use crate::workers::fan_out::FanOut;
use crate::workers::pass_requests;
use anyhow::Context;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::lease::LeaseTimes;
use pgstead_types::timing::TimingConfig;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

/// The signal that turns true when the daemon's tasks must stop.
type Stop = watch::Receiver<bool>;

/// Updates the key list and the node's certificate from the record, and starts the task that keeps them so. Call this before the server
/// starts. Returns the certificate that the server presents.
pub fn start_own_trust(
    host: &LocalHost,
    consensus: &Consensus<TokioRuntime>,
    peers: &Peers,
    stop: &Stop,
) -> anyhow::Result<Arc<NodeCertificate>> {
    let mut trust = OwnTrust::new(&host.config, &host.layout, &host.identity, &host.saved_keys, peers)?;
    trust.follow(&consensus.record());
    let certificate = trust.certificate.clone();
    tasks::spawn(trust.run(consensus.clone(), stop.clone()));
    Ok(certificate)
}

/// Starts the controller and the watch for a dead Raft leader. The server must tell both of closed connections through the listeners.
pub fn start_controller(
    host: &LocalHost,
    consensus: &Consensus<TokioRuntime>,
    peers: &Peers,
    stop: &Stop,
) -> (ControllerHandle, server::CloseListeners) {
    let (reports, reports_closed) = mpsc::unbounded_channel();
    let (raft, raft_closed) = mpsc::unbounded_channel();
    let exited = ExitedDaemons::default();
    tasks::spawn(raft_leader_death::run(consensus.clone(), raft_closed, exited.clone(), peers.clone(), stop.clone()));
    let record = consensus.record();
    // A node that has just joined has no record yet, but its own file may name the lease.
    let own = LeaseTimes::of_ms(host.config.timing.lease_ms);
    waits::announce(&host.config.timing, record.deployment.as_ref().map_or(own, |_| record.base_lease()));
    let timing = host.config.timing;
    let policies = (waits::policy(&timing), waits::policy(&TimingConfig { suspicion_ms: None, ..timing }));
    let handle = controller::start(consensus.clone(), policies, peers, reports_closed, exited, stop.clone());
    (handle, server::CloseListeners { reports, raft })
}

/// A random number that identifies this run of the daemon in its reports.
pub fn new_session() -> anyhow::Result<u64> {
    u64::from_str_radix(&pki::random_secret().expose()[..16], 16).context("sixteen hexadecimal digits")
}

/// Starts the task that keeps a gateway process running and sends it the routes.
pub fn start_gateway(
    host: &LocalHost,
    consensus: &Consensus<TokioRuntime>,
    gateway: &GatewayHealth,
    lines: LineWatch,
    clock: SigningClock,
    stop: &Stop,
) -> anyhow::Result<()> {
    let LocalHost { config, layout, identity, .. } = host;
    let feed = GatewayFeed {
        layout: layout.clone(),
        config: config.gateway,
        listen: config.listen,
        dns_listen: config.dns.listen,
        node: identity.node,
        host: config.host.clone(),
        signer: pki::cluster::make_gateway_signer(&NodeSigner::new(identity.node, &identity.key_pem)?)?,
        clock,
        consensus: Some(consensus.clone()),
        lines,
        health: gateway.clone(),
    };
    tasks::spawn(feed.run(stop.clone()));
    Ok(())
}

/// The handles that several of the daemon's tasks share. Each task gets its own clones.
pub struct Services<'a> {
    host: &'a LocalHost,
    consensus: Consensus<TokioRuntime>,
    pub peers: Peers,
    pub gateway: GatewayHealth,
    pub lines: LineWatch,
    reachability: Reachability,
    controller: ControllerHandle,
    instances: Instances,
    storage: Pools,
    settings: SettingsCheck,
    audit: Audit,
    backups: Backups,
    history: History,
    usage: Usage,
    pub leases: Leases,
    refusal_requests: RefusalQueues,
    reports: Reports,
    ordered_upkeep: Option<OrderedUpkeep>,
    software: Software,
    images: Images,
    api_certificate: ApiCertificate,
    mesh: mesh::Exchange,
}

impl<'a> Services<'a> {
    #[expect(clippy::too_many_arguments, reason = "the services that start earlier")]
    pub fn new(
        host: &'a LocalHost,
        consensus: &Consensus<TokioRuntime>,
        peers: Peers,
        reachability: Reachability,
        controller: ControllerHandle,
        instances: Instances,
        storage: &Pools,
        mesh: Mesh,
    ) -> Self {
        let mesh = mesh::Exchange { mesh, consensus: consensus.clone(), peers: peers.clone() };
        let settings = SettingsCheck::new(host.runtimes.clone(), &host.layout.run(), instances.clone());
        let nodes = Nodes { consensus: consensus.clone(), peers: peers.clone(), ended: Default::default() };
        let backups = Backups::new(nodes, instances.clone());
        let audit = Audit::new(host.layout.journal(), consensus.clone(), peers.clone());
        Self {
            host,
            audit,
            usage: Usage::new(&host.config),
            history: History::new(&host.layout, consensus.clone(), peers.clone()),
            lines: LineWatch::new(host.identity.node, peers.clone()),
            gateway: GatewayHealth::new(host.identity.node, host.layout.gateway()),
            consensus: consensus.clone(),
            peers,
            reachability,
            controller,
            instances,
            storage: storage.clone(),
            settings,
            backups,
            leases: Leases::new(),
            refusal_requests: RefusalQueues::default(),
            reports: Reports::default(),
            ordered_upkeep: test_orders::socket().map(|_| OrderedUpkeep::default()),
            software: Software::default(),
            images: Images::new(&host.layout, host.runtimes.clone()),
            api_certificate: ApiCertificate::new(&host.config),
            mesh,
        }
    }

    /// Builds the backend of the public API.
    pub fn backend(&self, revision: watch::Receiver<u64>) -> NodeBackend {
        NodeBackend {
            consensus: self.consensus.clone(),
            controller: self.controller.clone(),
            peers: self.peers.clone(),
            ca_dates: Default::default(),
            revision,
            policy: waits::policy(&self.host.config.timing),
            instances: self.instances.clone(),
            storage: self.storage.clone(),
            admissions: Default::default(),
            replacements: Default::default(),
            chore_findings: Default::default(),
            autoscaler: Default::default(),
            forks: Forks::default(),
            webhook_sender: Arc::default(),
            audit: self.audit.clone(),
            backups: self.backups.clone(),
            usage: self.usage.clone(),
            kept_postgres: KeptPostgres::new(&self.host.layout, &self.host.postgres),
            runtimes: self.host.runtimes.clone(),
            images: self.images.clone(),
            links: Default::default(),
            history: self.history.clone(),
            mesh: self.mesh.clone(),
            lines: self.lines.clone(),
            gateway: self.gateway.clone(),
            reachability: self.reachability.clone(),
            settings: self.settings.clone(),
        }
    }

    /// Starts serving the public API and the internal routes on the daemon's port.
    pub fn start_server(
        &self,
        listener: TcpListener,
        certificate: Arc<NodeCertificate>,
        backend: &NodeBackend,
        close_listeners: server::CloseListeners,
        stop: &Stop,
    ) -> anyhow::Result<JoinHandle<()>> {
        let shared = Arc::new(backend.clone());
        let api = pgstead_api::router(shared.clone());
        let public = api.clone().merge(pgstead_console::router(api, shared));
        let public = pass_requests::around(public, self.consensus.clone(), self.peers.clone());
        let router = public.merge(internal_routes::router(Internal {
            fan_out: FanOut::start(&self.consensus, stop.clone()),
            backend: backend.clone(),
            reports: self.reports.clone(),
            listener: self.listener(),
            refusal_requests: self.refusal_requests.clone(),
        }));
        let router = router.merge(self.lines.router());
        let tls = tls::server(&self.host.identity.ca_pem, certificate, &self.peers.credentials().chain())?;
        let tls = self.api_certificate.serve(tls, self.peers.clock().clone(), stop.clone());
        Ok(tasks::spawn(server::serve(listener, tls, self.peers.keys().clone(), router, close_listeners, stop.clone())))
    }

    fn listener(&self) -> Listener {
        Listener { consensus: self.consensus.clone(), peers: self.peers.clone(), instances: self.instances.clone() }
    }

    /// Starts the tasks that announce this node's address, track the other nodes' reachability, and watch the lines.
    pub fn start_network_tasks(&self, stop: &Stop) {
        let address = OwnAddress {
            config: self.host.config.clone(),
            layout: self.host.layout.clone(),
            identity: self.host.identity.clone(),
            consensus: self.consensus.clone(),
            peers: self.peers.clone(),
            reachability: self.reachability.clone(),
        };
        tasks::spawn(address.run(stop.clone()));
        let joined_by = self.host.identity.peers.iter();
        let joined_by = joined_by.map(|peer| PeerAddress { node: peer.node, host: peer.host.clone(), port: peer.port });
        tasks::spawn(mesh::run(self.mesh.clone(), self.reachability.clone(), joined_by.collect(), stop.clone()));
        tasks::spawn(self.reachability.clone().run(
            self.consensus.clone(),
            self.peers.clone(),
            self.lines.clone(),
            stop.clone(),
        ));
        tasks::spawn(self.reachability.witness.clone().run(self.consensus.clone(), self.peers.clone(), stop.clone()));
        tasks::spawn(own_directory::follow(self.consensus.clone(), self.lines.clone(), stop.clone()));
        tasks::spawn(self.lines.clone().run(stop.clone()));
        if pulses::is_measured(&self.host.config.timing) {
            tasks::spawn(silent_hosts::run(self.listener(), self.controller.clone(), stop.clone()));
        }
    }

    /// Starts the tasks for Raft's voters, the audit, webhooks, the controller's chores, and this node's part in operations and backups.
    pub fn start_operations_and_backups(&self, backend: NodeBackend, stop: &Stop) {
        let (consensus, sender) = (&self.consensus, backend.webhook_sender.clone());
        tasks::spawn(raft_membership::run(consensus.clone(), self.peers.clone(), self.lines.clone(), stop.clone()));
        self.audit.start(stop);
        tasks::spawn(crate::webhooks::run(consensus.clone(), Arc::new(backend.clone()), sender, stop.clone()));
        let (chores, orders) = tokio::sync::mpsc::channel(1);
        tasks::spawn(crate::chores::run(backend.clone(), orders, stop.clone()));
        if let Some((socket, upkeep)) = test_orders::socket().zip(self.ordered_upkeep.clone()) {
            tasks::spawn(TestOrders { chores, upkeep, reports: self.reports.clone() }.serve(socket));
        }
        tasks::spawn(backend.clone().run_wakes(stop.clone()));
        tasks::spawn(backend.keep_postgres_copies(stop.clone()));
        tasks::spawn(backups::supervise(self.backups.clone(), stop.clone()));
    }

    /// Starts the tasks that list the host's software and fetch the record's images.
    pub fn start_software_and_images(&self, stop: &Stop) {
        let (consensus, instances) = (self.consensus.clone(), self.instances.clone());
        let postgres =
            Installations { by_major: self.host.postgres.clone(), passed_over: self.host.passed_over.clone() };
        let (images, reports) = (self.images.clone(), self.reports.clone());
        tasks::spawn(self.software.clone().run(consensus, instances, postgres, images, reports, stop.clone()));
        let distribution = Distribution {
            images: self.images.clone(),
            consensus: self.consensus.clone(),
            peers: self.peers.clone(),
            instances: self.instances.clone(),
            reports: self.reports.clone(),
            notes: self.host.layout.members(),
        };
        tasks::spawn(distribution.run(stop.clone()));
    }

    /// Starts the pools' maintenance, the sampling, and the supervisor that starts a task for each member. Returns the supervisor's task.
    pub fn start_pools_and_members(&self, session: u64, stop: &Stop) -> anyhow::Result<JoinHandle<()>> {
        let LocalHost { config, layout, identity, .. } = self.host;
        let shares = watch::Sender::default();
        let context = NodeContext {
            config: config.clone(),
            layout: layout.clone(),
            deployment: identity.deployment,
            consensus: self.consensus.clone(),
            storage: self.storage.clone(),
            runtimes: self.host.runtimes.clone(),
            egress: Egress::new(self.consensus.clone(), self.host.runtimes.clone(), layout.egress_file()),
            run_as: self.host.run_as,
            groups: Groups::find(config.cgroup.as_deref()),
            shares: shares.subscribe(),
            instances: self.instances.clone(),
            binary: command::own_binary().context("cannot find this binary's path")?,
            peers: self.peers.clone(),
            signer: NodeSigner::new(identity.node, &identity.key_pem)?,
            leases: self.leases.clone(),
            refusal_requests: self.refusal_requests.clone(),
            session,
            backups: self.backups.clone(),
            history: self.history.clone(),
            tried_sources: Default::default(),
            ordered_upkeep: self.ordered_upkeep.clone(),
        };
        tasks::spawn(self.storage.clone().run(stop.clone()));
        tasks::spawn(context.egress.clone().run(stop.clone()));
        let groups = context.groups.clone();
        let measuring = Measuring {
            usage: self.usage.clone(),
            consensus: self.consensus.clone(),
            instances: self.instances.clone(),
            group_of: Box::new(move |member| Some(groups.of(member).ok()?.path().to_path_buf())),
            peaks_directory: layout.peaks(),
        };
        tasks::spawn(measuring.run(stop.clone()));
        let divider = Divider {
            consensus: self.consensus.clone(),
            usage: self.usage.watch(),
            gateway: self.gateway.clone(),
            storage: self.storage.clone(),
            groups: context.groups.clone(),
            shares,
        };
        tasks::spawn(divider.run(stop.clone()));
        let sampler = Sampler {
            usage: self.usage.clone(),
            history: self.history.clone(),
            instances: self.instances.clone(),
            reports: self.reports.clone(),
            gateway: self.gateway.clone(),
        };
        tasks::spawn(sampler.run(stop.clone()));
        Ok(tasks::spawn(supervise(Arc::new(context), self.reports.clone(), stop.clone())))
    }

    /// Starts the hooks' task, and those that send reports and requests for leases to the controller. It consumes `self`, so that from here on only
    /// the running tasks hold handles to the daemon's services.
    pub fn start_reporter(self, session: u64, stop: &Stop) {
        let hooks = Hooks::new(&self.host.config.hooks.directory, self.host.identity.node);
        tasks::spawn(hooks.clone().run(self.consensus.clone(), self.reports.clone(), stop.clone()));
        let server_logs = crate::server_logs::ServerLogs::default();
        let (run, kept) = (self.host.layout.run(), self.host.layout.server_logs());
        tasks::spawn(server_logs.clone().run(self.consensus.clone(), run, kept, stop.clone()));
        let renewer = crate::reporting::renewer::Renewer {
            consensus: self.consensus.clone(),
            controller: self.controller.clone(),
            peers: self.peers.clone(),
            reports: self.reports.clone(),
            leases: self.leases.clone(),
        };
        tasks::spawn(renewer.run(stop.clone()));
        let reporter = Reporter {
            server_logs,
            hooks,
            consensus: self.consensus,
            controller: self.controller,
            peers: self.peers,
            reports: self.reports,
            gateway: self.gateway,
            storage: self.storage,
            timing: self.host.config.timing,
            started_at: pgstead_types::WallTime::now(),
            software: self.software,
            images: self.images,
            usage: self.usage,
            history: self.history,
            api_certificate: self.api_certificate,
            mesh: self.mesh.mesh,
            session,
            leases: self.leases,
            instances: self.instances,
            reachability: self.reachability,
            backups: self.backups,
        };
        tasks::spawn(reporter.run(stop.clone()));
    }
}
