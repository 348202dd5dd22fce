//! The rules for clients, their sessions, and the verdict on one client.

use super::layout::{pairs, table};
use pgstead_api::view::{AdmissionView, ClientsView, SessionView};
use pgstead_types::spec::clients::Allow;

fn cell<T: ToString>(items: Option<impl IntoIterator<Item = T>>) -> String {
    let Some(items) = items else { return "(all)".to_string() };
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "(none)".to_string() } else { items.join(", ") }
}

fn rules(allow: Option<&[Allow]>, width: u16) -> String {
    let row = |(index, rule): (usize, &Allow)| {
        let tls = if rule.tls.is_required() { "required" } else { "optional" };
        let number = (index + 1).to_string();
        vec![
            number,
            cell(rule.from.as_ref()),
            cell(rule.roles.as_ref()),
            cell(rule.databases.as_ref()),
            tls.to_string(),
        ]
    };
    match allow {
        None => "no rules: all clients with TLS are admitted".to_string(),
        Some([]) => "the list of rules is empty: no client is admitted".to_string(),
        Some(all) => {
            table(&["rule", "from", "roles", "databases", "tls"], all.iter().enumerate().map(row).collect(), width)
        }
    }
}

pub fn sessions(all: &[SessionView], width: u16) -> String {
    let row = |one: &SessionView| {
        let (through, pid) = (one.gateway.clone().unwrap_or_else(|| "direct".to_string()), one.pid.to_string());
        vec![
            one.address.clone(),
            one.role.clone(),
            one.database.clone(),
            through,
            one.member.clone(),
            pid,
            one.application.clone(),
        ]
    };
    match all {
        [] => "no client is connected".to_string(),
        _ => table(
            &["address", "role", "database", "gateway", "member", "pid", "application"],
            all.iter().map(row).collect(),
            width,
        ),
    }
}

pub fn clients(view: &ClientsView, width: u16) -> String {
    let mut others = view.rules.in_words();
    others.remove("allow");
    others
        .entry("methods")
        .and_modify(|text| text.push_str("; other roles: scram"))
        .or_insert_with(|| "scram".to_string());
    [
        rules(view.rules.allow.as_deref(), width),
        pairs(others.into_iter().collect(), width),
        sessions(&view.sessions, width),
    ]
    .join("\n\n")
}

pub fn admission(view: &AdmissionView) -> String {
    let Some(method) = view.method.as_ref().filter(|_| view.admitted) else { return format!("refused: {}", view.why) };
    let tls = if view.without_tls { "TLS is optional at a gateway" } else { "TLS is required" };
    let ways = if view.direct { "through a gateway or directly" } else { "through a gateway only" };
    format!("admitted: {}\nIt logs in by {method}, {ways}. {tls}.", view.why)
}
