//! Makes this node's report for the controller: at once after a change, and otherwise at every heartbeat.

use super::delivery::{Delivery, RETRY};
use super::software::Software;
use super::thin_lines::ThinLines;
use crate::backups::{Backups, status};
use crate::controller::ControllerHandle;
use crate::gateway::health::GatewayHealth;
use crate::host::command;
use crate::host::pace::calc_next_beat;
use crate::lease::Leases;
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::network::api_certificate::ApiCertificate;
use crate::network::lines::too_far::too_far;
use crate::network::peers::Peers;
use crate::network::reachability::Reachability;
use crate::storage::Pools;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::Record;
use pgstead_types::report::NodeReport;
use pgstead_types::report::update::awaits_positions;
use pgstead_types::timing::TimingConfig;
use pgstead_types::{Finding, FindingCode, NodeId, Tick};
use std::time::Duration;
use tokio::sync::watch;

/// A write of the record takes milliseconds, or a second on a busy disk.
const WRITE_TIME_MAX: Duration = Duration::from_secs(5);

/// What one report needs to know of the earlier ones.
#[derive(Default)]
struct Earlier {
    sequence: u64,
    /// The last check of the pools that went into a report.
    storage_look: u64,
    thin_lines: ThinLines,
}

pub struct Reporter {
    pub consensus: Consensus<TokioRuntime>,
    pub controller: ControllerHandle,
    pub peers: Peers,
    pub reports: Reports,
    pub gateway: GatewayHealth,
    pub storage: Pools,
    pub timing: TimingConfig,
    /// A random number that identifies this run of the daemon.
    pub session: u64,
    pub started_at: pgstead_types::WallTime,
    pub leases: Leases,
    pub instances: Instances,
    pub reachability: Reachability,
    pub software: Software,
    pub images: crate::images::Images,
    pub usage: crate::usage::Usage,
    pub history: crate::history::History,
    pub api_certificate: ApiCertificate,
    pub mesh: crate::mesh::Mesh,
    pub backups: Backups,
    pub hooks: crate::hooks::Hooks,
    pub server_logs: crate::server_logs::ServerLogs,
}

impl Reporter {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut leadership = self.consensus.watch_leadership();
        let mut parking = self.gateway.parking();
        let (controller, again) = (self.controller.clone(), self.reports.changed.clone());
        let delivery =
            Delivery::new(controller, self.peers.clone(), self.leases.clone(), self.reachability.clone(), again);
        let (mut earlier, mut told) = (Earlier::default(), None);
        loop {
            let (begun, raft) = (Tick::now(), self.consensus.leadership());
            parking.mark_unchanged();
            let mut delivered = false;
            if let Some(leader) = raft.leader {
                if told.replace((leader, raft.term)) != Some((leader, raft.term)) {
                    delivery.on_new_term();
                }
                let record = self.consensus.record();
                let report = self.make(&record, leader, &mut earlier).await;
                // A silent controller must not keep the first report from its successor.
                let mut successor = self.consensus.watch_leadership();
                delivered = tokio::select! {
                    biased;
                    delivered = delivery.send(report, leader, &record) => delivered,
                    Ok(_) = successor.wait_until(|now| now.leader.is_some_and(|other| other != leader)) => false,
                };
            }
            // Count the interval from the start of the last report. Otherwise a distant node would report less often and be suspected
            // sooner.
            let every = self.timing.heartbeat();
            let wait = if delivered { (begun + every).since(Tick::now()).min(calc_next_beat(every)) } else { RETRY };
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = self.reports.changed.notified() => {}
                () = self.awaited_position_moved() => {}
                () = self.storage.news().notified() => {}
                Ok(()) = parking.changed() => {}
                changed = leadership.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Waits until a WAL position moves for which a decision may wait. The other positions go with a heartbeat.
    async fn awaited_position_moved(&self) {
        loop {
            let moved = self.reports.moved().await;
            let record = self.consensus.record();
            if moved.iter().any(|member| awaits_positions(record.clusters.get(&member.cluster), member)) {
                return;
            }
        }
    }

    /// Findings about guards and the gateway that still run the binary from before an upgrade. They outlive the daemon's restart.
    async fn older_builds(&self, record: &Record) -> Vec<Finding> {
        let before = "still runs the program from before the last upgrade";
        let mut findings = Vec::new();
        if self.gateway.process().is_some_and(command::runs_another_build) {
            let text = format!("the gateway of this node {before}, until it is restarted");
            findings.push(Finding::info(FindingCode::GatewayOfOlderBuild, text).on_node(self.consensus.node()));
        }
        for (cluster, member) in record.clusters_on(self.consensus.node()) {
            if self.instances.guard(member.id).await.is_some_and(command::runs_another_build) {
                let text = format!("the guard of {} {before}, until it is restarted", member.name);
                findings.push(
                    Finding::info(FindingCode::GuardOfOlderBuild, text).on_cluster(cluster.id).on_member(member.id),
                );
            }
        }
        findings
    }

    /// The other voters record changes without this node, so nothing else shows that its disk hangs.
    fn hung_data_dir(&self) -> Option<Finding> {
        self.consensus.writing_since().filter(|since| Tick::now().since(*since) >= WRITE_TIME_MAX)?;
        let text = format!(
            "a write of the record to this node's `data_dir` has not returned for {} s. The node does not count towards the quorum, and \
             its members cannot take part in a failover. Check that disk",
            WRITE_TIME_MAX.as_secs()
        );
        Some(Finding::error(FindingCode::DataDirHangs, text).on_node(self.consensus.node()))
    }

    async fn make(&self, record: &Record, leader: NodeId, earlier: &mut Earlier) -> NodeReport {
        let (look, storage) = self.storage.seen_since(earlier.storage_look);
        if storage.is_some() {
            earlier.storage_look = look;
        }
        earlier.sequence += 1;
        let is_own = leader == self.consensus.node();
        let mut findings = self.gateway.findings();
        findings.extend(self.storage.findings());
        findings.extend(self.hung_data_dir());
        findings.extend(self.usage.findings());
        findings.extend(self.history.findings());
        findings.extend(self.server_logs.findings());
        findings.extend(self.images.findings(record, self.consensus.node()));
        findings.extend(self.mesh.findings(record));
        findings.extend(self.api_certificate.findings(self.consensus.node(), self.peers.clock()));
        findings.extend(self.older_builds(record).await);
        let round_trips = self.peers.round_trips();
        findings.extend(too_far(record, self.consensus.node(), &round_trips.settled(Tick::now()), &self.timing));
        let round_trip = if is_own { Some(Duration::ZERO) } else { round_trips.to(leader) };
        let backups = status::report(&self.backups, &mut findings);
        let hooks = self.hooks.report(record, &mut findings);
        let mut report = NodeReport {
            node: self.consensus.node(),
            session: self.session,
            sequence: earlier.sequence,
            revision: record.revision,
            members: self.reports.all(),
            findings,
            storage,
            round_trip_us: round_trip.and_then(|took| u64::try_from(took.as_micros()).ok()),
            usage: Some(self.usage.for_report()),
            version: Some(env!("CARGO_PKG_VERSION").to_string()),
            started_at: Some(self.started_at),
            software: self.software.latest(),
            addresses: self.gateway.addresses(&record.network),
            backups,
            dns: self.gateway.dns(),
            hooks,
            record_form: pgstead_types::record::FORM,
            trust: crate::network::own_trust::seen(&self.peers, record),
            parking: self.gateway.parking().borrow().clone(),
        };
        self.gateway.add_to(&mut report.trust);
        report.findings.extend(earlier.thin_lines.findings(record, report.node, &report.members, Tick::now()));
        report
    }
}
