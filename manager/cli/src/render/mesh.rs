//! The mesh: a line for its stage, then its nodes, its tunnels and its findings.

use super::layout::{findings, or_dash, table, words};
use pgstead_api::view::{MeshNodeView, MeshStage, MeshView, TunnelView};

pub fn mesh(view: &MeshView, width: u16) -> String {
    let stage = match view.stage {
        MeshStage::Disabled => return "The mesh is disabled.".to_string(),
        MeshStage::Proving => "The nodes are proving their tunnels. All traffic is still outside the mesh.",
        MeshStage::ChangingOver => "The nodes are changing over to the mesh.",
        MeshStage::On => "The mesh is on.",
    };
    let settings = format!("Network {}, MTU {}.", or_dash(view.network.clone()), view.mtu_bytes.unwrap_or_default());
    let node = |node: &MeshNodeView| {
        let state = match (&node.trouble, node.has_changed_over) {
            (Some(why), _) => why.as_str(),
            (None, true) => "changed over",
            (None, false) => "waits",
        };
        vec![node.name.clone(), node.region.clone(), or_dash(node.endpoint.clone()), state.to_string()]
    };
    let tunnel = |tunnel: &TunnelView| {
        let path = tunnel.relay.as_ref().map_or("direct".to_string(), |relay| format!("through {relay}"));
        let traffic = if tunnel.carries_traffic { "in the mesh" } else { "outside" };
        vec![tunnel.between.join(" - "), path, words(&tunnel.health), traffic.to_string()]
    };
    let mut parts = vec![format!("{stage} {settings}")];
    parts.push(table(&["node", "region", "endpoint", "state"], view.nodes.iter().map(node).collect(), width));
    if !view.tunnels.is_empty() {
        parts.push(table(&["between", "path", "health", "traffic"], view.tunnels.iter().map(tunnel).collect(), width));
    }
    if !view.findings.is_empty() {
        parts.push(findings(&view.findings, width));
    }
    parts.join("\n\n")
}
