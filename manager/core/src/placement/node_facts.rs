//! The facts that placement takes from the nodes' last reports: reachability, storage, software and findings.

use crate::assessments::missing_software;
use crate::observed::{NodeSeen, Observed};
use crate::timeouts::Policy;
use pgstead_types::record::MemberRecord;
use pgstead_types::report::{MemberReport, NodeReport};
use pgstead_types::resources::NodeCapacity;
use pgstead_types::software::{SoftwareSeen, SoftwareUsed};
use pgstead_types::storage::StorageSeen;
use pgstead_types::{ClusterId, MemberId, NodeId, Severity, Tick, Trouble};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The facts about each node. A node without an entry has not reported.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts(BTreeMap<NodeId, NodeFacts>);

/// The facts about one node, from its last report.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeFacts {
    /// The node's connection is open and its last report is recent.
    pub reachable: bool,
    /// The node's storage pools, measured a few seconds ago. `None` before the first measurement.
    pub storage: Option<StorageSeen>,
    pub round_trip: Option<Duration>,
    /// `None` if the node runs an older build.
    pub capacity: Option<NodeCapacity>,
    /// The installed versions of Postgres with their extensions. `None` if the node does not report them.
    pub software: Option<Arc<SoftwareSeen>>,
    /// The number of errors that the node reports about itself.
    pub errors: usize,
    pub warnings: usize,
    /// The number of the node's members that report a fault.
    pub troubled: usize,
    /// The node's members that are unfit to lead.
    pub unfit: Vec<MemberId>,
}

impl Facts {
    pub fn new(nodes: BTreeMap<NodeId, NodeFacts>) -> Self {
        Self(nodes)
    }

    /// Collects the facts from the reports that the controller has received by `now`.
    pub fn seen(observed: &Observed, policy: &Policy, now: Tick) -> Self {
        let of = |(node, seen): (&NodeId, &NodeSeen)| {
            (*node, NodeFacts::from_report(&seen.report, seen.is_reporting(policy, now)))
        };
        Self(observed.nodes.iter().map(of).collect())
    }

    /// Marks all these nodes as reachable, to see where members would go if they were.
    pub fn with_all(mut self, nodes: impl Iterator<Item = NodeId>) -> Self {
        for node in nodes {
            self.0.entry(node).or_default().reachable = true;
        }
        self
    }

    /// Treats these nodes as unreachable, to see where a member would go without them.
    pub(crate) fn without(mut self, nodes: &[NodeId]) -> Self {
        self.0.iter_mut().for_each(|(node, facts)| facts.reachable &= !nodes.contains(node));
        self
    }

    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|seen| seen.reachable)
    }

    /// Whether replacing the member is a repair: its node is unreachable, or it is unfit to lead.
    pub fn is_broken(&self, member: &MemberRecord) -> bool {
        !self.is_reachable(member.node) || self.of(member.node).unfit.contains(&member.id)
    }

    /// The extensions, libraries and locales that a cluster is known to use.
    pub(super) fn used(&self, cluster: ClusterId) -> Option<&SoftwareUsed> {
        missing_software::used(self.0.values().filter_map(|seen| seen.software.as_deref()), cluster)
    }

    pub(super) fn of(&self, node: NodeId) -> &NodeFacts {
        static UNKNOWN: LazyLock<NodeFacts> = LazyLock::new(NodeFacts::default);
        self.0.get(&node).unwrap_or(&*UNKNOWN)
    }
}

impl NodeFacts {
    fn from_report(report: &NodeReport, reachable: bool) -> Self {
        let count = |severity| report.findings.iter().filter(|finding| finding.severity == severity).count();
        let is_unfit = |member: &&MemberReport| member.troubles.iter().any(Trouble::disqualifies_as_leader);
        Self {
            reachable,
            storage: report.storage.as_ref().map(StorageSeen::alone),
            round_trip: report.round_trip_us.map(Duration::from_micros),
            capacity: report.usage.as_ref().map(|usage| usage.capacity),
            software: report.software.clone(),
            errors: count(Severity::Error),
            warnings: count(Severity::Warning),
            troubled: report.members.iter().filter(|member| !member.troubles.is_empty()).count(),
            unfit: report.members.iter().filter(is_unfit).map(|member| member.member).collect(),
        }
    }
}
