//! Edges, as a table and one at a time.

use super::layout::{age, findings, or_dash, pairs, table};
use pgstead_api::servers::authority;
use pgstead_api::view::{EdgeView, TokenView};

pub fn edges(all: &[EdgeView], width: u16) -> String {
    if all.is_empty() {
        return "no edges".to_string();
    }
    let row = |one: &EdgeView| {
        let address = authority(&one.host, one.port);
        vec![one.name.clone(), state(one), address, one.region.clone(), or_dash(one.version.clone())]
    };
    table(&["edge", "state", "address", "region", "version"], all.iter().map(row).collect(), width)
}

pub fn edge(view: &EdgeView, width: u16) -> String {
    let clusters = match view.clusters.is_empty() {
        true => "none; a cluster needs `edges = true` under [gateway] in its spec".to_string(),
        false => view.clusters.join(", "),
    };
    let facts = vec![
        ("edge", format!("{} ({})", view.name, view.id)),
        ("state", state(view)),
        ("version", or_dash(view.version.clone())),
        ("address", authority(&view.host, view.port)),
        ("region", view.region.clone()),
        ("clusters", clusters),
        ("routes", or_dash(view.revision.map(|revision| format!("revision {revision}")))),
        ("joined", view.joined_at.clone()),
    ];
    let mut text = pairs(facts, width);
    if !view.findings.is_empty() {
        text.push_str(&format!("\n\nFINDINGS\n{}", findings(&view.findings, width)));
    }
    text
}

fn state(edge: &EdgeView) -> String {
    match edge.silent_ms {
        _ if edge.reachable => "reachable".to_string(),
        Some(ms) => format!("silent for {}", age(ms)),
        None => "not heard yet".to_string(),
    }
}

/// `kind` names an edge or the witness.
pub fn about_token_for(kind: &str, view: &TokenView) -> String {
    format!(
        "\nThis token is shown once, admits one host as {kind}, and expires {}. On that host, with its node.toml written, run this \
         and paste the token:\n  pgstead node join --token -\n",
        view.expires_at
    )
}
