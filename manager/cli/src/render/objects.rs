//! Roles, databases and extensions.

use super::layout::{or_dash, size, table, words};
use pgstead_api::view::{DatabaseView, ExtensionView, RoleView};

fn yes(is: bool) -> String {
    if is { "yes" } else { "-" }.to_string()
}

pub fn roles(all: &[RoleView], width: u16) -> String {
    let row = |one: &RoleView| {
        let member_of: Vec<&str> = one.member_of.iter().map(String::as_str).collect();
        vec![
            one.name.clone(),
            if one.superuser { "superuser".to_string() } else { yes(one.login) },
            words(&one.password),
            or_dash(one.connection_limit.map(|limit| limit.to_string())),
            or_dash(Some(member_of.join(", ")).filter(|text| !text.is_empty())),
            yes(one.in_spec),
        ]
    };
    table(&["role", "login", "password", "limit", "member of", "in spec"], all.iter().map(row).collect(), width)
}

pub fn databases(all: &[DatabaseView], width: u16) -> String {
    let row = |one: &DatabaseView| {
        let (sessions, size) = (one.sessions.to_string(), size(Some(one.size_bytes)));
        vec![one.name.clone(), one.owner.clone(), size, sessions, one.locale.clone(), yes(one.in_spec)]
    };
    table(&["database", "owner", "size", "sessions", "locale", "in spec"], all.iter().map(row).collect(), width)
}

pub fn extensions(all: &[ExtensionView], width: u16) -> String {
    let row = |one: &ExtensionView| {
        vec![one.database.clone(), one.name.clone(), one.version.clone(), or_dash(one.newer_version.clone())]
    };
    table(&["database", "extension", "version", "newer"], all.iter().map(row).collect(), width)
}
