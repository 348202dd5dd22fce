//! The lines between regions or between hosts, with their findings.

use super::layout::{findings, or_dash, table, words};
use pgstead_api::view::{LineStateView, LineView, NetworkView, RegionLineView};

fn round_trip(microseconds: Option<u32>) -> String {
    or_dash(microseconds.map(|took| {
        let decimals = usize::from(took < 10_000);
        format!("{:.decimals$} ms", f64::from(took) / 1000.0)
    }))
}

fn loss(percent: Option<u8>) -> String {
    or_dash(percent.map(|percent| format!("{percent} %")))
}

fn state(state: LineStateView, relays: &[String]) -> String {
    if relays.is_empty() { words(&state) } else { format!("{}, through {}", words(&state), relays.join(", ")) }
}

pub fn region_lines(view: &NetworkView, width: u16) -> String {
    let row = |line: &RegionLineView| {
        let (from, to) = (line.from.clone(), line.to.clone());
        vec![from, to, state(line.state, &line.relays), round_trip(line.round_trip_us), loss(line.loss_percent)]
    };
    let head = ["region", "to", "state", "round trip", "loss"];
    with_findings(view, table(&head, view.regions.iter().map(row).collect(), width), width)
}

pub fn host_lines(view: &NetworkView, width: u16) -> String {
    let row = |line: &LineView| {
        let (from, to) = (format!("{} ({})", line.from, line.from_region), format!("{} ({})", line.to, line.to_region));
        let (took, lost) = (round_trip(line.round_trip_us), loss(line.loss_percent));
        vec![from, to, state(line.state, line.relay.as_slice()), took, lost, line.outages.to_string()]
    };
    let head = ["from", "to", "state", "round trip", "loss", "outages"];
    with_findings(view, table(&head, view.lines.iter().map(row).collect(), width), width)
}

fn with_findings(view: &NetworkView, lines: String, width: u16) -> String {
    if view.lines.is_empty() {
        return format!("{} knows no other node, so there are no network paths", view.seen_from);
    }
    let mut parts = vec![format!("as seen from {}", view.seen_from), lines];
    if !view.findings.is_empty() {
        parts.push(format!("FINDINGS\n{}", findings(&view.findings, width)));
    }
    parts.join("\n\n")
}
