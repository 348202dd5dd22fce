//! The sessions at the gateways. A table has the codes of their reasons, and a legend below it explains each code once.

use super::layout::{age, or_dash, pairs, table, words};
use pgstead_api::view::{GatewaySessionView, GatewaySessionsView, SessionReasonView};
use std::collections::BTreeMap;

fn codes(reasons: &[SessionReasonView]) -> String {
    Vec::from_iter(reasons.iter().map(|reason| reason.code.as_str())).join(", ")
}

fn state(one: &GatewaySessionView) -> String {
    let open_for = one.transaction_age_ms.map(|ms| format!(" {}", age(ms))).unwrap_or_default();
    format!("{}{open_for}", words(&one.activity))
}

fn legend<'a>(reasons: impl Iterator<Item = &'a SessionReasonView>, width: u16) -> Option<String> {
    let all: BTreeMap<&str, String> = reasons.map(|reason| (reason.code.as_str(), reason.message.clone())).collect();
    (!all.is_empty()).then(|| pairs(all.into_iter().collect(), width))
}

fn left_out(view: &GatewaySessionsView) -> Option<String> {
    (view.left_out > 0).then(|| format!("{} more sessions are beyond the limit of the list", view.left_out))
}

pub fn gateway_sessions(view: &GatewaySessionsView, width: u16) -> String {
    if view.sessions.is_empty() {
        return "the gateways list no session".to_string();
    }
    let row = |one: &GatewaySessionView| {
        let notes = [("pinned", &one.pinned), ("cannot move", &one.cannot_move)];
        let notes =
            notes.iter().filter(|(_, all)| !all.is_empty()).map(|(what, all)| format!("{what}: {}", codes(all)));
        let (member, notes) = (or_dash(one.member.clone()), Vec::from_iter(notes).join("; "));
        vec![one.id.clone(), one.client.clone(), one.role.clone(), words(&one.pool), state(one), member, notes]
    };
    let list = table(
        &["id", "client", "role", "pool", "state", "member", "notes"],
        view.sessions.iter().map(row).collect(),
        width,
    );
    let reasons = view.sessions.iter().flat_map(|one| one.pinned.iter().chain(&one.cannot_move));
    Vec::from_iter([list].into_iter().chain(legend(reasons, width)).chain(left_out(view))).join("\n\n")
}

/// The sessions that a planned change would end. With `now`, the change does not wait for transactions.
pub fn ending_sessions(view: &GatewaySessionsView, now: bool, width: u16) -> String {
    let row = |one: &GatewaySessionView| {
        vec![one.id.clone(), one.client.clone(), one.role.clone(), one.application.clone(), codes(&one.cannot_move)]
    };
    let list = match &view.sessions[..] {
        [] if view.incomplete_nodes.is_empty() => "No session at a gateway would end.".to_string(),
        [] => "No session would end at the gateways that answered.".to_string(),
        all => {
            let list = table(&["id", "client", "role", "application", "why"], all.iter().map(row).collect(), width);
            format!("These sessions would end:\n{list}")
        }
    };
    let reasons = || view.sessions.iter().flat_map(|one| &one.cannot_move);
    let note = if now {
        "With --now, every open transaction ends its session. Transactions younger than 1 s are not listed."
    } else {
        "A transaction that ends within gateway.switchover_patience does not end its session."
    };
    let note = (now || reasons().any(|reason| reason.code == "open_transaction")).then(|| note.to_string());
    Vec::from_iter([list].into_iter().chain(legend(reasons(), width)).chain(note).chain(left_out(view))).join("\n\n")
}
