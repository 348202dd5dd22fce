//! The search for transactions that have destroyed data. It reads the repositories' WAL, so it runs only when the visitor asks.

use super::shell::{Asked, Shell, api_path, parameter};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, empty, scrolling, units};
use maud::{Markup, html};
use pgstead_api::view::{DataLossView, DataLossesView};
use pgstead_types::WallTime;
use pgstead_types::backups::LossKind;
use uuid::Uuid;

const OBJECTS_SHOWN: usize = 5;

/// `None` unless the form was sent. An empty name searches all tables.
pub(super) async fn search(visit: &Visit, name: &str, asked: &Asked) -> Option<Part<DataLossesView>> {
    let table = asked.get("table")?.trim();
    Some(visit.get_patiently(&api_path(name, "/backups/losses", &[("table", table)])).await)
}

pub(super) fn times(found: Option<&Part<DataLossesView>>) -> Vec<WallTime> {
    found.into_iter().flatten().flat_map(|view| &view.losses).filter_map(|loss| units::parse(&loss.at)).collect()
}

pub(super) fn card(visit: &Visit, shell: &Shell, asked: &Asked, found: Option<&Part<DataLossesView>>) -> Markup {
    Card::new("Losses").id("losses").hint("drops, truncations, rewrites, and large deletes and updates").body(html! {
        form.filters.pad action=(shell.link("backups", &[])) {
            label.field {
                "Table"
                input #table type="search" name="table" value=(parameter(asked, "table")) placeholder="all" autocomplete="off";
            }
            button { "Find and mark" }
        }
        @match found {
            None => {}
            Some(Err(unread)) => (unread),
            Some(Ok(view)) => {
                @for warning in &view.warnings { p.note.warn { "Losses may be missing: " (warning) } }
                @if view.losses.is_empty() { (empty("The restorable WAL has no such loss.", None)) }
                @else { (scrolling("Losses", list(visit, shell, view))) }
                @if view.more { footer { span { "These are the newest. " code { "pgstead backup find" } " shows more." } } }
            }
        }
    })
}

/// A run is one row, with the id of its first loss.
fn list(visit: &Visit, shell: &Shell, view: &DataLossesView) -> Markup {
    let lacking = visit.lacking_role("POST", "/v1/clusters/{cluster}/recovery");
    html! {
        table.table {
            thead { tr { th { "Committed, in UTC" } th { "Lost" } th { "Undo in place" } th { "Id" } th { "Restore everything" } } }
            tbody {
                @for losses in view.runs() {
                    @let ((id, at), lost) = (losses[0].start(), DataLossView::worst_first(&losses));
                    @let id = id.to_string();
                    @let more = lost.len().saturating_sub(OBJECTS_SHOWN) as u64 + losses.iter().map(|loss| loss.objects_left_out).sum::<u64>();
                    tr {
                        td { (units::time(at, visit.now)) }
                        td.wraps {
                            @for (_, object) in lost.iter().take(OBJECTS_SHOWN) {
                                div {
                                    (object.kind.to_string()) " " strong { (object.description()) }
                                    @if object.schema.is_some() { " in " (object.database) }
                                    @if object.rows.is_some() { ", " (object.rows_text()) " rows" }
                                }
                            }
                            @if more > 0 { div { "and " (more) " more" } }
                            div.muted {
                                @match &losses[0].run {
                                    Some(run) => { "a run of " (run.transactions) " transactions" }
                                    None => { "transaction " (losses[0].transaction) }
                                }
                            }
                        }
                        td {
                            @if lost.iter().any(|(_, object)| object.kind == LossKind::DropDatabase) {
                                code { "cluster recover --database" }
                            } @else if let Some(why) = &lacking {
                                span.muted { (why) }
                            } @else {
                                form method="post" action=(shell.link("undo", &[])) {
                                    input type="hidden" name="key" value=(Uuid::now_v7());
                                    button.primary name="loss" value=(id) { "What would come back…" }
                                }
                            }
                        }
                        td { code.muted { (id) } }
                        td { a href=(shell.link("restore", &[("before", id.as_str())])) { "to just before…" } }
                    }
                }
            }
        }
    }
}
