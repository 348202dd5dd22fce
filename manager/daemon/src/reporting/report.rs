//! Sends this node's report to the controller: at once after a change, and otherwise at every heartbeat.

use super::software::Software;
use super::thin_lines::ThinLines;
use crate::backups::{Backups, status};
use crate::controller::{Arrived, ControllerHandle, lease_grants};
use crate::gateway::health::GatewayHealth;
use crate::host::command;
use crate::lease::{HeldLease, Leases};
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::network::api_certificate::ApiCertificate;
use crate::network::lines::too_far::too_far;
use crate::network::peers::{Lane, NO_QUORUM, PeerAddress, Peers};
use crate::network::reachability::Reachability;
use crate::storage::Pools;
use pgstead_agent::lease::renews_lease;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::lease::LeaseGrant;
use pgstead_types::record::Record;
use pgstead_types::report::NodeReport;
use pgstead_types::software::SoftwareSeen;
use pgstead_types::timing::TimingConfig;
use pgstead_types::{Finding, NodeId, Tick};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The time limit for sending a report, plus one round trip. One hanging report and its retry take much less than the silence after which
/// the controller suspects a node.
const SEND_TIMEOUT: Duration = Duration::from_millis(700);
/// How soon a report is sent again after its delivery has failed.
const RETRY: Duration = Duration::from_millis(100);
/// From this round trip on, a report does not wait for the answer to the previous one. Nearer nodes wait, which spares a busy controller.
const FAR: Duration = Duration::from_millis(5);
/// The most unanswered reports to a far controller. A promise makes about five.
const IN_FLIGHT_MAX: usize = 16;

/// Which storage inventory the controller last received. The inventory may be large, so reports omit it while it is unchanged.
#[derive(Default)]
struct StorageSent {
    /// The controller that last received this node's storage inventory, and its Raft term. A controller forgets all reports in a new term,
    /// so the inventory is then sent again.
    controller: Option<(NodeId, u64)>,
    look: u64,
    /// The number of reports since the inventory was last sent.
    since: u32,
}

/// An unchanged storage inventory is sent again after this many reports, in case the controller has lost it.
const RESEND_EVERY: u32 = 10;

/// Reports in flight share it.
#[derive(Clone, Default)]
struct SharedStorageSent(Arc<Mutex<StorageSent>>);

impl SharedStorageSent {
    fn look_for(&self, controller: (NodeId, u64)) -> u64 {
        let mut sent = self.0.lock().expect("nothing panics while it holds the state");
        sent.since += 1;
        if sent.controller == Some(controller) && sent.since < RESEND_EVERY { sent.look } else { 0 }
    }
    fn told(&self, controller: (NodeId, u64), look: u64, said: bool) {
        if said {
            let mut sent = self.0.lock().expect("nothing panics while it holds the state");
            *sent = StorageSent { controller: Some(controller), look, since: 0 };
        }
    }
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
    pub leases: Leases,
    pub instances: Instances,
    pub reachability: Reachability,
    pub software: Software,
    pub usage: crate::usage::Usage,
    pub api_certificate: ApiCertificate,
    pub mesh: crate::mesh::Mesh,
    pub backups: Backups,
    pub hooks: crate::hooks::Hooks,
}

impl Reporter {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut leadership = self.consensus.watch_leadership();
        let mut parking = self.gateway.parking();
        let (mut sequence, mut thin_lines) = (0, ThinLines::default());
        let (told, in_flight) = (SharedStorageSent::default(), Arc::new(Semaphore::new(IN_FLIGHT_MAX)));
        loop {
            sequence += 1;
            let begun = Tick::now();
            parking.mark_unchanged();
            let delivered = self.send(sequence, &told, &in_flight, &mut thin_lines).await;
            // Count the interval from the start of the last report. Otherwise a distant node would report less often and be suspected
            // sooner.
            let wait = if delivered { (begun + self.timing.heartbeat()).since(Tick::now()) } else { RETRY };
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = self.reports.changed.notified() => {}
                () = self.storage.news().notified() => {}
                Ok(()) = parking.changed() => {}
                changed = leadership.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Findings about guards and the gateway that still run the binary from before an upgrade. They outlive the daemon's restart.
    async fn older_builds(&self, record: &Record) -> Vec<Finding> {
        let before = "still runs the program from before the last upgrade";
        let mut findings = Vec::new();
        if self.gateway.process().is_some_and(command::runs_another_build) {
            let text = format!("the gateway of this node {before}, until it is restarted");
            findings.push(Finding::info("gateway_of_older_build", text).on_node(self.consensus.node()));
        }
        for (cluster, member) in record.clusters_on(self.consensus.node()) {
            if self.instances.guard(member.id).await.is_some_and(command::runs_another_build) {
                let text = format!("the guard of {} {before}, until it is restarted", member.name);
                findings.push(Finding::info("guard_of_older_build", text).on_cluster(cluster.id).on_member(member.id));
            }
        }
        findings
    }

    async fn send(
        &self,
        sequence: u64,
        told: &SharedStorageSent,
        in_flight: &Arc<Semaphore>,
        thin_lines: &mut ThinLines,
    ) -> bool {
        let leadership = self.consensus.leadership();
        let Some(leader) = leadership.leader else { return false };
        let controller = (leader, leadership.term);
        let record = self.consensus.record();
        let (look, storage) = self.storage.seen_since(told.look_for(controller));
        let says = storage.is_some();
        let software = self.software.news_for(controller);
        let is_own = leader == self.consensus.node();
        let mut findings = self.gateway.findings();
        findings.extend(self.storage.findings());
        findings.extend(self.usage.findings());
        findings.extend(self.mesh.findings(&record));
        findings.extend(self.api_certificate.findings(self.consensus.node(), self.peers.clock()));
        findings.extend(self.older_builds(&record).await);
        let round_trips = self.peers.round_trips();
        findings.extend(too_far(&record, self.consensus.node(), &round_trips.settled(Tick::now()), &self.timing));
        let round_trip = if is_own { Some(Duration::ZERO) } else { round_trips.to(leader) };
        let backups = status::report(&self.backups, &mut findings);
        let hooks = self.hooks.report(&record, &mut findings);
        let mut report = NodeReport {
            node: self.consensus.node(),
            session: self.session,
            sequence,
            revision: record.revision,
            members: self.reports.all(),
            findings,
            storage,
            round_trip_us: round_trip.and_then(|took| u64::try_from(took.as_micros()).ok()),
            usage: Some(self.usage.for_report()),
            version: Some(env!("CARGO_PKG_VERSION").to_string()),
            software: software.as_ref().map(|(_, seen)| Arc::clone(seen)),
            addresses: self.gateway.addresses(&record.network),
            backups,
            dns: self.gateway.dns(),
            hooks,
            record_form: pgstead_types::record::FORM,
            trust: crate::network::own_trust::seen(&self.peers, &record),
            parking: self.gateway.parking().borrow().clone(),
        };
        self.gateway.add_to(&mut report.trust);
        let sent = Tick::now();
        report.findings.extend(thin_lines.findings(&record, report.node, &report.members, sent));
        let asks = asks_for_lease(&record, &report) && self.leases.is_due(sent, crate::lease::times(&record));
        if is_own {
            let arrived = Arrived { report, at: sent, connection: 0, grant: None };
            if asks {
                let (controller, leases) = (self.controller.clone(), self.leases.clone());
                let grant = async move { lease_grants::of_own_node(&controller, arrived).await };
                tokio::spawn(async move { take(&leases, sent, grant.await) });
            } else {
                self.controller.arrived(arrived);
            }
            told.told(controller, look, says);
            tell_software(&self.software, controller, software);
            return true;
        }
        let Some(node) = record.nodes.get(&leader) else { return false };
        let to = PeerAddress { node: leader, host: node.host.clone(), port: node.port };
        let body = match serde_json::to_vec(&report) {
            Ok(body) => body,
            Err(error) => {
                tracing::error!(%error, "a report cannot be written");
                return false;
            }
        };
        let limit = self.peers.with_round_trips(SEND_TIMEOUT, 1, leader);
        if asks {
            // A lease grant waits for the Raft quorum. Send in the background, so that the next report is not delayed.
            let (peers, leases, reports) = (self.peers.clone(), self.leases.clone(), self.reports.clone());
            let reachability = self.reachability.clone();
            tokio::spawn(async move {
                let limit = lease_grants::GRANT_TIME_MAX + limit;
                let answer = peers.post_json(&to, Lane::Report, "/internal/report?lease=true", body, limit).await;
                let answer = answer.ok().filter(|answer| answer.status().is_success());
                answer.iter().for_each(|answer| note_quorum(&reachability, answer));
                if answer.is_none() {
                    tokio::time::sleep(RETRY).await;
                    reports.changed.notify_one();
                }
                take(&leases, sent, answer.and_then(|answer| serde_json::from_slice(answer.body()).ok()));
            });
            return true;
        }
        let (peers, reachability) = (self.peers.clone(), self.reachability.clone());
        let (told, own_software) = (told.clone(), self.software.clone());
        let delivery = async move {
            let answer = peers.post_json(&to, Lane::Report, "/internal/report", body, limit).await;
            let answer = answer.inspect_err(|error| tracing::debug!(%error, "cannot report to the controller"));
            let Ok(answer) = answer else { return false };
            note_quorum(&reachability, &answer);
            if answer.status().is_success() {
                told.told(controller, look, says);
                tell_software(&own_software, controller, software);
            }
            answer.status().is_success()
        };
        if round_trip.is_none_or(|took| took < FAR) {
            return delivery.await;
        }
        // A promise must not wait for the answer to the report before it. The controller ignores a report that a later one has overtaken.
        let (permit, changed) = (in_flight.clone().acquire_owned().await, self.reports.changed.clone());
        tokio::spawn(async move {
            if !delivery.await {
                tokio::time::sleep(RETRY).await;
                changed.notify_one();
            }
            drop(permit);
        });
        true
    }
}

/// Notes whether the controller's response says that it has no quorum. A controller that reaches this node may still reach too few voters.
fn note_quorum(reachability: &Reachability, answer: &http::Response<bytes::Bytes>) {
    let why = answer.headers().get(&NO_QUORUM).and_then(|why| why.to_str().ok());
    reachability.note_controller_quorum(why.map(str::to_string));
}

fn tell_software(software: &Software, controller: (NodeId, u64), said: Option<(u64, Arc<SoftwareSeen>)>) {
    if let Some((change, _)) = said {
        software.told(controller, change);
    }
}

/// Whether this node hosts a leader that needs its lease renewed. Other nodes ask for no lease.
fn asks_for_lease(record: &Record, report: &NodeReport) -> bool {
    let counted = |member| report.members.iter().any(|seen| seen.member == member && seen.lease.is_some());
    record.clusters_on(report.node).any(|(cluster, member)| renews_lease(cluster, member.id, counted(member.id)))
}

/// Stores the controller's answer to a lease request. A granted lease runs from the time at which the report was sent.
fn take(leases: &Leases, sent: Tick, grant: Option<LeaseGrant>) {
    match grant {
        Some(grant) => {
            let end = sent + Duration::from_millis(grant.lease_ms);
            leases.granted(HeldLease { end, revision: grant.revision });
        }
        None => leases.was_not_granted(),
    }
}
