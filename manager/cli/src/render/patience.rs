//! The patience with silent hosts, and their pauses.

use super::layout::table;
use pgstead_api::view::{PatienceView, PausedHostView, PausesView};
use pgstead_types::patience::Wait;

pub fn patience(view: &PatienceView, width: u16) -> String {
    let wait = match view.wait_ms {
        0 => "fast: a leader is replaced when its host has been silent for a few tenths of a second".to_string(),
        ms => format!("{}: a leader is replaced when its host has been silent for that long", Wait(ms)),
    };
    let origin = match view.origin.as_str() {
        "default" => "This is the default.",
        "suspicion_ms" => {
            "It comes from suspicion_ms in the controller's node.toml; `pgstead patience TIME` replaces that."
        }
        _ => "An operator has chosen it.",
    };
    let learning = match view.fixed || view.wait_ms >= 6000 {
        true => "Pauses do not lengthen it.",
        false => "A host's own pauses lengthen it, up to 6s.",
    };
    let mut text = format!("the patience is {wait}\n{origin} {learning} The lease is {}.", Wait(view.lease_ms));
    let row = |host: &PausedHostView| {
        let PausesView { longest_at, false_alarms, .. } = &host.pauses;
        let wait = Wait(host.wait_ms).to_string();
        vec![host.node.clone(), longest_pause(&host.pauses), longest_at.clone(), false_alarms.to_string(), wait]
    };
    if !view.hosts.is_empty() {
        let head = ["node", "longest pause", "at", "false alarms", "wait"];
        text += &format!("\n\n{}", table(&head, view.hosts.iter().map(row).collect(), width));
    }
    text
}

pub(super) fn longest_pause(pauses: &PausesView) -> String {
    Wait(pauses.longest_ms.div_ceil(100).max(1) * 100).to_string()
}
