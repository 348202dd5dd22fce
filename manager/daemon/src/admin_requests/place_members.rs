//! Runs placement for operator requests, with the record and the controller's view of the nodes. Waits for missing reports first.

use super::move_members::new_members;
use super::node_backend::{NODES_AGAIN, NodeBackend};
use pgstead_api::backend::{PlacementAsked, PlacementExplained, PresentJudged, Rejected};
use pgstead_core::{Facts, Observed, Placed, PlacementRequest, check_regions, is_spread_for, place, successors};
use pgstead_types::placement::Judged;
use pgstead_types::record::{ClusterRecord, Duty, MemberRecord, Record};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, NodeId, SnapshotId, Tick};
use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a request waits for reports from more nodes, if too few are reachable for the placement.
const NODES_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the controller's view is polled for a report that a node has already sent.
const REPORT_AGAIN: Duration = Duration::from_millis(5);

impl NodeBackend {
    /// Returns the controller's facts about the nodes. Fails on any other node, where empty facts would make every node seem unreachable.
    pub(crate) fn facts(&self) -> Result<Facts, Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        Ok(Facts::seen(&view.observed, &self.policy, Tick::now()))
    }

    /// Waits briefly if the placement needs nodes that have not reported yet, as after a controller's election or on a busy host.
    pub(crate) async fn await_nodes(&self, can_place: impl Fn(&Record, &Facts) -> bool) {
        let until = Tick::now() + NODES_TIMEOUT;
        loop {
            let record = self.consensus.record();
            // The facts read every member's report, so they are collected only if a node is missing.
            let may_come = !self.have_all_reported(&record) && {
                let facts = self.facts().unwrap_or_default();
                !can_place(&record, &facts) && can_place(&record, &facts.with_all(record.nodes.keys().copied()))
            };
            if !(may_come || self.begins(&record) || self.awaits_software()) || Tick::now() >= until {
                return;
            }
            tokio::time::sleep(NODES_AGAIN).await;
        }
    }

    fn have_all_reported(&self, record: &Record) -> bool {
        let Some(view) = self.controller.view() else { return false };
        let (nodes, now) = (&view.observed.nodes, view.observed.now);
        record.nodes.keys().all(|node| nodes.get(node).is_some_and(|seen| seen.is_reporting(&self.policy, now)))
    }

    /// A daemon reports before it has listed its extensions, memory and runtimes. One that names no version never lists them.
    fn awaits_software(&self) -> bool {
        self.controller.view().is_some_and(|view| {
            let mut reporting =
                view.observed.nodes.values().filter(|seen| seen.is_reporting(&self.policy, view.observed.now));
            reporting.any(|seen| seen.report.version.is_some() && seen.report.software.is_none())
        })
    }

    /// Placement admits a node whose runtimes are not known yet, so that a repair need not wait. A new cluster could never start there.
    pub(crate) fn check_runtimes_are_known(&self, spec: &ClusterSpec, nodes: &[NodeId]) -> Result<(), Rejected> {
        let (record, view) = (self.consensus.record(), self.controller.view().ok_or(Rejected::NotController)?);
        let is_unknown =
            |node: &&NodeId| view.observed.nodes.get(node).is_none_or(|seen| seen.report.software.is_none());
        let unknown =
            nodes.iter().find(is_unknown).filter(|_| spec.is_isolated()).and_then(|node| record.nodes.get(node));
        unknown.map_or(Ok(()), |node| {
            let why = format!(
                "node {} has not reported yet whether it can run containers; try again in a few seconds",
                node.name
            );
            Err(Rejected::Conflict { why })
        })
    }

    /// Waits for the nodes' first reports. Without them, a new controller would call healthy members unhealthy and snapshots unknown.
    pub(crate) async fn await_first_reports(&self) {
        let is_awaited = |observed: &Observed| {
            let has_not_reported = |node: &NodeId| !observed.nodes.contains_key(node) && !observed.ended.contains(node);
            let record = self.consensus.record();
            let patience = self.policy.suspicion.max(self.policy.at_size(record.nodes.len()).first_report);
            Tick::now().since(observed.elected) < patience.min(NODES_TIMEOUT)
                && record.accepted_nodes().any(|node| has_not_reported(&node.id))
        };
        while self.controller.view().is_some_and(|view| is_awaited(&view.observed)) {
            tokio::time::sleep(NODES_AGAIN).await;
        }
    }

    /// Waits until the node's report lists a new snapshot. Later requests find snapshots in that report, which arrives after the node's
    /// answer.
    pub(crate) async fn await_snapshot(&self, node: NodeId, snapshot: SnapshotId) {
        let until = Tick::now() + NODES_TIMEOUT;
        let is_listed = |observed: &Observed| {
            let storage = observed.nodes.get(&node).and_then(|seen| seen.report.storage.as_ref());
            storage.is_some_and(|storage| storage.snapshots.iter().any(|listed| listed.id == snapshot))
        };
        while Tick::now() < until && self.controller.view().is_some_and(|view| !is_listed(&view.observed)) {
            tokio::time::sleep(REPORT_AGAIN).await;
        }
    }

    /// Returns whether reports are missing because this controller was just elected, or a node has just joined. Placement would then
    /// favour the first nodes to report, and the record's newest format could not begin.
    fn begins(&self, record: &Record) -> bool {
        let Some(view) = self.controller.view() else { return self.consensus.leadership().am_leader };
        let lately = Tick::now().since(view.observed.elected) < self.policy.suspicion;
        (lately && record.nodes.keys().any(|node| !view.observed.nodes.contains_key(node)))
            || view.observed.awaits_new_node(record)
    }

    /// Refuses a spec that asks to survive the loss of a zone or region if the cluster's current members are not spread widely enough for
    /// that. Also refuses regions that have too few nodes.
    pub(crate) fn check_spread(&self, cluster: &ClusterRecord, spec: &ClusterSpec) -> Result<(), Rejected> {
        check_regions(&self.consensus.record(), Some(cluster), spec).map_err(|why| Rejected::Conflict { why })?;
        if spec.survive.is_host() || is_spread_for(&self.consensus.record(), &self.facts()?, cluster, spec) {
            return Ok(());
        }
        let why = format!(
            "{}, and those of {} are too close to each other, unreachable or still moving; move one with \
             `pgstead member move` and wait for that, or ask for more --members",
            spec.spread_in_words(),
            spec.name
        );
        Err(Rejected::Conflict { why })
    }

    /// Places the members that a cluster needs to reach the spec's count. Each gets its own node and the lowest unused number.
    pub(crate) async fn placed_more(
        &self,
        cluster: ClusterId,
        spec: &ClusterSpec,
    ) -> Result<Vec<MemberRecord>, Rejected> {
        let lacking =
            |cluster: &ClusterRecord| usize::from(spec.members).saturating_sub(cluster.full_members().count());
        if lacking(&self.cluster(cluster)?) == 0 {
            return Ok(Vec::new());
        }
        let more = |record: &Record, facts: &Facts, cluster: &ClusterRecord| {
            place(record, facts, spec, PlacementRequest::More { cluster, count: lacking(cluster) })
        };
        self.await_nodes(|record, facts| {
            let held = record.clusters.get(&cluster);
            held.is_none_or(|held| more(record, facts, held).refused.is_none())
        })
        .await;
        let record = self.consensus.record();
        let held =
            record.clusters.get(&cluster).ok_or(Rejected::NotFound { what: "cluster", id: cluster.to_string() })?;
        let placed = more(&record, &self.facts()?, held).nodes();
        let (nodes, _) = placed.map_err(|error| Rejected::Conflict { why: error.to_string() })?;
        Ok(new_members(held, nodes))
    }

    /// For the members on unreachable nodes: whether a new member or an extra standby could replace each. Each is judged alone.
    pub(crate) fn replaceable(
        &self,
        record: &Record,
        observed: &Observed,
        is_reachable: &dyn Fn(NodeId) -> bool,
    ) -> BTreeMap<MemberId, bool> {
        let lost_nodes = record.nodes.keys().filter(|node| !is_reachable(**node));
        let lost = lost_nodes.flat_map(|node| record.clusters_on(*node)).map(|(_, member)| member.id).collect();
        let facts = LazyCell::new(|| Facts::seen(observed, &self.policy, observed.now));
        let can_replace = |member: MemberId| {
            let Some(cluster) = record.cluster_of_member(member) else { return false };
            let Some(old) = cluster.members.get(&member) else { return false };
            let request = PlacementRequest::Replacement { cluster, member, to: None };
            // A successor that exists already may occupy the last free node.
            cluster.is_moved(member)
                || cluster.is_leaving(member)
                || cluster.extras.early_copies.values().any(|covered| *covered == member)
                || !successors(record, cluster, old, observed, &self.policy).is_empty()
                || place(record, &facts, &cluster.spec, request).refused.is_none()
        };
        self.replacements.refresh(&lost, observed.now, &can_replace)
    }

    /// Explains a placement. It waits and decides exactly as the real request would.
    pub(crate) async fn explained(&self, asked: PlacementAsked) -> Result<PlacementExplained, Rejected> {
        let placed = |record: &Record, facts: &Facts| match &asked {
            PlacementAsked::New(spec) => Some(place(record, facts, spec, PlacementRequest::New)),
            PlacementAsked::More(id) => {
                let cluster = record.clusters.get(id)?;
                Some(place(record, facts, &cluster.spec, PlacementRequest::More { cluster, count: 1 }))
            }
            PlacementAsked::Replacement(id, member) => {
                let cluster = record.clusters.get(id)?;
                let request = PlacementRequest::Replacement { cluster, member: *member, to: None };
                let copy = place(record, facts, &cluster.spec, request);
                let extras =
                    cluster.members.get(member).map(|old| self.successors(record, cluster, old)).unwrap_or_default();
                Some(
                    match extras.first().filter(|extra| cluster.duty(extra.id) == Duty::Warm || copy.refused.is_some())
                    {
                        Some(extra) => taken_over(copy, extra.node),
                        None => copy,
                    },
                )
            }
        };
        self.await_nodes(|record, facts| placed(record, facts).is_none_or(|placed| placed.refused.is_none())).await;
        // This fails on a node that is not the controller, which happens if the request could not be forwarded. Only the controller has the
        // facts about nodes that placement needs.
        let (record, facts) = (self.consensus.record(), self.facts()?);
        let Some(Placed { judgement, refused }) = placed(&record, &facts) else {
            return Err(Rejected::Conflict { why: "the cluster was deleted meanwhile".into() });
        };
        let cluster = match &asked {
            PlacementAsked::New(_) | PlacementAsked::Replacement(..) => None,
            PlacementAsked::More(id) => record.clusters.get(id),
        };
        let present = cluster.map_or_else(Vec::new, |cluster| present(&record, &facts, cluster));
        Ok(PlacementExplained { judgement, refused: refused.map(|why| why.to_string()), present })
    }
}

/// Turns the placement of a copy into the choice of the extra standby on `node`.
fn taken_over(Placed { mut judgement, .. }: Placed, node: NodeId) -> Placed {
    judgement.nodes.sort_by_key(|judged| judged.node != node);
    for judged in &mut judgement.nodes {
        judged.chosen = (judged.node == node).then_some(1);
        judged.against.take_if(|_| judged.node == node);
    }
    Placed { judgement, refused: None }
}

fn present(record: &Record, facts: &Facts, cluster: &ClusterRecord) -> Vec<PresentJudged> {
    let one = |member: &MemberRecord| {
        let again = place(record, facts, &cluster.spec, PlacementRequest::Existing { cluster, member: member.id });
        let at = again.judgement.of(member.node)?.clone();
        // Name another node as a better host for this member only if placement ranks it strictly above the member's current node.
        let worth =
            |judged: &Judged| (judged.against.is_some(), judged.in_zone, judged.in_region, Reverse(judged.score));
        let best = again.judgement.chosen().next();
        let better = best.filter(|best| worth(best) < worth(&at)).map(|best| best.node);
        Some(PresentJudged { member: member.id, at, better })
    };
    cluster.members.values().filter_map(one).collect()
}
