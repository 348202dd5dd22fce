//! The lines between hosts, and their sums for each pair of regions.

use super::{FindingView, World};
use crate::network::MeasuredLines;
use crate::schema::ToSchema;
use pgstead_types::NodeId;
use pgstead_types::network::lines::LineState;
use pgstead_types::network::mesh::MeshState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The network paths as one node has measured them, or has heard of them from the hosts that it reaches.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NetworkView {
    /// The name of that node.
    pub seen_from: String,
    /// Each pair of regions once. A region with several hosts is also paired with itself.
    pub regions: Vec<RegionLineView>,
    /// Each direction between two hosts. Nodes never dial edges.
    pub lines: Vec<LineView>,
    pub findings: Vec<FindingView>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LineStateView {
    Up,
    /// Some network paths between the two regions are up, and some are down.
    PartlyDown,
    /// The far host is silent.
    Down,
    /// The far host answers, but its daemon does not.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RegionLineView {
    pub from: String,
    pub to: String,
    pub state: LineStateView,
    /// The shortest round trip between hosts of the two regions.
    pub round_trip_us: Option<u32>,
    /// The highest loss among those network paths that are up.
    pub loss_percent: Option<u8>,
    /// The nodes through which the mesh sends traffic between the two regions.
    #[serde(default)]
    pub relays: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LineView {
    /// The name of the host that dials.
    pub from: String,
    pub from_region: String,
    pub to: String,
    pub to_region: String,
    pub state: LineStateView,
    /// The last known value stays while the path is down.
    pub round_trip_us: Option<u32>,
    /// The share of the last minute's pings that were lost or had to be sent again; `null` unless the path is up.
    pub loss_percent: Option<u8>,
    /// How often the path went down in the last five minutes.
    pub outages: u8,
    /// The node through which the mesh sends this traffic. State and round trip are then those of the relayed path.
    pub relay: Option<String>,
}

impl NetworkView {
    pub(crate) fn new(world: &World<'_>, measured: &MeasuredLines, mesh: &BTreeMap<NodeId, MeshState>) -> Self {
        let hosts = &measured.directory.nodes;
        let all = measured.matrix.iter().flat_map(|(from, row)| row.iter().map(move |(to, line)| (from, to, line)));
        let lines = all.filter_map(|(from, to, line)| {
            let tunnel = mesh.get(from).and_then(|state| state.tunnels.get(to)).filter(|tunnel| tunnel.carries_traffic);
            let relay = tunnel.and_then(|tunnel| hosts.get(&tunnel.relay?)).map(|relay| relay.name.clone());
            let (from, to) = (hosts.get(from)?, hosts.get(to)?);
            Some(LineView {
                from: from.name.clone(),
                from_region: from.region.clone(),
                to: to.name.clone(),
                to_region: to.region.clone(),
                state: match line.state {
                    LineState::Up => LineStateView::Up,
                    LineState::Down => LineStateView::Down,
                    LineState::Unknown => LineStateView::Unknown,
                },
                round_trip_us: line.round_trip_us,
                loss_percent: (line.state == LineState::Up).then_some(line.loss_percent),
                outages: line.outages,
                relay,
            })
        });
        let mut lines: Vec<LineView> = lines.collect();
        lines.sort_by(|one, other| (&one.from, &one.to).cmp(&(&other.from, &other.to)));
        let general = measured.findings.iter().filter(|finding| finding.cluster.is_none());
        Self {
            seen_from: world.node_ref(world.answering).name,
            regions: by_regions(&lines),
            lines,
            findings: general.map(|finding| FindingView::new(world, finding)).collect(),
        }
    }
}

fn by_regions(lines: &[LineView]) -> Vec<RegionLineView> {
    let mut pairs: BTreeMap<(&String, &String), Vec<&LineView>> = BTreeMap::new();
    for line in lines {
        let (one, other) = (&line.from_region, &line.to_region);
        pairs.entry((one.min(other), one.max(other))).or_default().push(line);
    }
    let sum = |((from, to), lines): ((&String, &String), Vec<&LineView>)| {
        let has = |state| lines.iter().any(|line| line.state == state);
        RegionLineView {
            from: from.clone(),
            to: to.clone(),
            state: match (has(LineStateView::Up), has(LineStateView::Down)) {
                (true, true) => LineStateView::PartlyDown,
                (true, false) => LineStateView::Up,
                (false, true) => LineStateView::Down,
                (false, false) => LineStateView::Unknown,
            },
            round_trip_us: lines.iter().filter_map(|line| line.round_trip_us).min(),
            loss_percent: lines.iter().filter_map(|line| line.loss_percent).max(),
            relays: Vec::from_iter(BTreeSet::from_iter(lines.iter().filter_map(|line| line.relay.clone()))),
        }
    };
    pairs.into_iter().map(sum).collect()
}
