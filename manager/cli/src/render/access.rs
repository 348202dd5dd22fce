//! Access tokens, revocations, and the list of join tokens.

use super::layout::{or_dash, pairs, table};
use pgstead_api::view::{AccessTokenView, JoinTokenView, PasswordReadView, RevokedView};

pub fn access_tokens(all: &[AccessTokenView], width: u16) -> String {
    let row = |one: &AccessTokenView| vec![one.name.clone(), one.role.to_string(), scope(one), expiry(one), maker(one)];
    table(&["token", "role", "scope", "expires", "made by"], all.iter().map(row).collect(), width)
}

pub fn access_token(view: &AccessTokenView, width: u16) -> String {
    let facts = vec![
        ("token", view.name.clone()),
        ("role", view.role.to_string()),
        ("scope", scope(view)),
        ("expires", expiry(view)),
        ("made by", maker(view)),
    ];
    pairs(facts, width)
}

pub fn about_issued(view: &AccessTokenView) -> String {
    let end = view.expires_at.as_ref().map_or_else(|| "never expires".to_string(), |end| format!("expires {end}"));
    format!("Token {} has the role {} (scope: {}), and {end}.", view.name, view.role, scope(view))
}

fn scope(view: &AccessTokenView) -> String {
    if let Some(project) = &view.project {
        return format!("project {project}");
    }
    match view.clusters.as_deref() {
        None => "deployment".to_string(),
        Some([]) => "a deleted cluster".to_string(),
        Some(all) => all.iter().map(|cluster| format!("cluster {}", cluster.name)).collect::<Vec<_>>().join(", "),
    }
}

fn expiry(view: &AccessTokenView) -> String {
    match &view.expires_at {
        None => "never".to_string(),
        Some(end) if view.expired => format!("{end} (expired)"),
        Some(end) => end.clone(),
    }
}

fn maker(view: &AccessTokenView) -> String {
    let root = view.recovered_on.as_ref().map(|node| format!("root on {}", node.name));
    let group = view.sso_group.as_ref().map(|group| format!("login, group {group}"));
    or_dash(Some(view.parents.join(", ")).filter(|names| !names.is_empty()).or(root).or(group))
}

pub fn revoked(view: &RevokedView, width: u16) -> String {
    let mut lines = vec![format!("Revoked tokens: {}", view.tokens.join(", "))];
    lines.extend(view.join_tokens.iter().map(|id| format!("Revoked join token: {id}")));
    lines.extend(view.webhooks.iter().map(|name| format!("Removed webhook: {name}")));
    if view.passwords_read.is_empty() {
        lines.push("The audit has no password that they read.".to_string());
    } else {
        let row = |read: &PasswordReadView| {
            vec![read.cluster.name.clone(), read.token.clone(), read.at.clone(), read.message.clone()]
        };
        lines.push(
            "\nThey read these passwords. Change each with `pgstead cluster password CLUSTER --role ROLE --rotate`."
                .into(),
        );
        lines.push(table(
            &["cluster", "token", "last read", "event"],
            view.passwords_read.iter().map(row).collect(),
            width,
        ));
    }
    let silent: Vec<&str> = view.unconfirmed_nodes.iter().map(|node| node.name.as_str()).collect();
    lines.push(match silent.is_empty() {
        true => "Every node has confirmed the revocation.".to_string(),
        false => format!(
            "\nThese nodes have not confirmed the revocation: {}. Until they reach the controller, a revoked token can still \
             read there, passwords included. It cannot change anything.",
            silent.join(", ")
        ),
    });
    lines.join("\n")
}

pub fn join_tokens(all: &[JoinTokenView], width: u16) -> String {
    if all.is_empty() {
        return "no join tokens".to_string();
    }
    let row = |one: &JoinTokenView| {
        let admits = match (one.edge, one.witness) {
            (true, _) => "edge",
            (_, true) => "witness",
            _ => "node",
        };
        vec![one.id.to_string(), one.expires_at.clone(), or_dash(one.made_by.clone()), admits.to_string()]
    };
    table(&["join token", "expires", "made by", "admits"], all.iter().map(row).collect(), width)
}
