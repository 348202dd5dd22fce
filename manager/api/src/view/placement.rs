//! Why members go where they go: every node, with the hard rule that speaks against it or the terms of its score.

use super::world::{cluster_ref, member_ref};
use super::{ClusterRef, MemberRef, NodeRef};
use crate::backend_answers::checks::{PlacementExplained, PresentJudged};
use crate::schema::ToSchema;
use pgstead_types::NodeId;
use pgstead_types::placement::{Against, Judged};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::spec::ClusterSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where members would be placed now, and why other nodes are not chosen. The request changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementView {
    /// The cluster that would get another member; `null` for a new cluster.
    pub cluster: Option<ClusterRef>,
    /// Number of nodes needed.
    pub wanted: u64,
    /// The version of Postgres that they must have.
    pub postgres_major: Option<u16>,
    /// The regions that the spec allows; any region if empty.
    pub regions: Vec<String>,
    /// The minimum number of zones that the spec requires.
    pub zones_min: Option<u8>,
    /// The class of pool that the spec requires; the class of each node's first pool if `null`.
    pub storage_class: Option<String>,
    pub weights: WeightsView,
    /// The chosen nodes, in order. A new cluster's leader starts on the first. Fewer than `wanted` if the placement is
    /// refused.
    pub chosen: Vec<NodeRef>,
    /// Why the placement would be refused now; `null` if it would succeed.
    pub refused: Option<String>,
    /// The existing members, each evaluated as if it had no node yet.
    pub present: Vec<PresentView>,
    /// How many nodes each hard rule excludes.
    pub against: BTreeMap<String, u64>,
    /// All nodes: the chosen ones, the next candidates, and those that a hard rule excludes.
    pub nodes: Vec<PlacementNodeView>,
}

/// The relative weight of each term in the score.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WeightsView {
    pub latency: u16,
    pub free: u16,
    pub health: u16,
    pub idle: u16,
}

/// An existing member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PresentView {
    pub member: MemberRef,
    /// Its node, evaluated without this member.
    pub at: PlacementNodeView,
    /// Where it would be placed now; `null` if no node is better than its own.
    pub better: Option<NodeRef>,
}

/// The evaluation of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementNodeView {
    pub node: NodeRef,
    pub region: String,
    pub zone: String,
    /// Its rank among the chosen nodes, starting at 1.
    pub chosen: Option<u64>,
    /// The first hard rule that excludes the node.
    pub against: Option<AgainstView>,
    /// Number of the cluster's members in the node's zone when the node was chosen or last considered. `in_region`
    /// counts the same for its region. Nodes with fewer are preferred.
    pub in_zone: u64,
    pub in_region: u64,
    /// The weighted mean of the four terms. It decides between nodes that tie on `in_zone` and `in_region`.
    pub score_permille: u16,
    /// 1000 for a round trip to the controller of up to 5 ms, 500 for 10 ms; 1000 if unknown.
    pub latency_permille: u16,
    /// The free share of its pool, in steps of 50; 500 if unknown.
    pub free_permille: u16,
    /// 1000, minus 500 for each error about the node, and minus 250 for each warning and each unhealthy member.
    pub health_permille: u16,
    /// How lightly the node is loaded, judged mainly by disk usage or member count, whichever is the higher load.
    pub idle_permille: u16,
    /// Round-trip time of its reports to the controller; `null` if not reported.
    pub round_trip_us: Option<u64>,
    /// Members of all clusters on it, and how many of them lead.
    pub members: u64,
    pub leaders: u64,
}

/// A hard rule that excludes a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgainstView {
    /// `not_reachable`, `out_of_service`, `other_region`, `no_postgres`, `other_processor`, `no_runtime`, `has_member`, `has_volume`,
    /// `lacks_software`, `no_pool_of_class`, `no_room`, `no_memory`, `no_cpu`, `region_full`, `too_close`, `zone_taken` or `host_rule`, checked
    /// in this order.
    pub rule: String,
    /// A human-readable explanation.
    pub why: String,
}

impl PlacementView {
    pub fn new(
        record: &Record,
        cluster: Option<&ClusterRecord>,
        spec: &ClusterSpec,
        found: &PlacementExplained,
    ) -> Self {
        let judgement = &found.judgement;
        let mut against: BTreeMap<String, u64> = BTreeMap::new();
        for rule in judgement.nodes.iter().filter_map(|node| node.against.as_ref()) {
            *against.entry(rule.code().to_string()).or_default() += 1;
        }
        let weights = judgement.weights;
        Self {
            cluster: cluster.map(cluster_ref),
            wanted: count(judgement.wanted),
            postgres_major: judgement.major,
            regions: spec.regions_for_copies().into_iter().collect(),
            zones_min: spec.zones_min,
            storage_class: spec.storage_class.clone(),
            weights: WeightsView {
                latency: weights.latency,
                free: weights.free,
                health: weights.health,
                idle: weights.idle,
            },
            chosen: judgement.chosen().map(|node| node_ref(record, node.node)).collect(),
            refused: found.refused.clone(),
            present: found.present.iter().filter_map(|one| PresentView::new(record, cluster?, one)).collect(),
            against,
            nodes: judgement.nodes.iter().map(|node| PlacementNodeView::new(record, node)).collect(),
        }
    }
}

impl PresentView {
    fn new(record: &Record, cluster: &ClusterRecord, one: &PresentJudged) -> Option<Self> {
        Some(Self {
            member: member_ref(cluster.members.get(&one.member)?),
            at: PlacementNodeView::new(record, &one.at),
            better: one.better.map(|node| node_ref(record, node)),
        })
    }
}

impl PlacementNodeView {
    fn new(record: &Record, judged: &Judged) -> Self {
        let held = record.nodes.get(&judged.node);
        let told = |against: &Against| AgainstView { rule: against.code().to_string(), why: against.to_string() };
        Self {
            node: node_ref(record, judged.node),
            region: held.map(|node| node.region.clone()).unwrap_or_default(),
            zone: held.map(|node| node.zone.clone()).unwrap_or_default(),
            chosen: judged.chosen.map(count),
            against: judged.against.as_ref().map(told),
            in_zone: count(judged.in_zone),
            in_region: count(judged.in_region),
            score_permille: judged.score,
            latency_permille: judged.terms.latency,
            free_permille: judged.terms.free,
            health_permille: judged.terms.health,
            idle_permille: judged.terms.idle,
            round_trip_us: judged.round_trip.and_then(|took| u64::try_from(took.as_micros()).ok()),
            members: count(judged.load.members),
            leaders: count(judged.load.leaders),
        }
    }
}

fn node_ref(record: &Record, id: NodeId) -> NodeRef {
    NodeRef { id, name: record.nodes.get(&id).map_or_else(|| id.to_string(), |node| node.name.clone()) }
}

fn count(all: usize) -> u64 {
    u64::try_from(all).unwrap_or(u64::MAX)
}
