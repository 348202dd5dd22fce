//! The undo of an accident. Its dry run restores a temporary copy and takes a while, so one live page shows the cluster's last recovery.

use super::fields::{Fields, refusal};
use super::operation::{Progress, Stage};
use super::proposal::Subject;
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, command, paths, scrolling};
use axum::Form;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Redirect, Response};
use http::Method;
use maud::{Markup, html};
use pgstead_api::Code;
use pgstead_api::percent::encode;
use pgstead_api::view::{ClusterView, OperationStateView, RecoveredObjectView, RestoreView, TableRecoveryView};
use pgstead_types::FindingCode;
use pgstead_types::text::shell_word;
use serde_json::json;
use uuid::Uuid;

/// More objects are only counted. `pgstead cluster recover --output json` has them all.
const OBJECTS_SHOWN: usize = 40;

fn api_path(cluster: &str) -> String {
    format!("/v1/clusters/{}/recovery", encode(cluster))
}

fn path(cluster: &str) -> String {
    format!("{}/undo", paths::cluster(cluster))
}

/// Begins the dry run, or with `step=confirm` the undo.
pub(super) async fn submit(visit: Visit, Path(name): Path<String>, Form(fields): Form<Fields>) -> Response {
    let body = json!({ "undo": fields.text("loss"), "dry_run": fields.text("step") != "confirm" });
    let begun = async { visit.send::<RestoreView>(Method::POST, &api_path(&name), Some(&body), fields.once()?).await };
    match begun
        .await
        .and_then(|view| view.accepted.ok_or_else(|| refusal(Code::Internal, "the answer names no operation")))
    {
        Ok(accepted) => {
            let operation = accepted.operation.to_string();
            Redirect::to(&paths::with_query(&path(&name), &[("loss", fields.text("loss")), ("operation", &operation)]))
                .into_response()
        }
        Err(unread) => {
            let body = html! { div.heading { (Subject::cluster(&name).heading("Undo")) } (unread) };
            visit.show(Page::still(format!("Undo · {name}"), Section::Clusters, body).with_status(unread.status()))
        }
    }
}

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(fields): Query<Fields>) -> Response {
    let is_ours = |view: &TableRecoveryView| {
        view.operation.as_ref().is_some_and(|it| it.id.to_string() == fields.text("operation"))
    };
    let view: Part<TableRecoveryView> = visit.get(&api_path(&name)).await.and_then(|view| match is_ours(&view) {
        true => Ok(view),
        false => {
            Err(refusal(Code::NotFound, "another recovery has begun since; find the loss again on the Backups tab"))
        }
    });
    let more = view.as_ref().map_or_else(|_| html! {}, |view| report(&name, fields.text("loss"), view));
    let title = if view.as_ref().is_ok_and(|view| view.dry_run) { "Dry run of the undo" } else { "Undo" };
    let next = (format!("{}/backups", paths::cluster(&name)), "Show the backups".to_string());
    let mut stage = view.as_ref().map(stage).map_err(Clone::clone);
    if let (Ok(view), Ok(Stage::Running(text))) = (&view, &mut stage) {
        // The temporary copy's finding has the step, and names a blocking session.
        let copy = visit.get::<ClusterView>(&format!("/v1/clusters/{}", view.copy)).await;
        let step =
            copy.into_iter().flat_map(|copy| copy.findings).find(|finding| finding.code == FindingCode::Restoring);
        *text = step.map_or_else(|| text.clone(), |finding| finding.message);
    }
    Progress { subject: Subject::cluster(&name), title, section: Section::Clusters, stage, next, more }.show(&visit)
}

fn stage(view: &TableRecoveryView) -> Stage {
    let Some(operation) = &view.operation else { return Stage::Unknown("The operation is forgotten".into()) };
    let result = match (view.dry_run, view.differs) {
        (true, false) => "Nothing has changed yet. This would come back",
        (true, true) => "Nothing has changed yet. A part would come back, and the rest is listed below",
        (false, false) => "It is back",
        (false, true) => "It is back only in part. What still differs is listed below",
    };
    match operation.state {
        OperationStateView::Running => {
            Stage::Running(operation.progress.clone().unwrap_or_else(|| "It waits for its turn".into()))
        }
        OperationStateView::Succeeded => Stage::Succeeded(format!("{result}: {}", view.wanted)),
        OperationStateView::Failed if operation.cancelled => Stage::Cancelled,
        OperationStateView::Failed if view.obstacles.is_empty() => {
            Stage::Failed(operation.failure.clone().unwrap_or_default())
        }
        OperationStateView::Failed => Stage::Failed(view.obstacles.join(" ")),
    }
}

fn report(name: &str, loss: &str, view: &TableRecoveryView) -> Markup {
    if view.operation.as_ref().is_none_or(|operation| operation.state != OperationStateView::Succeeded) {
        return html! {};
    }
    let equal =
        |undone: &str| command(&format!("pgstead cluster recover {} --undo {}", shell_word(name), shell_word(undone)));
    let version =
        |row: &Option<String>| html! { @match row { Some(row) => code { (row) }, None => span.muted { "no row" } } };
    html! {
        @if view.dry_run {
            (Card::new("Confirm").body(html! {
                form.pad.fields method="post" action=(path(name)) {
                    p { "The undo is one transaction. It keeps later work, and another undo can take it back." }
                    div.equal { small { "The same on the command line" } (equal(loss)) }
                    input type="hidden" name="key" value=(Uuid::now_v7());
                    input type="hidden" name="loss" value=(loss);
                    div.buttons { button #confirm .primary name="step" value="confirm" { "Undo it" } }
                }
            }))
        }
        @if !view.rows.is_empty() {
            (Card::new("Rows").id("rows").body(scrolling("Rows", html! {
                table.table {
                    thead { tr { th { "Table" } th { "Inserted" } th { "Updated" } th { "Deleted" } th { "Conflicts" } } }
                    tbody { @for it in &view.rows { tr { td { (it.table) } td { (it.inserted) } td { (it.updated) } td { (it.deleted) } td { (it.conflicts) } } } }
                }
            })))
        }
        (objects("What still differs", &view.left_out))
        @if !view.samples.is_empty() {
            (Card::new("Some of the rows").hint("conflicts first").body(scrolling("Some of the rows", html! {
                table.table {
                    thead { tr { th { "Row" } th { "Before the accident" } th { "Found" } } }
                    tbody {
                        @for it in view.samples.iter().take(OBJECTS_SHOWN) {
                            tr {
                                td.wraps { strong { (it.table) } " " code { (it.key.as_deref().unwrap_or_default()) } " " (it.action()) }
                                td.wraps { (version(&it.before)) }
                                td.wraps { (version(&it.found)) }
                            }
                        }
                    }
                }
            })))
        }
        (objects("Definitions that come back", &view.returns))
        (objects("Definitions that the accident has made, and that go", &view.removed))
        (objects("Notes", &view.notes))
        @if let Some(xid) = view.transaction { (Card::new("To take this back").body(html! { div.pad { (equal(&xid.to_string())) } })) }
    }
}

fn objects(title: &'static str, all: &[RecoveredObjectView]) -> Markup {
    html! {
        @if !all.is_empty() {
            (Card::new(title).body(scrolling(title, html! {
                table.table {
                    thead { tr { th { "Kind" } th { "Name" } } }
                    tbody {
                        @for it in all.iter().take(OBJECTS_SHOWN) {
                            tr { td { (it.kind) } td.wraps { (it.name) @if let Some(sql) = &it.sql { div { code { (sql) } } } } }
                        }
                        @if all.len() > OBJECTS_SHOWN { tr { td {} td { "and " (all.len() - OBJECTS_SHOWN) " more" } } }
                    }
                }
            })))
        }
    }
}
