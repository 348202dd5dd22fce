//! Roles, databases and extensions.

use super::layout::{keys_and_values, or_dash, size, table, words};
use pgstead_api::view::{DatabaseView, ExtensionView, RoleView};

fn yes(is: bool) -> String {
    if is { "yes" } else { "-" }.to_string()
}

pub fn roles(all: &[RoleView], width: u16) -> String {
    let has_limits = all.iter().any(|one| !one.limits().is_default());
    let row = |one: &RoleView| {
        let member_of: Vec<&str> = one.member_of.iter().map(String::as_str).collect();
        let mut row = vec![
            one.name.clone(),
            match one {
                RoleView { login: true, expired: true, .. } => "expired".to_string(),
                RoleView { superuser: true, .. } => "superuser".to_string(),
                _ => yes(one.login),
            },
            if one.password_md5 { "md5".to_string() } else { words(&one.password) },
            or_dash(one.connection_limit.map(|limit| limit.to_string())),
            or_dash(Some(member_of.join(", ")).filter(|text| !text.is_empty())),
            yes(one.in_spec),
            yes(one.createdb),
        ];
        let limits = Some(keys_and_values(&one.limits().in_words())).filter(|text| !text.is_empty());
        row.extend(has_limits.then(|| or_dash(limits)));
        row
    };
    let mut head = vec!["role", "login", "password", "limit", "member of", "in spec", "createdb"];
    head.extend(has_limits.then_some("gateway"));
    table(&head, all.iter().map(row).collect(), width)
}

pub fn databases(all: &[DatabaseView], width: u16) -> String {
    let row = |one: &DatabaseView| {
        let (sessions, size) = (one.sessions.to_string(), size(Some(one.size_bytes)));
        let (provider, encoding) = (or_dash(one.locale_provider.clone()), or_dash(one.encoding.clone()));
        vec![
            one.name.clone(),
            one.owner.clone(),
            size,
            sessions,
            one.locale.clone(),
            provider,
            encoding,
            yes(one.in_spec),
        ]
    };
    table(
        &["database", "owner", "size", "sessions", "locale", "provider", "encoding", "in spec"],
        all.iter().map(row).collect(),
        width,
    )
}

pub fn extensions(all: &[ExtensionView], width: u16) -> String {
    let row = |one: &ExtensionView| {
        vec![one.database.clone(), one.name.clone(), one.version.clone(), or_dash(one.newer_version.clone())]
    };
    table(&["database", "extension", "version", "newer"], all.iter().map(row).collect(), width)
}
