//! What placement is decided by on this node: the record, and the controller's knowledge of the nodes.

use super::context::{NODES_AGAIN, NodeBackend};
use super::moving::new_members;
use pgstead_api::backend::{PlacementAsked, PlacementExplained, PresentJudged, Rejected};
use pgstead_core::{Facts, Observed, Placed, PlacementRequest, is_spread_for, place};
use pgstead_types::placement::Judged;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, NodeId, SnapshotId, Tick};
use std::cmp::Reverse;
use std::time::Duration;

/// For nodes of the record to be heard, where too few are for what is asked.
const NODES_PATIENCE: Duration = Duration::from_secs(5);
/// For a report that is on its way already.
const REPORT_AGAIN: Duration = Duration::from_millis(5);

impl NodeBackend {
    /// Of the nodes, as this controller has heard them. To go by knowing nothing would be to say that no node is reachable.
    pub(crate) fn facts(&self) -> Result<Facts, Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        Ok(Facts::seen(&view.observed, &self.policy, Tick::now()))
    }

    /// A controller that has just begun, or a busy host: the reports of nodes that would do are on their way.
    pub(crate) async fn await_nodes(&self, can_place: impl Fn(&Record, &Facts) -> bool) {
        let until = Tick::now() + NODES_PATIENCE;
        loop {
            let (record, facts) = (self.consensus.record(), self.facts().unwrap_or_default());
            let all = facts.clone().with_all(record.nodes.keys().copied());
            let may_come = can_place(&record, &all) && !can_place(&record, &facts);
            if !(may_come || self.begins(&record)) || Tick::now() >= until {
                return;
            }
            tokio::time::sleep(NODES_AGAIN).await;
        }
    }

    /// Until the first reports have come, a new controller would call healthy members unwell, and snapshots unknown.
    pub(crate) async fn await_first_reports(&self) {
        let is_awaited = |observed: &Observed| {
            let is_unheard = |node: &NodeId| !observed.nodes.contains_key(node) && !observed.ended.contains(node);
            let record = self.consensus.record();
            Tick::now().since(observed.elected) < self.policy.suspicion.min(NODES_PATIENCE)
                && record.nodes.keys().any(is_unheard)
        };
        while self.controller.view().is_some_and(|view| is_awaited(&view.observed)) {
            tokio::time::sleep(NODES_AGAIN).await;
        }
    }

    /// Requests find a snapshot by its node's report, which follows the node's answer.
    pub(crate) async fn await_snapshot(&self, node: NodeId, snapshot: SnapshotId) {
        let until = Tick::now() + NODES_PATIENCE;
        let is_listed = |observed: &Observed| {
            let storage = observed.nodes.get(&node).and_then(|seen| seen.report.storage.as_ref());
            storage.is_some_and(|storage| storage.snapshots.iter().any(|listed| listed.id == snapshot))
        };
        while Tick::now() < until && self.controller.view().is_some_and(|view| !is_listed(&view.observed)) {
            tokio::time::sleep(REPORT_AGAIN).await;
        }
    }

    /// This controller has just begun and has not heard every node yet: what it knows of some is no reason to choose these.
    fn begins(&self, record: &Record) -> bool {
        let Some(view) = self.controller.view() else { return self.consensus.leadership().am_leader };
        let lately = Tick::now().since(view.observed.elected) < self.policy.suspicion;
        lately && record.nodes.keys().any(|node| !view.observed.nodes.contains_key(node))
    }

    /// Refuses a change of the spec for which the present members are too close to each other.
    pub(crate) fn check_spread(&self, cluster: &ClusterRecord, spec: &ClusterSpec) -> Result<(), Rejected> {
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

    /// The members that a cluster lacks to have as many as the spec says, each with the lowest number that is free and a node of its own.
    pub(crate) async fn placed_more(
        &self,
        cluster: ClusterId,
        spec: &ClusterSpec,
    ) -> Result<Vec<MemberRecord>, Rejected> {
        let lacking = |cluster: &ClusterRecord| usize::from(spec.members).saturating_sub(cluster.members.len());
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

    /// By the same decision, and after the same waiting, as if it were asked for.
    pub(crate) async fn explained(&self, asked: PlacementAsked) -> Result<PlacementExplained, Rejected> {
        let placed = |record: &Record, facts: &Facts| match &asked {
            PlacementAsked::New(spec) => Some(place(record, facts, spec, PlacementRequest::New)),
            PlacementAsked::More(id) => {
                let cluster = record.clusters.get(id)?;
                Some(place(record, facts, &cluster.spec, PlacementRequest::More { cluster, count: 1 }))
            }
        };
        self.await_nodes(|record, facts| placed(record, facts).is_none_or(|placed| placed.refused.is_none())).await;
        // A read that could not be forwarded ends here.
        let (record, facts) = (self.consensus.record(), self.facts()?);
        let Some(Placed { judgement, refused }) = placed(&record, &facts) else {
            return Err(Rejected::Conflict { why: "the cluster was deleted meanwhile".into() });
        };
        let cluster = match &asked {
            PlacementAsked::New(_) => None,
            PlacementAsked::More(id) => record.clusters.get(id),
        };
        let present = cluster.map_or_else(Vec::new, |cluster| present(&record, &facts, cluster));
        Ok(PlacementExplained { judgement, refused: refused.map(|why| why.to_string()), present })
    }
}

fn present(record: &Record, facts: &Facts, cluster: &ClusterRecord) -> Vec<PresentJudged> {
    let one = |member: &MemberRecord| {
        let again = place(record, facts, &cluster.spec, PlacementRequest::Existing { cluster, member: member.id });
        let at = again.judgement.of(member.node)?.clone();
        // Of two that are as good as each other, the one that has it is the better one.
        let worth =
            |judged: &Judged| (judged.against.is_some(), judged.in_zone, judged.in_region, Reverse(judged.score));
        let best = again.judgement.chosen().next();
        let better = best.filter(|best| worth(best) < worth(&at)).map(|best| best.node);
        Some(PresentJudged { member: member.id, at, better })
    };
    cluster.members.values().filter_map(one).collect()
}
