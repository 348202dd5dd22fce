//! A cluster's spec, its Postgres settings and its replication slots. They come from the API's view alone, which holds no secret.

use super::shell::Shell;
use crate::buttons::Button;
use crate::visit::Visit;
use crate::widgets::{Card, Tone, badge, command, empty, scrolling, units};
use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, SlotsView};
use pgstead_types::spec::ClusterSpec;
use serde_json::Value;

/// A spec may have a thousand settings or roles. `pgstead export` has all of them, uncut.
const ROWS_MAX: usize = 150;
const VALUE_CHARS: usize = 200;

pub(super) async fn page(visit: Visit, Path(name): Path<String>) -> Response {
    let shell = Shell::read(&visit, &name).await;
    let cluster = match &shell.cluster {
        Ok(cluster) => cluster,
        Err(unread) => return visit.show(shell.unread(&visit, "settings", unread)),
    };
    let change = format!("pgstead cluster update {} --set NAME=VALUE --dry-run", cluster.name);
    let content = html! {
        div.columns {
            div.stack {
                (Card::new("Postgres settings").hint("the others have their defaults").aside(Button::Setting.show(&visit, cluster)).body(html! {
                    (postgres_settings(&cluster.tuned_spec()))
                    footer.change { (command(&change)) }
                }))
                (Card::new("Versions").body(versions(cluster)))
                (Card::new("Replication slots").hint("on the leader").body(slots(cluster.slots.as_ref())))
            }
            div.stack { (Card::new("Spec").hint("the keys of a spec file").body(spec_table(&cluster.spec))) }
        }
    };
    visit.show(shell.live(&visit, "settings", content))
}

fn cut(value: &str) -> Markup {
    let shown: String = value.chars().take(VALUE_CHARS).collect();
    html! { code { (shown) @if shown.len() < value.len() { " …" } } }
}

fn rest(rows: usize) -> Markup {
    html! { @if rows > ROWS_MAX { p.note { (rows - ROWS_MAX) " more are not shown. " code { "pgstead export" } " prints all." } } }
}

fn postgres_settings(spec: &ClusterSpec) -> Markup {
    let settings = spec.effective_settings();
    if settings.is_empty() {
        return empty("The spec changes no setting.", None);
    }
    let table = html! {
        table.table {
            thead { tr { th { "Name" } th { "Value" } th { "Source" } } }
            tbody {
                @for (name, value) in settings.iter().take(ROWS_MAX) {
                    tr {
                        td { code { (name) } }
                        td.value { (cut(value)) }
                        @if spec.setting(name).is_some() { td { "the spec" } } @else { td.muted { "derived" } }
                    }
                }
            }
        }
    };
    html! { (scrolling("Postgres settings", table)) (rest(settings.len())) }
}

/// Turns the spec into dotted keys with their values, so that a new key of the spec needs no change here.
fn flatten(key: &str, value: &Value, rows: &mut Vec<(String, String)>) {
    match value {
        Value::Null => {}
        Value::Object(fields) if !fields.is_empty() => {
            for (name, value) in fields {
                flatten(&if key.is_empty() { name.clone() } else { format!("{key}.{name}") }, value, rows);
            }
        }
        Value::String(text) if text.starts_with("-----BEGIN") => {
            rows.push((key.to_string(), "(certificates)".to_string()))
        }
        Value::String(text) => rows.push((key.to_string(), text.clone())),
        Value::Array(items) if items.iter().any(Value::is_object) => {
            items.iter().zip(1..).for_each(|(item, number)| flatten(&format!("{key}[{number}]"), item, rows));
        }
        other => rows.push((key.to_string(), other.to_string())),
    }
}

fn spec_table(spec: &ClusterSpec) -> Markup {
    let (mut rows, mut fields) = (Vec::new(), serde_json::to_value(spec).unwrap_or_default());
    fields["settings"] = Value::Null;
    fields["sync_replicas"] = spec.needed().into();
    flatten("", &fields, &mut rows);
    let table = html! {
        table.table {
            thead { tr { th { "Key" } th { "Value" } } }
            tbody { @for (key, value) in rows.iter().take(ROWS_MAX) { tr { td { code { (key) } } td.value { (cut(value)) } } } }
        }
    };
    html! { (scrolling("The spec", table)) (rest(rows.len())) }
}

fn versions(cluster: &ClusterView) -> Markup {
    html! {
        dl.facts.pad {
            @for member in &cluster.members {
                @let seen = member.observed.as_ref().filter(|seen| !seen.stale);
                @let running = seen.and_then(|seen| seen.postgres_running.as_ref());
                @let installed = seen.and_then(|seen| seen.postgres_installed.as_ref());
                dt { (member.name) }
                dd {
                    @if let Some(running) = running { "Postgres " (running) } @else { span.muted { "unknown" } }
                    @if let Some(installed) = installed.filter(|installed| running.is_some_and(|running| running != *installed)) {
                        span.warn.toned { "; a restart runs " (installed) }
                    }
                }
            }
        }
    }
}

fn slots(slots: Option<&SlotsView>) -> Markup {
    let view = match slots {
        None => return html! { p.unread { b { "Unknown: " } "the leader has not reported its slots" } },
        Some(view) if view.slots.is_empty() => return empty("The leader has no slots.", None),
        Some(view) => view,
    };
    scrolling(
        "Replication slots",
        html! {
            table.table {
                thead { tr { th { "Slot" } th { "State" } th.number { "Retained WAL" } } }
                tbody {
                    @for slot in &view.slots {
                        tr {
                            td {
                                (slot.member.as_ref().unwrap_or(&slot.name)) @if let Some(plugin) = &slot.plugin { " " small { (plugin) } }
                            }
                            td { @if slot.lost { (badge(Tone::Bad, "Lost")) } @else if slot.active { "streaming" } @else { "inactive" } }
                            td.number { (slot.retained_bytes.map_or(units::UNKNOWN.to_string(), units::bytes)) }
                        }
                    }
                }
            }
        },
    )
}
