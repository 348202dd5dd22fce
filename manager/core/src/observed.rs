//! What the controller knows of the nodes, and how old that knowledge may be.

use crate::timeouts::Policy;
use pgstead_types::lease::LeaseTimes;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{MemberReport, NodeReport, StandbySeen, Upstream};
use pgstead_types::survival::Place;
use pgstead_types::{MemberId, NodeId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// All that this controller has heard. A node that is absent was never heard: neither healthy nor dead.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub now: Tick,
    /// The time of day, for what people have asked to be done at some time. No safety rests on it.
    pub wall: WallTime,
    /// Revision of the whole record that is decided on. A node that has applied a newer one shows that this is old news.
    pub revision: u64,
    /// Evidence of silence counts from here: when this controller began, or when its own clockwork last stalled.
    pub since: Tick,
    /// Nodes whose daemon was seen to have ended just before this controller began; counts until they report.
    pub ended: BTreeSet<NodeId>,
    /// When this controller was elected, or later. Leases that others have granted began before.
    pub elected: Tick,
    pub nodes: BTreeMap<NodeId, NodeSeen>,
    /// Where the nodes are, by the record.
    pub places: BTreeMap<NodeId, Place>,
    /// By when what this controller has granted to a node is over, margin included. One entry for each node that had any.
    pub leases: BTreeMap<NodeId, Tick>,
}

/// One node.
#[derive(Clone, Debug)]
pub struct NodeSeen {
    pub connection: Connection,
    /// When the last report arrived.
    pub heard: Tick,
    pub report: NodeReport,
    /// Earlier sessions of its daemon, the last few: a late report of one of them says nothing of now.
    pub ended_sessions: Vec<u64>,
}

/// Restarts of a daemon within the time that a report can be late.
const ENDED_SESSIONS_MAX: usize = 8;

/// The connection on which a node's reports arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Connection {
    Open,
    /// It was closed by the other side and no other has been opened since.
    Closed {
        at: Tick,
    },
}

/// How a node looks now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    /// Reports arrive.
    Fresh,
    /// Not long enough gone to conclude anything.
    Doubtful { until: Tick },
    /// Its connection is closed, or it never reported to this controller.
    Gone,
    /// Its connection is open and nothing comes.
    Silent { since: Tick },
}

impl Observed {
    /// Takes in a report that arrived at `at`, unless a newer one is known; says whether it did. What it does not repeat of its
    /// storage is as it was.
    pub fn hear(&mut self, mut report: NodeReport, at: Tick) -> bool {
        let Some(seen) = self.nodes.get_mut(&report.node) else {
            let node = report.node;
            let seen = NodeSeen { connection: Connection::Open, heard: at, report, ended_sessions: Vec::new() };
            self.nodes.insert(node, seen);
            return true;
        };
        if seen.report.session == report.session {
            if report.sequence <= seen.report.sequence {
                return false;
            }
            report.storage = report.storage.or_else(|| seen.report.storage.take());
            report.software = report.software.or_else(|| seen.report.software.take());
        } else if seen.ended_sessions.contains(&report.session) {
            return false;
        } else {
            seen.ended_sessions.push(seen.report.session);
            if seen.ended_sessions.len() > ENDED_SESSIONS_MAX {
                seen.ended_sessions.remove(0);
            }
        }
        seen.connection = Connection::Open;
        seen.heard = at;
        seen.report = report;
        true
    }

    /// The connection on which `session` of a node reported was closed by the other side; says whether it was its last.
    pub fn closed(&mut self, node: NodeId, session: u64, at: Tick) -> bool {
        match self.nodes.get_mut(&node) {
            Some(seen) if seen.report.session == session && seen.connection == Connection::Open => {
                seen.connection = Connection::Closed { at };
                true
            }
            _ => false,
        }
    }

    /// A lease is granted to a node, and its answer leaves at `at`, not before this is called.
    pub fn grant(&mut self, node: NodeId, at: Tick, lease: LeaseTimes) {
        let end = at + lease.lease + lease.margin();
        let held = self.leases.entry(node).or_default();
        *held = end.max(*held);
    }

    /// From when on no lease that the node can know of lasts, as of the grants until now.
    pub(crate) fn lease_end(&self, node: Option<NodeId>, policy: &Policy) -> Tick {
        let of_others = self.elected + policy.lease.lease + policy.lease.margin();
        let own = node.and_then(|node| self.leases.get(&node)).copied().unwrap_or_default();
        of_others.max(own)
    }

    /// What this controller or one before it has granted to the node that is good for `leader` is over.
    pub(crate) fn lease_is_over(&self, cluster: &ClusterRecord, leader: MemberId, policy: &Policy) -> bool {
        let node = cluster.members.get(&leader).map(|member| member.node);
        self.now >= self.lease_end(node, policy)
    }

    pub(crate) fn presence(&self, node: NodeId, policy: &Policy) -> Presence {
        let Some(seen) = self.nodes.get(&node) else {
            if self.ended.contains(&node) {
                return Presence::Gone;
            }
            let until = self.since + policy.first_report;
            return if self.now >= until { Presence::Gone } else { Presence::Doubtful { until } };
        };
        if let Connection::Closed { at } = seen.connection {
            let until = at + policy.disconnect_grace;
            return if self.now >= until { Presence::Gone } else { Presence::Doubtful { until } };
        }
        let since = seen.heard.max(self.since);
        if self.now.since(since) < policy.suspicion { Presence::Fresh } else { Presence::Silent { since: seen.heard } }
    }

    /// Nothing says that the node's daemon has ended, and it has not been silent for long.
    pub(crate) fn may_report_soon(&self, node: NodeId, policy: &Policy) -> bool {
        let silent_since = match self.nodes.get(&node) {
            Some(seen) => (seen.connection == Connection::Open).then_some(seen.heard),
            None => (!self.ended.contains(&node)).then_some(self.elected),
        };
        silent_since.is_some_and(|since| self.now.since(since) < policy.report_patience.max(policy.suspicion))
    }

    /// The last report of a member, whatever its age. Also of one that has left.
    pub(crate) fn last(&self, cluster: &ClusterRecord, member: MemberId) -> Option<&MemberReport> {
        let node = cluster.held(member)?.node;
        self.nodes
            .get(&node)?
            .report
            .members
            .iter()
            .find(|report| report.member == member && report.cluster == cluster.id)
    }

    /// The report of a member whose node is here now.
    pub(crate) fn fresh(&self, cluster: &ClusterRecord, member: MemberId, policy: &Policy) -> Option<&MemberReport> {
        let node = cluster.held(member)?.node;
        match self.presence(node, policy) {
            Presence::Fresh => self.last(cluster, member),
            Presence::Doubtful { .. } | Presence::Gone | Presence::Silent { .. } => None,
        }
    }

    /// The standbys that do not count while `leader` leads.
    pub(crate) fn neighbours(&self, cluster: &ClusterRecord, leader: MemberId) -> BTreeSet<MemberId> {
        cluster.neighbours(leader, |node| self.places.get(&node).cloned())
    }

    /// Time since a member's node was heard, to be added to ages inside its report.
    pub(crate) fn report_age(&self, cluster: &ClusterRecord, member: MemberId) -> Duration {
        let node = cluster.members.get(&member).map(|member| member.node);
        node.and_then(|node| self.nodes.get(&node)).map_or(Duration::MAX, |seen| self.now.since(seen.heard))
    }
}

/// What standbys say of the leader's Postgres.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Witnesses {
    /// Fresh standbys that stream from it.
    pub hearing: usize,
    /// Fresh standbys that do not.
    pub deaf: usize,
    /// Fresh standbys of which neither is known: another standby feeds them, or they may not have been let in yet.
    pub mute: usize,
    /// Hearing ones become deaf at the earliest after this, if they hear nothing more.
    pub next: Option<Duration>,
}

pub(crate) fn witnesses(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> Witnesses {
    let mut count = Witnesses::default();
    for member in cluster.members.keys().filter(|id| **id != leader) {
        let Some(report) = observed.fresh(cluster, *member, policy) else { continue };
        let Some(standby) = report.as_standby() else { continue };
        // One that another standby feeds hears that one, or is on its way to it.
        let is_fed =
            cluster.relay_of(*member).is_some() || standby.upstream.is_some_and(|upstream| upstream.relay.is_some());
        match hears(standby, Upstream::of(leader, cluster.epoch), observed.report_age(cluster, *member), policy) {
            Some(left) => {
                count.hearing += 1;
                count.next = Some(count.next.map_or(left, |next| next.min(left)));
            }
            None if is_fed || !may_stream(cluster, observed, policy, leader, *member) => count.mute += 1,
            None => count.deaf += 1,
        }
    }
    count
}

/// Whether it says something of the leader that this standby does not hear it. One that was sent back from another standby gets
/// in only when the leader's own node has seen that; when the lease is over, the leader acknowledges nothing alone, and
/// synchronous ones are elected by those who never were elsewhere.
fn may_stream(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    member: MemberId,
) -> bool {
    let Some(life) = cluster.members.get(&member).map(|member| member.current()) else { return false };
    let Some(revision) = cluster.returned.get(&life) else { return true };
    let let_in = observed.last(cluster, leader).is_some_and(|report| {
        let primary = report.as_primary().filter(|primary| primary.epoch == Some(cluster.epoch));
        report.revision >= *revision
            && primary.is_some_and(|primary| primary.admitted.contains(&life) && primary.slots.contains(&life))
    });
    let_in || observed.lease_is_over(cluster, leader, policy)
}

/// Whether a standby's receiver hears its upstream, and for how long that statement is still good.
pub(crate) fn hears(standby: &StandbySeen, upstream: Upstream, age: Duration, policy: &Policy) -> Option<Duration> {
    let receiver = standby.receiver.filter(|receiver| receiver.streaming && standby.upstream == Some(upstream))?;
    let silent = Duration::from_millis(receiver.silent_ms).saturating_add(age);
    policy.witness_silence.checked_sub(silent).filter(|left| !left.is_zero())
}

#[cfg(test)]
pub(crate) mod testing;
