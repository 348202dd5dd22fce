//! The controller's view of the nodes: their last reports, the age of each, and the leases that it has granted.

use crate::timeouts::Policy;
use pgstead_types::lease::LeaseTimes;
use pgstead_types::patience::Patience;
use pgstead_types::record::{ClusterRecord, NodeService, Record};
use pgstead_types::report::update::{Applied, NeedsWholeReport, ReportUpdate};
use pgstead_types::report::{ClientAccess, MemberReport, NodeReport, PostgresSeen, SenderSeen, StandbySeen, Upstream};
use pgstead_types::survival::Place;
use pgstead_types::{Epoch, MemberId, NodeId, SharedMap, Tick, WallTime};
use std::collections::BTreeSet;
use std::time::Duration;

/// Everything that this controller knows from reports. A node without an entry has never reported, and is neither healthy nor dead.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub now: Tick,
    /// The time of day, for scheduled operations. Safety does not depend on it.
    pub wall: WallTime,
    /// The revision of the whole record that the controller decides on. A report with a higher revision shows that the controller is
    /// behind.
    pub revision: u64,
    /// The time at which this controller started or last stalled. A node's silence counts only from then.
    pub since: Tick,
    /// The nodes whose daemon was seen to exit just before this controller started. They count as gone until they report.
    pub ended: BTreeSet<NodeId>,
    /// The previous controller, if this one heard its last heartbeat shortly before the election, and the time of that heartbeat.
    pub predecessor: Option<(NodeId, Tick)>,
    /// The hosts that an inquiry has found silent since their last report, each with the time until which that result counts.
    pub found_silent: SharedMap<NodeId, (Silence, Tick)>,
    /// A time at or after this controller's election. All leases of earlier controllers began before it.
    pub elected: Tick,
    pub nodes: SharedMap<NodeId, NodeSeen>,
    /// The recorded region and zone of each node.
    pub places: SharedMap<NodeId, Place>,
    /// The recorded service of each node that is not open.
    pub out_of_service: SharedMap<NodeId, NodeService>,
    /// The nodes with the full record in a large deployment. Empty if all nodes have it.
    pub keepers: BTreeSet<NodeId>,
    /// The trust serial with which each node's key was recorded.
    pub key_serials: SharedMap<NodeId, u64>,
    /// The end of the last lease that this controller has granted to each node, including the safety margin.
    pub leases: SharedMap<NodeId, Tick>,
    /// The nodes that the record has locked out. They count as gone, whatever they have reported.
    pub locked_out: BTreeSet<NodeId>,
    /// The primaries that this controller saw stop taking writes. They only go into events.
    pub interruptions: SharedMap<MemberId, Interruption>,
    /// The record's patience.
    pub patience: Patience,
    /// The start and the end of each host's last pause that this controller has seen.
    pub pauses: SharedMap<NodeId, (Tick, Tick)>,
}

/// A standby, and the epoch whose leader it could not hear.
pub type Witness = (MemberId, Epoch);

/// The result of an inquiry in which neither a host's daemon nor the Postgres of its leaders gave a sign of life.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Silence {
    pub node: NodeId,
    /// The start of the inquiry.
    pub since: Tick,
    pub witnesses: BTreeSet<Witness>,
}

/// The arrival of a primary's last report in which it took writes, and of the next report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Interruption {
    pub epoch: Epoch,
    pub last_served: Tick,
    pub noticed: Tick,
}

/// An older interruption is forgotten, so that those of deleted clusters do not pile up.
const INTERRUPTION_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// The epoch in which a member takes writes: it is a primary that admits clients, and enough standbys stream to acknowledge commits.
pub(crate) fn serving_epoch(report: &MemberReport) -> Option<Epoch> {
    let primary = report.as_primary().filter(|primary| primary.access == ClientAccess::Open && !primary.read_only)?;
    let set = primary.sync_set.as_ref()?;
    let streaming = primary.senders.iter().filter(|sender| sender.streaming).filter_map(|sender| sender.incarnation);
    let acknowledging = streaming.filter(|incarnation| set.members.contains(incarnation)).count();
    primary.epoch.filter(|_| acknowledging >= usize::from(set.needed))
}

/// Compares the members that a message has changed with their reports that arrived at `last_served`.
fn note_interruptions(
    all: &mut SharedMap<MemberId, Interruption>,
    applied: &Applied,
    seen: &NodeSeen,
    last_served: Tick,
) {
    for earlier in &applied.replaced {
        if let Some(epoch) = serving_epoch(earlier) {
            all.insert(earlier.member, Interruption { epoch, last_served, noticed: seen.reported_at });
        }
    }
    let changed = seen.report.members.iter().filter(|member| applied.changed.contains(&member.cluster));
    for serving in changed.filter(|member| serving_epoch(member).is_some()) {
        all.remove(&serving.member);
    }
}

/// A node's last report and the state of its connection.
#[derive(Clone, Debug)]
pub struct NodeSeen {
    pub connection: Connection,
    /// When the last report arrived.
    pub reported_at: Tick,
    pub report: NodeReport,
    /// The last few sessions of the node's daemon before the current one. A late report from one of them is ignored.
    pub ended_sessions: Vec<u64>,
}

impl NodeSeen {
    /// Nodes usually list their members in the order of the ids. Each report that a search passes costs a cache miss.
    fn report_of(&self, cluster: &ClusterRecord, member: MemberId) -> Option<&MemberReport> {
        let all = &self.report.members;
        let is_it = |report: &&MemberReport| report.member == member && report.cluster == cluster.id;
        all.get(all.partition_point(|report| report.member < member)).filter(is_it).or_else(|| all.iter().find(is_it))
    }

    /// Whether the node's connection is open and its last report is recent.
    pub fn is_reporting(&self, policy: &Policy, now: Tick) -> bool {
        self.connection == Connection::Open && now.since(self.reported_at) < policy.suspicion
    }
}

impl AsRef<NodeReport> for NodeSeen {
    fn as_ref(&self) -> &NodeReport {
        &self.report
    }
}

/// How many ended sessions are remembered. This must cover all restarts of a daemon while one report is delayed.
const ENDED_SESSIONS_MAX: usize = 8;

/// The connection on which a node's reports arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Connection {
    Open,
    /// The node closed the connection and has not opened another since.
    Closed {
        at: Tick,
    },
}

/// Whether a node is reachable now, judging by its reports and its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    /// The node's reports arrive in time.
    Fresh,
    /// The node is disconnected or has not reported yet, but for too short a time to count as gone.
    Doubtful { until: Tick },
    /// The node's connection is closed.
    Gone,
    /// The node's connection is open, but no reports arrive; or it has never reported to this controller.
    Silent { since: Tick },
}

impl Observed {
    /// Stores a report that arrived at `at`, and returns false if a newer one is known.
    /// If the report omits storage or software, the previous values from the same session stay.
    pub fn receive_report(&mut self, report: NodeReport, at: Tick) -> bool {
        matches!(self.receive_update(report.node, ReportUpdate::whole(report), at), Ok(Some(_)))
    }

    /// Applies a node's message that arrived at `at`. `None` if a newer one is known, or the node is locked out.
    pub fn receive_update(
        &mut self,
        node: NodeId,
        update: ReportUpdate,
        at: Tick,
    ) -> Result<Option<Applied>, NeedsWholeReport> {
        if self.locked_out.contains(&node) {
            return Ok(None);
        }
        let Some(seen) = self.nodes.get_mut(&node) else {
            let report = update.into_report(at)?;
            let changed =
                report.members.iter().map(|member| member.cluster).chain(report.parking.keys().copied()).collect();
            let seen = NodeSeen { connection: Connection::Open, reported_at: at, report, ended_sessions: Vec::new() };
            self.nodes.insert(node, seen);
            return Ok(Some(Applied { changed, ..Applied::default() }));
        };
        let (session, before) = (seen.report.session, seen.reported_at);
        let is_overtaken = session == update.session() && update.sequence() <= seen.report.sequence;
        if is_overtaken || seen.ended_sessions.contains(&update.session()) {
            return Ok(None);
        }
        let applied = update.apply(&mut seen.report, before, at)?;
        if session != seen.report.session {
            seen.ended_sessions.push(session);
            if seen.ended_sessions.len() > ENDED_SESSIONS_MAX {
                seen.ended_sessions.remove(0);
            }
        }
        (seen.connection, seen.reported_at) = (Connection::Open, at);
        if !applied.changed.is_empty() {
            note_interruptions(&mut self.interruptions, &applied, seen, before);
        }
        Ok(Some(applied))
    }

    /// Updates the facts that are copied from the record. They were last copied from `before`.
    pub(crate) fn follow_record(&mut self, before: &Record, record: &Record) {
        self.revision = record.revision;
        self.keepers.clone_from(&record.keepers.chosen);
        self.patience.clone_from(&record.patience);
        for id in record.nodes.changed_since(&before.nodes) {
            self.places.remove(&id);
            self.places.extend(record.nodes.get(&id).map(|node| (id, node.place())));
            self.out_of_service.remove(&id);
            let closed = record.nodes.get(&id).filter(|node| !node.service.is_open());
            self.out_of_service.extend(closed.map(|node| (id, node.service)));
        }
        for id in record.trust.node_keys.changed_since(&before.trust.node_keys) {
            self.key_serials.remove(&id);
            self.key_serials.extend(record.trust.node_keys.get(&id).map(|key| (id, key.serial)));
        }
    }

    pub(crate) fn service_of(&self, node: NodeId) -> NodeService {
        self.out_of_service.get(&node).copied().unwrap_or_default()
    }

    pub(crate) fn forget_old_interruptions(&mut self) {
        self.interruptions.retain(|_, held| self.now.since(held.noticed) < INTERRUPTION_KEPT);
    }

    /// Forgets all that locked-out nodes have said. Call it before each decision, with the record that the decision is about.
    ///
    /// Their promises then count as never given, and no report of a stopped primary ends a lease early. The leases themselves stay, and
    /// are waited out. Their standbys' WAL senders are hidden too, so that their acknowledgements confirm no epoch and settle no sync set.
    pub fn forget_locked_out(&mut self, record: &Record) {
        self.locked_out.extend(record.trust.lock_outs.all.iter().map(|lock_out| lock_out.node));
        for node in &self.locked_out {
            self.nodes.remove(node);
        }
        for (cluster, locked) in self.locked_out.iter().flat_map(|node| record.held_on(*node)) {
            for member in cluster.members.values() {
                let reports = self.nodes.get_mut(&member.node).into_iter().flat_map(|seen| &mut seen.report.members);
                for report in reports.filter(|report| report.cluster == cluster.id) {
                    if let PostgresSeen::Primary(primary) = &mut report.postgres {
                        // The sender keeps its place in the list, because the node's next gauges count on it.
                        let is_locked =
                            |sender: &&mut SenderSeen| sender.incarnation.is_some_and(|of| of.member == locked.id);
                        for sender in primary.senders.iter_mut().filter(is_locked) {
                            (sender.incarnation, sender.streaming) = (None, false);
                        }
                    }
                }
            }
        }
    }

    /// Notes that a node closed the report connection of `session`. Returns true if that was its current, open connection.
    pub fn closed(&mut self, node: NodeId, session: u64, at: Tick) -> bool {
        match self.nodes.get_mut(&node) {
            Some(seen) if seen.report.session == session && seen.connection == Connection::Open => {
                seen.connection = Connection::Closed { at };
                true
            }
            _ => false,
        }
    }

    /// Notes a lease for a node. `at` is the time of the controller's answer, which must not be sent before this call.
    pub fn grant(&mut self, node: NodeId, at: Tick, lease: LeaseTimes) {
        let end = at + lease.lease + lease.margin();
        let held = self.leases.get(&node).copied().unwrap_or_default();
        self.leases.insert(node, end.max(held));
    }

    /// The time by which every lease that the node may have received so far has expired, including those of earlier controllers.
    pub(crate) fn lease_end(&self, node: Option<NodeId>, policy: &Policy) -> Tick {
        let longest = self.patience.longest_lease(policy.lease);
        let of_others = self.elected + longest.lease + longest.margin();
        let own = node.and_then(|node| self.leases.get(&node)).copied().unwrap_or_default();
        of_others.max(own)
    }

    /// Whether all leases have expired that this or an earlier controller granted to the leader's node.
    pub(crate) fn lease_is_over(&self, cluster: &ClusterRecord, leader: MemberId, policy: &Policy) -> bool {
        let node = cluster.members.get(&leader).map(|member| member.node);
        self.now >= self.lease_end(node, policy)
    }

    /// When this controller or its predecessor was last in touch with the node. `None` if a stall has voided that, or it never was.
    pub(crate) fn last_heard(&self, node: NodeId) -> Option<Tick> {
        match self.nodes.get(&node) {
            Some(seen) => Some(seen.reported_at).filter(|at| *at >= self.since),
            None => self.predecessor.filter(|(predecessor, _)| *predecessor == node).map(|(_, heard)| heard),
        }
    }

    /// The result of a recent inquiry about the node. The fixed waits have passed by the time that it expires.
    pub(crate) fn silence_of(&self, node: NodeId) -> Option<&Silence> {
        self.found_silent.get(&node).filter(|(_, until)| self.now < *until).map(|(silence, _)| silence)
    }

    pub(crate) fn presence(&self, node: NodeId, policy: &Policy) -> Presence {
        match self.presence_by_reports(node, policy) {
            Presence::Fresh | Presence::Doubtful { .. } if self.silence_of(node).is_some() => {
                Presence::Silent { since: self.nodes.get(&node).map_or(self.since, |seen| seen.reported_at) }
            }
            presence => presence,
        }
    }

    /// The presence by the fixed waits alone, which depend on no measurement.
    pub(crate) fn presence_by_reports(&self, node: NodeId, policy: &Policy) -> Presence {
        let Some(seen) = self.nodes.get(&node) else {
            if self.ended.contains(&node) || self.locked_out.contains(&node) {
                return Presence::Gone;
            }
            let until = self.since + policy.first_report.max(policy.suspicion);
            return if self.now >= until {
                Presence::Silent { since: self.since }
            } else {
                Presence::Doubtful { until }
            };
        };
        self.presence_of(seen, policy)
    }

    fn presence_of(&self, seen: &NodeSeen, policy: &Policy) -> Presence {
        if let Connection::Closed { at } = seen.connection {
            let until = at + policy.disconnect_grace;
            return if self.now >= until { Presence::Gone } else { Presence::Doubtful { until } };
        }
        let since = seen.reported_at.max(self.since);
        if self.now.since(since) < policy.suspicion {
            Presence::Fresh
        } else {
            Presence::Silent { since: seen.reported_at }
        }
    }

    /// Whether a report from the node is still expected: its daemon is not known to have exited, and it has been silent only briefly.
    pub(crate) fn may_report_soon(&self, node: NodeId, policy: &Policy) -> bool {
        let silent_since = match self.nodes.get(&node) {
            Some(seen) => (seen.connection == Connection::Open).then_some(seen.reported_at),
            None => (!self.ended.contains(&node) && !self.locked_out.contains(&node)).then_some(self.elected),
        };
        silent_since.is_some_and(|since| self.now.since(since) < policy.report_patience.max(policy.suspicion))
    }

    /// Whether a node has joined in the last minute, and has not reported yet. Its daemon is probably starting.
    pub fn awaits_new_node(&self, record: &pgstead_types::record::Record) -> bool {
        let mut silent =
            record.nodes.values().filter(|node| !self.nodes.contains_key(&node.id) && !self.ended.contains(&node.id));
        silent.any(|node| self.wall < node.joined_at.plus(std::time::Duration::from_secs(60)))
    }

    /// The last report of a member, however old. This also works for a departed member.
    pub(crate) fn last(&self, cluster: &ClusterRecord, member: MemberId) -> Option<&MemberReport> {
        self.nodes.get(&cluster.held(member)?.node)?.report_of(cluster, member)
    }

    /// The report of a member, if its node is reachable now.
    pub(crate) fn fresh(&self, cluster: &ClusterRecord, member: MemberId, policy: &Policy) -> Option<&MemberReport> {
        let node = cluster.held(member)?.node;
        let seen = self.nodes.get(&node)?;
        let is_fresh = self.presence_of(seen, policy) == Presence::Fresh && self.silence_of(node).is_none();
        if is_fresh { seen.report_of(cluster, member) } else { None }
    }

    /// The standbys in the zone or region of `leader` that `survive` keeps out of the sync set.
    pub(crate) fn neighbours(&self, cluster: &ClusterRecord, leader: MemberId) -> BTreeSet<MemberId> {
        cluster.neighbours(leader, |node| self.places.get(&node).cloned())
    }

    /// The age of the last report from a member's node. Durations inside the report must be increased by it.
    pub(crate) fn report_age(&self, cluster: &ClusterRecord, member: MemberId) -> Duration {
        let node = cluster.members.get(&member).map(|member| member.node);
        node.and_then(|node| self.nodes.get(&node)).map_or(Duration::MAX, |seen| self.now.since(seen.reported_at))
    }
}

/// Counts the reachable standbys by whether they are in contact with the leader's Postgres.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Witnesses {
    /// The number of standbys that receive messages from the leader.
    pub connected: usize,
    /// The number of standbys that should stream from the leader and receive nothing.
    pub disconnected: usize,
    /// The number of standbys whose lack of contact is no evidence that the leader is lost: they are cascaded, or the leader may not have
    /// admitted them yet.
    pub inconclusive: usize,
    /// The time until the first connected standby counts as disconnected, if it receives nothing more.
    pub next: Option<Duration>,
}

pub(crate) fn witnesses(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> Witnesses {
    let mut count = Witnesses::default();
    let silence = cluster.members.get(&leader).and_then(|leader| observed.silence_of(leader.node));
    for member in cluster.members.keys().filter(|id| **id != leader) {
        let Some(report) = observed.fresh(cluster, *member, policy) else { continue };
        let Some(standby) = report.as_standby() else { continue };
        // A cascaded standby streams from its relay, or is switching to it. Its silence says nothing about the leader.
        let is_cascaded =
            cluster.relay_of(*member).is_some() || standby.upstream.is_some_and(|upstream| upstream.relay.is_some());
        let (upstream, age) = (Upstream::of(leader, cluster.epoch), observed.report_age(cluster, *member));
        let has_asked_in_vain = silence.is_some_and(|silence| silence.witnesses.contains(&(*member, cluster.epoch)));
        match remaining_contact(standby, upstream, age, policy).filter(|_| !has_asked_in_vain) {
            Some(left) => {
                count.connected += 1;
                count.next = Some(count.next.map_or(left, |next| next.min(left)));
            }
            None if is_cascaded || !may_stream(cluster, observed, policy, leader, *member) => count.inconclusive += 1,
            None => count.disconnected += 1,
        }
    }
    count
}

/// Whether the leader should have admitted this standby, so that its silence is evidence. A standby that was sent back from a relay
/// can connect only after the leader's node has seen that change. Once the leader's lease has expired this no longer matters: it
/// cannot commit without a standby, and a synchronous election asks only members that were not cascaded.
fn may_stream(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    member: MemberId,
) -> bool {
    let Some(incarnation) = cluster.members.get(&member).map(|member| member.current()) else { return false };
    let Some(revision) = cluster.returned.get(&incarnation) else { return true };
    let let_in = observed.last(cluster, leader).is_some_and(|report| {
        let primary = report.as_primary().filter(|primary| primary.epoch == Some(cluster.epoch));
        report.revision >= *revision
            && primary
                .is_some_and(|primary| primary.admitted.contains(&incarnation) && primary.slots.contains(&incarnation))
    });
    let_in || observed.lease_is_over(cluster, leader, policy)
}

/// How much longer a standby counts as being in contact with `upstream`. `None` if its WAL receiver does not stream or has been silent too
/// long.
pub(crate) fn remaining_contact(
    standby: &StandbySeen,
    upstream: Upstream,
    age: Duration,
    policy: &Policy,
) -> Option<Duration> {
    let receiver = standby.receiver.filter(|receiver| receiver.streaming && standby.upstream == Some(upstream))?;
    let silent = Duration::from_millis(receiver.silent_ms).saturating_add(age);
    policy.witness_silence.checked_sub(silent).filter(|left| !left.is_zero())
}

#[cfg(test)]
pub(crate) mod testing;
