//! Nodes, volumes, tokens, and the overview.

use super::clusters;
use super::findings::findings_with_commands;
use super::layout::{age, findings, or_dash, pairs, size, table, words};
use pgstead_api::servers::authority;
use pgstead_api::view::{
    ClusterSummary, EdgeView, FindingView, NodeServiceView, NodeView, PoolView, SnapshotView, TokenView, VolumeState,
    VolumeView,
};
use pgstead_types::FindingCode;
use pgstead_types::storage::CLASS_DEFAULT;
use serde::Serialize;

/// Besides the nodes' findings, the overview shows this many. A lost host can cause one for each of its members.
const OTHER_FINDINGS_MAX: usize = 10;
/// The overview names this many clusters without backups, to keep that to one line.
const CLUSTERS_NAMED_MAX: usize = 3;

/// The overview: all nodes and all clusters.
#[derive(Serialize)]
pub struct Status {
    pub nodes: Vec<NodeView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub edges: Vec<EdgeView>,
    pub clusters: Vec<ClusterSummary>,
    /// The errors and warnings of the whole deployment.
    pub findings: Vec<FindingView>,
    /// The names of the clusters with the finding `no_backups`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub without_backups: Vec<String>,
}

pub fn status(status: &Status, width: u16) -> String {
    let mut all: Vec<FindingView> = Vec::new();
    let of_edges = status.edges.iter().flat_map(|edge| &edge.findings);
    for finding in status.nodes.iter().flat_map(|node| &node.findings).chain(of_edges) {
        if !all.contains(finding) {
            all.push(finding.clone());
        }
    }
    let mut others: Vec<&FindingView> = status.findings.iter().filter(|finding| !is_among(finding, &all)).collect();
    let left_out = others.split_off(others.len().min(OTHER_FINDINGS_MAX)).len();
    all.extend(others.into_iter().cloned());
    all.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    let mut parts =
        vec![head(status), nodes_and_edges(&status.nodes, &status.edges, width), clusters(&status.clusters, width)];
    if !status.without_backups.is_empty() {
        let (named, others) = status.without_backups.split_at(status.without_backups.len().min(CLUSTERS_NAMED_MAX));
        let more = if others.is_empty() { "" } else { " and others" };
        parts.push(format!("no backups of {}{more}; see `pgstead findings --code no_backups`", named.join(", ")));
    }
    if !all.is_empty() {
        parts.push(format!("FINDINGS\n{}", findings_with_commands(&all, width)));
    }
    if left_out > 0 {
        parts.push(format!("{left_out} more findings are not shown; `pgstead findings` lists them"));
    }
    parts.join("\n\n")
}

/// Two answers may differ in a message's figures, so the messages are not compared.
fn is_among(finding: &FindingView, all: &[FindingView]) -> bool {
    let FindingView { code, cluster, member, node, .. } = finding;
    all.iter().any(|other| (&other.code, &other.cluster, &other.member, &other.node) == (code, cluster, member, node))
}

fn head(status: &Status) -> String {
    let nodes = pgstead_types::text::counted(status.nodes.len(), "node", "nodes");
    let seen = status.nodes.iter().filter_map(|node| node.observed.as_ref()).count();
    let reachable =
        status.nodes.iter().filter(|node| node.observed.as_ref().is_some_and(|seen| seen.reachable)).count();
    let no_quorum =
        status.nodes.iter().flat_map(|node| &node.findings).any(|finding| finding.code == FindingCode::NoQuorum);
    match status.nodes.iter().find(|node| node.controller) {
        _ if no_quorum && seen > 0 => {
            format!("{reachable} of {nodes} reachable; NO QUORUM, so nothing is decided now")
        }
        _ if no_quorum => format!("{nodes}; NO QUORUM, so nothing is decided now"),
        None => format!("{nodes}; the Raft group has no leader, so nothing is decided now"),
        Some(_) if seen == 0 => format!("{nodes}; the controller did not answer, so nothing is observed"),
        Some(node) => format!("{reachable} of {nodes} reachable, controller on {}", node.name),
    }
}

pub fn nodes_and_edges(all: &[NodeView], edges: &[EdgeView], width: u16) -> String {
    match edges.is_empty() {
        true => nodes(all, width),
        false => format!("{}\n\n{}", nodes(all, width), super::edges::edges(edges, width)),
    }
}

fn nodes(all: &[NodeView], width: u16) -> String {
    let has_pauses = all.iter().any(|one| one.pauses.is_some());
    let row = |one: &NodeView| {
        let majors: Vec<String> = one.postgres_majors.iter().map(ToString::to_string).collect();
        let mut cells = vec![
            one.name.clone(),
            state(one),
            authority(&one.host, one.port),
            format!("{}/{}", one.region, one.zone),
            majors.join(","),
            one.members.len().to_string(),
            raft(one).to_string(),
            version(one).to_string(),
        ];
        cells
            .extend(has_pauses.then(|| one.pauses.as_ref().map_or_else(|| "-".into(), super::patience::longest_pause)));
        cells
    };
    let mut head = vec!["node", "state", "address", "zone", "pg", "members", "raft", "version"];
    head.extend(has_pauses.then_some("longest pause"));
    table(&head, all.iter().map(row).collect(), width)
}

fn raft(node: &NodeView) -> &'static str {
    match (node.controller, node.votes) {
        (true, _) => "controller",
        (false, true) if node.witness => "witness",
        (false, true) => "votes",
        (false, false) => "-",
    }
}

/// Daemons of 0.1.0 do not say theirs.
fn version(node: &NodeView) -> &str {
    match &node.observed {
        Some(seen) if seen.silent_ms.is_some() => seen.version.as_deref().unwrap_or("old"),
        _ => "?",
    }
}

/// Whether the node is reachable, and whether it is cordoned or draining.
fn state(node: &NodeView) -> String {
    match node.service {
        _ if node.locked_out => "locked out".to_string(),
        _ if node.maintenance.is_some() => format!("{}, in maintenance", reach(node)),
        NodeServiceView::Open => reach(node),
        NodeServiceView::Cordoned => format!("{}, cordoned", reach(node)),
        NodeServiceView::Draining => format!("{}, draining", reach(node)),
    }
}

fn reach(node: &NodeView) -> String {
    match &node.observed {
        None => "?".to_string(),
        Some(seen) if seen.reachable => "reachable".to_string(),
        Some(seen) if seen.unreached.is_some() => "not reachable".to_string(),
        Some(seen) => match seen.silent_ms {
            Some(ms) => format!("silent for {}", age(ms)),
            None => "not heard yet".to_string(),
        },
    }
}

pub fn node(view: &NodeView, width: u16) -> String {
    let majors: Vec<String> = view.postgres_majors.iter().map(ToString::to_string).collect();
    let held: Vec<String> = view.members.iter().map(|held| held.member.name.clone()).collect();
    let version = match version(view) {
        "old" => "not reported: 0.1.0 or a build of that time",
        known => known,
    };
    let mut facts = vec![
        ("node", format!("{} ({})", view.name, view.id)),
        ("state", state(view)),
        ("version", version.to_string()),
        (
            "address",
            view.client_address
                .iter()
                .fold(authority(&view.host, view.port), |own, other| own + "; for clients " + other),
        ),
        (
            "place",
            view.labels
                .iter()
                .fold(format!("region {}, zone {}", view.region, view.zone), |all, label| all + ", label " + label),
        ),
        ("postgres", majors.join(", ")),
    ];
    facts.extend(pools(view).into_iter().map(|pool| ("pool", pool)));
    let raft = match (view.controller, view.votes) {
        (true, _) => "leads the group",
        (false, true) if view.witness => "votes as the witness, and never leads",
        (false, true) => "votes",
        (false, false) => "has no vote",
    };
    facts.extend([
        ("raft", raft.to_string()),
        ("members", or_dash((!held.is_empty()).then(|| held.join(", ")))),
        ("joined", view.joined_at.clone()),
    ]);
    let mut text = pairs(facts, width);
    if !view.findings.is_empty() {
        text.push_str(&format!("\n\nFINDINGS\n{}", findings(&view.findings, width)));
    }
    text
}

pub fn snapshots(all: &[SnapshotView], width: u16) -> String {
    if all.is_empty() {
        return "no snapshots".to_string();
    }
    let row = |one: &SnapshotView| {
        vec![
            one.id.to_string(),
            one.cluster.name.clone(),
            one.member.name.clone(),
            one.node.name.clone(),
            one.why.to_string(),
            one.created_at.clone(),
            one.expires_at.clone().unwrap_or_else(|| "kept".to_string()),
        ]
    };
    table(&["snapshot", "cluster", "member", "node", "why", "taken", "expires"], all.iter().map(row).collect(), width)
}

/// The node's pools with their last reported state, or only their names if there is no report.
fn pools(node: &NodeView) -> Vec<String> {
    let told: Vec<String> = node.observed.iter().flat_map(|seen| &seen.pools).map(pool).collect();
    if told.is_empty() { node.pools.clone() } else { told }
}

fn pool(pool: &PoolView) -> String {
    let PoolView { name, driver, class, total, used, free, metadata_used_percent, ballast, state, .. } = pool;
    let of = |bytes: &u64| size(Some(*bytes));
    let metadata = metadata_used_percent.map_or_else(String::new, |used| format!(", metadata {used} %"));
    let class = if class == CLASS_DEFAULT { String::new() } else { format!(", class {class}") };
    let ballast = if *ballast == 0 { String::new() } else { format!(", {} of ballast", of(ballast)) };
    let (used, total, free) = (of(used), of(total), of(free));
    format!("{name} ({driver}{class}): {}, {used} of {total} used, {free} free{metadata}{ballast}", words(state))
}

pub fn volumes(all: &[VolumeView], width: u16) -> String {
    if all.is_empty() {
        return "no volumes".to_string();
    }
    let row = |one: &VolumeView| {
        let state = match (one.state, one.present) {
            (VolumeState::InUse, None) => "?".to_string(),
            (VolumeState::InUse, Some(true)) => "present".to_string(),
            (VolumeState::InUse, Some(false)) => "not there".to_string(),
            (other, _) => words(&other),
        };
        vec![
            one.id.to_string(),
            one.node.name.clone(),
            or_dash(one.cluster.as_ref().map(|cluster| cluster.name.clone())),
            or_dash(one.member.as_ref().map(|member| member.name.clone())),
            size(one.size),
            state,
        ]
    };
    table(&["volume", "node", "cluster", "member", "size", "state"], all.iter().map(row).collect(), width)
}

/// Instructions for using a join token. They are printed separately, so that the answer is only the token.
pub fn about_token(view: &TokenView) -> String {
    format!(
        "\nThis token is shown once, admits one host, and expires {}. On the new host, with its node.toml written, run this and paste the \
         token:\n  pgstead node join --token -\n",
        view.expires_at
    )
}
