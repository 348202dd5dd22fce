//! Access tokens, projects with their quotas, and webhooks. No answer that the page uses has a secret.

use crate::buttons;
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, badge, empty, gauge, paths, scrolling, units};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use maud::{Markup, html};
use pgstead_api::Page as List;
use pgstead_api::view::{AccessTokenView, ProjectView, WebhookView};
use pgstead_types::WallTime;

/// A finding warns of the expiry as early.
const EXPIRES_SOON_MS: u64 = 14 * units::DAY_MS;
const PROJECTS_MAX: usize = 50;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/access", get(show))
}

async fn show(visit: Visit) -> Response {
    let (tokens, projects, webhooks) = tokio::join!(
        visit.get::<List<AccessTokenView>>("/v1/access-tokens?limit=100"),
        visit.get::<Vec<ProjectView>>("/v1/projects"),
        visit.get::<List<WebhookView>>("/v1/webhooks?limit=50"),
    );
    let projects = projects.map(|mut items| {
        let next = items.get(PROJECTS_MAX).map(|project| project.name.clone());
        items.truncate(PROJECTS_MAX);
        List { items, next }
    });
    let who = &visit.who;
    let no_webhook = empty(
        "There is no webhook, so no program is told when a host or a backup fails. Add one:",
        Some("pgstead webhook add pager --url https://pager.example.com/hook --kinds finding_raised,node_unreachable"),
    );
    let body = html! {
        div.heading {
            h1 { "Access" }
            p { "Your token is " b { (who.name) } ", with the role " (who.role.as_str()) " for " (scope(who)) "." }
        }
        (Card::new("Tokens").hint("open a token to see what it did").aside(buttons::new_token(&visit)).body(listed(&tokens, "access", |tokens| {
            html! {
                (scrolling("Tokens", token_table(tokens, visit.now)))
                @if tokens.len() == 1 {
                    (empty(
                        "Give each person and program a token, so that the audit names them:",
                        Some("pgstead access create ann --role operator"),
                    ))
                }
            }
        })))
        (Card::new("Projects").hint("what their specs reserve, and their quotas").body(listed(&projects, "project", |projects| {
            html! {
                @if !projects.is_empty() { (scrolling("Projects", project_table(projects))) }
                @if projects.iter().all(|project| project.name == "default") {
                    (empty(
                        "A project gives a team its own clusters, quotas and tokens:",
                        Some("pgstead project create shop --clusters 10"),
                    ))
                }
            }
        })))
        (Card::new("Webhooks").body(listed(&webhooks, "webhook", |webhooks| {
            if webhooks.is_empty() { no_webhook } else { scrolling("Webhooks", webhook_table(webhooks, visit.now)) }
        })))
    };
    visit.show(Page::live("Access", Section::Access, body))
}

/// Draws a list that was read. `noun` is the command whose `list` shows a longer list whole.
fn listed<T>(part: &Part<List<T>>, noun: &str, draw: impl FnOnce(&[T]) -> Markup) -> Markup {
    let list = match part {
        Ok(list) => list,
        Err(unread) => return html! { (unread) },
    };
    html! {
        (draw(&list.items))
        @if list.next.is_some() {
            footer { span { "These are the first " (list.items.len()) ". " code { "pgstead " (noun) " list" } " shows all." } }
        }
    }
}

fn scope(token: &AccessTokenView) -> String {
    match (&token.project, &token.clusters) {
        (Some(project), _) => format!("the project {project}"),
        (None, None) => "the whole deployment".to_string(),
        (None, Some(clusters)) if clusters.is_empty() => "a cluster that is gone".to_string(),
        (None, Some(clusters)) => {
            let names: Vec<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
            units::names(&names, names.len() as u64, 3)
        }
    }
}

fn token_table(tokens: &[AccessTokenView], now: WallTime) -> Markup {
    let mut tokens: Vec<_> = tokens.iter().collect();
    tokens.sort_by(|one, other| one.name.cmp(&other.name));
    html! {
        table.table {
            thead { tr { th { "Token" } th { "Role" } th { "Scope" } th { "Expires" } th { "Issued (UTC)" } th { "Made by" } } }
            tbody {
                @for token in tokens {
                    tr {
                        th scope="row" {
                            a href=(paths::with_query("/ui/events", &[("by", token.name.as_str())])) { (token.name) }
                        }
                        td { (token.role.as_str()) }
                        td { (scope(token)) }
                        td { (expiry(token, now)) }
                        td { (units::time(&token.created_at, now)) }
                        td {
                            @match &token.recovered_on {
                                Some(node) => { "root on " (node.name) }
                                None if token.sso_group.is_some() => { "login, group " (token.sso_group.as_deref().unwrap_or_default()) }
                                None if token.parents.is_empty() => (units::UNKNOWN),
                                None => (units::names(&token.parents, token.parents.len() as u64, 2)),
                            }
                        }
                    }
                }
            }
        }
    }
}

fn expiry(token: &AccessTokenView, now: WallTime) -> Markup {
    let left_ms = token.expires_at.as_deref().and_then(units::parse).map(|end| units::ms_between(now, end));
    match left_ms {
        _ if token.expired => badge(Tone::Bad, "Expired"),
        None => html! { "never" },
        Some(ms) if ms < EXPIRES_SOON_MS && token.sso_group.is_none() => {
            badge(Tone::Warn, &format!("in {}", units::age(ms)))
        }
        Some(ms) => html! { "in " (units::age(ms)) },
    }
}

fn project_table(projects: &[ProjectView]) -> Markup {
    html! {
        table.table {
            thead { tr { th { "Project" } th { "Clusters" } th { "Memory" } th { "Storage" } } }
            tbody {
                @for project in projects {
                    @let (usage, quotas) = (project.usage, project.quotas);
                    tr {
                        th scope="row" {
                            a href=(paths::with_query("/ui/clusters", &[("project", project.name.as_str())])) { (project.name) }
                            @if quotas.isolated { " " small { "only isolated clusters" } }
                            @for cluster in project.clusters.iter().filter(|cluster| cluster.lacks_isolation) {
                                " " (badge(Tone::Warn, &format!("{} is not isolated", cluster.name)))
                            }
                        }
                        td { (quota(usage.clusters.into(), quotas.clusters.map(u64::from), units::count)) }
                        td { (quota(usage.memory_bytes, quotas.memory_bytes, units::bytes)) }
                        td { (quota(usage.storage_bytes, quotas.storage_bytes, units::bytes)) }
                    }
                }
            }
        }
    }
}

/// A project at its quota works, and cannot grow.
fn quota(used: u64, limit: Option<u64>, format: fn(u64) -> String) -> Markup {
    let Some(limit) = limit else { return html! { (format(used)) " " small { "no quota" } } };
    let tone = if used >= limit { Tone::Warn } else { Tone::Plain };
    let percent = used.saturating_mul(100).checked_div(limit).unwrap_or(100);
    gauge(tone, percent, &format!("{} of {}", format(used), format(limit)))
}

fn webhook_table(webhooks: &[WebhookView], now: WallTime) -> Markup {
    html! {
        table.table {
            thead {
                tr {
                    th { "Webhook" } th { "State" } th { "Receiver" } th { "Sends" } th { "Last delivery" }
                    th.number { "Skipped" } th { "Made by" }
                }
            }
            tbody {
                @for webhook in webhooks {
                    tr {
                        th scope="row" { (webhook.name) }
                        td { (webhook_state(webhook)) }
                        td { code { (webhook.origin) } }
                        td.wraps {
                            @if webhook.kinds.is_empty() { "all events" } @else {
                                (units::names(&webhook.kinds, webhook.kinds.len() as u64, 3))
                            }
                            @if let Some(cluster) = &webhook.cluster { " of " (cluster) }
                        }
                        td { (webhook.delivered_at.as_ref().map_or_else(|| "none".to_string(), |at| units::ago(at, now))) }
                        td.number { (units::count(webhook.skipped)) }
                        td { (webhook.made_by) }
                    }
                    @if let Some(error) = &webhook.error {
                        tr {
                            td.wraps.bad.toned colspan="7" {
                                (webhook.name) ": " (error) ". Up to " (units::plural(webhook.behind, "event")) " not sent."
                            }
                        }
                    }
                }
            }
        }
    }
}

fn webhook_state(webhook: &WebhookView) -> Markup {
    match webhook.state.as_str() {
        // No delivery has shown yet that the receiver works.
        "active" if webhook.delivered_at.is_none() => badge(Tone::Plain, "Active"),
        "active" => badge(Tone::Good, "Active"),
        "failing" => badge(Tone::Bad, "Failing"),
        "disabled" => badge(Tone::Bad, "Disabled"),
        "expired" => badge(Tone::Bad, "Expired"),
        other => badge(Tone::Unknown, other),
    }
}
