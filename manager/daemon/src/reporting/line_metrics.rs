//! The metrics of the lines from this host to the nodes that it pings. A host that sends no pings has none.

use crate::network::lines::LineWatch;
use pgstead_types::NodeId;
use pgstead_types::network::lines::{LineSeen, LineState};
use std::fmt::Write;

type Value = fn(&LineSeen) -> Option<f64>;

const FAMILIES: [(&str, &str, Value); 3] = [
    ("pgstead_line_down", "Whether the peer's host is silent.", |line| Some((line.state == LineState::Down).into())),
    ("pgstead_line_round_trip_seconds", "The last known round trip to the peer.", |line| {
        Some(f64::from(line.round_trip_us?) / 1e6)
    }),
    ("pgstead_line_loss_ratio", "Share of the last minute's pings that were lost or sent again.", |line| {
        Some(f64::from(line.loss_percent) / 100.0)
    }),
];

pub fn render(watch: &LineWatch, me: NodeId) -> String {
    let mut text = String::new();
    let Some(lines) = watch.matrix().remove(&me) else { return text };
    let newest = watch.directory().borrow().clone();
    for (name, help, value) in FAMILIES {
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
        for (node, line) in &lines {
            let (Some(peer), Some(value)) = (newest.directory.nodes.get(node), value(line)) else { continue };
            let _ =
                writeln!(text, "{name}{{node=\"{me}\",peer={:?},peer_region={:?}}} {value}", peer.name, peer.region);
        }
    }
    text
}
