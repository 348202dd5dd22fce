//! The controller's loop: receives reports, decides about the affected clusters, and proposes the changes to Raft. A slow proposal for one
//! cluster never delays another cluster. Without a quorum the loop waits.

use super::handle::{Arrived, ControllerHandle, View};
use super::lease_grants::{Asked, Granting, Round};
use super::raft_leader_death::ExitedDaemons;
use crate::network::round_trips::RoundTrips;
use crate::network::server::Closed;
use pgstead_consensus::{Consensus, ProposeError, TokioRuntime};
use pgstead_core::{Connection, Memory, Observed, Plan, Policy, decide};
use pgstead_types::lease::LeaseGrant;
use pgstead_types::record::{ClusterRecord, Command, Record};
use pgstead_types::{ClusterId, Finding, NodeId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// If the controller's own timer fires this late, its process was not running. The silence of other nodes in that time proves nothing.
const STALL: Duration = Duration::from_millis(400);
/// The longest sleep of the controller's loop. Silent nodes are noticed on this timer, so it is well below the suspicion time.
const TICK: Duration = Duration::from_millis(250);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

struct Controller {
    consensus: Consensus<TokioRuntime>,
    /// `configured_policy` has the configured time limits. `policy` adds the measured round trips between nodes to them.
    configured_policy: Policy,
    policy: Policy,
    round_trips: RoundTrips,
    view: Arc<Mutex<Option<Arc<View>>>>,
    observed: Observed,
    /// The daemons that this node saw exit before it became the controller.
    ended: ExitedDaemons,
    /// The id of the connection on which each node sends its reports.
    connections: BTreeMap<NodeId, u64>,
    memories: BTreeMap<ClusterId, Memory>,
    wake: BTreeMap<ClusterId, Tick>,
    findings: BTreeMap<ClusterId, Vec<Finding>>,
    /// The clusters that need a new decision.
    dirty: BTreeSet<ClusterId>,
    /// The clusters for which a Raft proposal is in flight.
    proposing: BTreeSet<ClusterId>,
    proposed: mpsc::UnboundedSender<ClusterId>,
    /// The revision of each cluster at the controller's last decision about it.
    decided: BTreeMap<ClusterId, u64>,
    granting: Granting,
}

/// Starts the controller's task. The task acts only while this node leads Raft.
pub fn start(
    consensus: Consensus<TokioRuntime>,
    policy: Policy,
    round_trips: RoundTrips,
    closed: mpsc::UnboundedReceiver<Closed>,
    ended: ExitedDaemons,
    stop: watch::Receiver<bool>,
) -> ControllerHandle {
    // Each node sends one report per heartbeat. The bound leaves room for bursts from a thousand nodes.
    let (reports, arrivals) = mpsc::channel(4096);
    let view = Arc::new(Mutex::new(None));
    let (proposed, finished) = mpsc::unbounded_channel();
    let (granting, rounds) = Granting::new();
    let controller = Controller {
        consensus,
        configured_policy: policy,
        policy,
        round_trips,
        view: view.clone(),
        observed: Observed::default(),
        ended,
        connections: BTreeMap::new(),
        memories: BTreeMap::new(),
        wake: BTreeMap::new(),
        findings: BTreeMap::new(),
        dirty: BTreeSet::new(),
        proposing: BTreeSet::new(),
        proposed,
        decided: BTreeMap::new(),
        granting,
    };
    tokio::spawn(controller.run(arrivals, closed, finished, rounds, stop));
    ControllerHandle { reports, view }
}

impl Controller {
    async fn run(
        mut self,
        mut arrivals: mpsc::Receiver<Arrived>,
        mut closed: mpsc::UnboundedReceiver<Closed>,
        mut finished: mpsc::UnboundedReceiver<ClusterId>,
        mut rounds: mpsc::UnboundedReceiver<Round>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut record = self.consensus.watch_record();
        let mut leadership = self.consensus.watch_leadership();
        // The Raft term in which this node is the controller. A new term means that another node may have been the controller in between.
        let mut leading: Option<u64> = None;
        loop {
            let now = Tick::now();
            // Ignore the timer of a cluster with a proposal in flight. The end of the proposal triggers its next decision.
            let due = self.wake.iter().filter(|(cluster, _)| !self.proposing.contains(*cluster)).map(|(_, at)| *at);
            let next = due.min().map_or(TICK, |at| at.since(now)).min(TICK);
            let asked = now + next;
            let (mut reports, mut just_closed) = (Vec::new(), None);
            tokio::select! {
                biased;
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = leadership.changed() => if changed.is_err() { return },
                Some(closed) = closed.recv() => just_closed = Some(closed),
                Some(cluster) = finished.recv() => {
                    self.proposing.remove(&cluster);
                    self.dirty.insert(cluster);
                }
                changed = record.changed() => if changed.is_err() { return },
                Some(arrived) = arrivals.recv() => reports.push(arrived),
                Some(round) = rounds.recv() => self.on_round(round, leading),
                () = tokio::time::sleep(next) => {}
            }
            // Take all other queued reports too, so that one decision sees them together.
            reports.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
            let leadership = self.consensus.leadership();
            let term = leadership.am_leader.then_some(leadership.term);
            let now = Tick::now();
            if term.is_some() && leading != term {
                self.begin(now);
            } else if term.is_none() && leading.is_some() {
                self.end();
            } else if now.since(asked) > STALL {
                tracing::warn!(late_ms = now.since(asked).as_millis() as u64, "this process did not run for a while");
                self.observed.since = now;
            }
            leading = term;
            // Apply the nodes' reports only after `begin`, which forgets all reports when this node becomes the controller. A node lists
            // its snapshots and software only in its first report of a Raft term, so that report must not be lost.
            reports.into_iter().for_each(|arrived| self.on_report(arrived));
            // Apply a node's last reports before noting that its connection has closed, which is the order in which they happened.
            if let Some(closed) = just_closed {
                self.on_closed(closed);
            }
            if let Some(term) = leading {
                self.decide_changed_clusters(now);
                self.granting.begin(&self.consensus, term);
            }
        }
    }

    /// Resets all observations when this node becomes the controller. Every node starts as unknown, which is neither healthy nor dead.
    fn begin(&mut self, now: Tick) {
        tracing::info!(node = %self.consensus.node(), "this node is the controller now");
        let ended = self.ended.recent(now);
        self.observed = Observed { now, wall: WallTime::now(), since: now, elected: now, ended, ..Observed::default() };
        self.granting.forget();
        self.connections.clear();
        self.memories.clear();
        self.wake.clear();
        self.findings.clear();
        self.decided.clear();
        self.dirty = self.consensus.record().clusters.keys().copied().collect();
    }

    fn end(&mut self) {
        tracing::info!(node = %self.consensus.node(), "this node is not the controller any more");
        *self.view.lock().expect("nothing panics while it holds the view") = None;
    }

    /// Grants the requested leases if a quorum has confirmed, after the requests arrived, that this node leads Raft. The controller notes
    /// each grant before it answers. Each grant names the record's current revision, which the node must reach before it uses the lease.
    fn on_round(&mut self, round: Round, leading: Option<u64>) {
        self.granting.on_ended();
        let still = self.consensus.leadership();
        if !round.confirmed || leading != Some(round.term) || !still.am_leader || still.term != round.term {
            return;
        }
        let now = Tick::now();
        let record = self.consensus.record();
        let lease = crate::lease::times(&record);
        let grant = LeaseGrant {
            lease_ms: u64::try_from(lease.lease.as_millis()).unwrap_or(u64::MAX),
            revision: record.revision,
        };
        for Asked { node, answer } in round.asked {
            self.observed.grant(node, now, lease);
            // If the requester has stopped waiting, the controller counts a lease that the node does not use. That errs on the safe side.
            let _ = answer.send(grant);
        }
    }

    fn on_report(&mut self, arrived: Arrived) {
        let Arrived { report, at, connection, grant } = arrived;
        let node = report.node;
        if let Some(answer) = grant {
            self.granting.ask(Asked { node, answer });
        }
        let before = self.observed.nodes.get(&node).cloned();
        if !self.observed.receive_report(report, at) {
            return;
        }
        self.connections.insert(node, connection);
        let Some(now) = self.observed.nodes.get(&node) else { return };
        let held = |member| before.as_ref()?.report.members.iter().find(|other| other.member == member);
        let changed = now.report.members.iter().filter(|member| held(member.member) != Some(member));
        self.dirty.extend(changed.map(|member| member.cluster));
        let parking = before.as_ref().map(|before| &before.report.parking);
        if parking != Some(&now.report.parking) {
            self.dirty.extend(now.report.parking.keys().chain(parking.into_iter().flat_map(BTreeMap::keys)));
        }
        if let Some(before) = before.as_ref().filter(|before| before.report.hooks != now.report.hooks) {
            let ended = now.report.hooks.ended.difference(&before.report.hooks.ended);
            self.dirty.extend(ended.map(|(cluster, _)| *cluster));
        }
        if before.is_none_or(|before| before.connection != Connection::Open) {
            let record = self.consensus.record();
            self.dirty.extend(record.clusters_on(node).map(|(cluster, _)| cluster.id));
        }
    }

    fn on_closed(&mut self, closed: Closed) {
        if self.connections.get(&closed.node) != Some(&closed.connection) {
            // An old connection has closed. The node already reports on a newer one.
            return;
        }
        let at = Tick::now();
        let session = self.observed.nodes.get(&closed.node).map(|seen| seen.report.session);
        if session.is_some_and(|session| self.observed.closed(closed.node, session, at)) {
            tracing::info!(node = %closed.node, "a node closed its connection");
            let record = self.consensus.record();
            for (cluster, _) in record.clusters_on(closed.node) {
                self.dirty.insert(cluster.id);
                self.wake.insert(cluster.id, at + self.policy.disconnect_grace);
            }
        }
    }

    /// Reads the record once, and decides about each cluster that has changed or whose timer is due.
    fn decide_changed_clusters(&mut self, now: Tick) {
        self.observed.now = now;
        self.observed.wall = WallTime::now();
        let record = self.consensus.record();
        self.observed.revision = record.revision;
        self.observed.forget_locked_out(&record);
        self.observed.places = record.nodes.iter().map(|(id, node)| (*id, node.place())).collect();
        self.observed.key_serials = record.trust.node_keys.iter().map(|(id, key)| (*id, key.serial)).collect();
        self.policy = self.configured_policy.at_distance(self.round_trips.longest(now));
        self.policy.lease = crate::lease::times(&record);
        for cluster in record.clusters.values() {
            let due = self.wake.get(&cluster.id).is_some_and(|at| *at <= now);
            if due || self.decided.get(&cluster.id) != Some(&cluster.revision) {
                self.dirty.insert(cluster.id);
            }
        }
        self.note_silence(now, &record);
        for id in std::mem::take(&mut self.dirty) {
            if self.proposing.contains(&id) {
                continue;
            }
            match record.clusters.get(&id) {
                Some(cluster) => self.decide(cluster),
                None => self.forget(id),
            }
        }
        self.decide_upgrades(&record);
        let view = View { observed: self.observed.clone(), findings: self.findings.clone() };
        *self.view.lock().expect("nothing panics while it holds the view") = Some(Arc::new(view));
    }

    /// Marks the clusters of silent nodes for a decision. Silence causes no event, so the loop has to check for it.
    fn note_silence(&mut self, now: Tick, record: &Record) {
        for node in record.nodes.keys() {
            let heard = self.observed.nodes.get(node).map_or(self.observed.since, |seen| seen.reported_at);
            let silent = now.since(heard);
            // Decide about a node's clusters once it has been silent for the shorter of two limits: the one for nodes that have never
            // reported, and the one for nodes that fell silent.
            if silent >= self.policy.first_report.min(self.policy.suspicion) {
                self.dirty.extend(record.clusters_on(*node).map(|(cluster, _)| cluster.id));
            }
        }
    }

    fn forget(&mut self, id: ClusterId) {
        self.memories.remove(&id);
        self.wake.remove(&id);
        self.findings.remove(&id);
        self.decided.remove(&id);
    }

    fn decide(&mut self, cluster: &ClusterRecord) {
        let memory = self.memories.entry(cluster.id).or_default();
        let Plan { change, ended, findings, wake_at } = decide(cluster, &self.observed, &self.policy, memory);
        self.decided.insert(cluster.id, cluster.revision);
        match wake_at {
            Some(at) => self.wake.insert(cluster.id, at),
            None => self.wake.remove(&cluster.id),
        };
        self.log_new(cluster, &findings);
        self.findings.insert(cluster.id, findings);
        let at = WallTime::now();
        let command = match (change, ended) {
            (Some(change), _) => {
                let (id, revision) = (cluster.id, cluster.revision);
                let evidence = pgstead_core::evidence_for(&change, cluster, &self.observed, &self.policy);
                match evidence.filter(|_| self.consensus.record().knows_console()) {
                    Some(evidence) => Command::ChangeLeader { at, cluster: id, revision, change, evidence },
                    None => Command::ChangeCluster { at, cluster: id, revision, change },
                }
            }
            (None, Some((operation, failure))) => Command::EndOperation { at, operation, failure },
            (None, None) => return,
        };
        self.propose(cluster, command);
    }

    /// Decides about every running upgrade at each turn of the loop, because clients wait for its steps.
    fn decide_upgrades(&mut self, record: &Record) {
        for upgrade in record.running_upgrades() {
            let Some(cluster) = record.clusters.values().find(|cluster| upgrade.involves(cluster.id)) else { continue };
            if !self.proposing.contains(&cluster.id)
                && let Some(change) = pgstead_core::decide_upgrade(record, upgrade, &self.observed, &self.policy)
            {
                self.propose(cluster, Command::Upgrade { at: WallTime::now(), operation: upgrade.operation, change });
            }
        }
    }

    fn propose(&mut self, cluster: &ClusterRecord, command: Command) {
        self.proposing.insert(cluster.id);
        let (consensus, proposed, id) = (self.consensus.clone(), self.proposed.clone(), cluster.id);
        let name = cluster.spec.name.clone();
        tokio::spawn(async move {
            match consensus.propose(command, PROPOSE_TIMEOUT).await {
                Ok(Ok(_)) => {}
                Ok(Err(refusal)) => tracing::info!(cluster = %name, %refusal, "a change was refused; deciding again"),
                Err(why @ ProposeError::NotLeader { .. }) => tracing::info!(cluster = %name, %why, "not recorded"),
                // Wait without logging the failed proposal. A lost quorum can last long, and `network::reachability` has already logged it.
                Err(ProposeError::NoQuorum) => tokio::time::sleep(TICK).await,
                Err(why) => {
                    // This node stays the controller even without a Raft quorum, so pause before it proposes the change again.
                    tracing::warn!(cluster = %name, %why, "not recorded");
                    tokio::time::sleep(TICK).await;
                }
            }
            let _ = proposed.send(id);
        });
    }

    /// Logs a finding only when it first appears for the cluster.
    fn log_new(&self, cluster: &ClusterRecord, findings: &[Finding]) {
        let known = self.findings.get(&cluster.id).map_or(&[][..], Vec::as_slice);
        for finding in findings.iter().filter(|finding| known.iter().all(|held| held.code != finding.code)) {
            tracing::info!(cluster = %cluster.spec.name, finding = %finding.code, "{}", finding.message);
        }
    }
}
