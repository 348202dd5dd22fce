//! The moments to which a cluster can be restored, and its backups in each repository.

use super::losses;
use super::shell::{Asked, Shell, api_path};
use crate::buttons::Button;
use crate::visit::{Part, Unread, Visit};
use crate::widgets::{Card, Tone, Track, badge, empty, scrolling, timeline, timeline_legend, units};
use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::view::{ArchiveView, ClusterView};
use pgstead_types::WallTime;
use std::collections::BTreeSet;

const BACKUPS_SHOWN: usize = 30;
const READING: &str = "The repositories have not answered yet.";

/// A cluster without a repository is not looked for in any.
pub(super) async fn read(visit: &Visit, shell: &Shell) -> Part<Vec<ArchiveView>> {
    if shell.cluster.as_ref().is_ok_and(|cluster| cluster.spec.repositories.is_empty()) {
        return Ok(Vec::new());
    }
    visit.get_slowly(&api_path(&shell.name, "/backups", &[])).await
}

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(asked): Query<Asked>) -> Response {
    let shell = Shell::read(&visit, &name).await;
    let (archives, found) = tokio::join!(read(&visit, &shell), losses::search(&visit, &shell.name, &asked));
    let protected = shell.cluster.as_ref().ok().filter(|cluster| !cluster.spec.repositories.is_empty());
    let content = html! {
        (restorable_card(&visit, &shell, &archives, &losses::times(found.as_ref())))
        @if protected.is_some() || archives.as_ref().is_ok_and(|listed| !listed.is_empty()) {
            (losses::card(&visit, &shell, &asked, found.as_ref()))
        }
        div.split {
            div.stack { @for archive in archives.iter().flatten() { (archive_card(archive, visit.now)) } }
            @if let Some(cluster) = protected { div.stack { (policy_card(&visit, cluster)) } }
        }
    };
    // A refresh would repeat the search.
    let show = if found.is_some() { Shell::still } else { Shell::live };
    visit.show(show(&shell, &visit, "backups", content))
}

pub(super) fn restorable_card(
    visit: &Visit,
    shell: &Shell,
    archives: &Part<Vec<ArchiveView>>,
    losses: &[WallTime],
) -> Markup {
    let (card, cluster) = (Card::new("What can be restored").id("restorable"), shell.cluster.as_ref().ok());
    let listed = archives.as_deref().unwrap_or_default();
    let reported = cluster.map(|cluster| cluster.backups.as_slice()).unwrap_or_default();
    let names =
        BTreeSet::from_iter(listed.iter().map(|it| &it.repository).chain(reported.iter().map(|it| &it.repository)));
    if names.is_empty() {
        let first =
            format!("pgstead cluster update {} --repository NAME", pgstead_types::text::shell_word(&shell.name));
        return card.body(match archives {
            Err(Unread::Late(_)) => empty(READING, None),
            Err(unread) => html! { (unread) },
            Ok(_) if cluster.is_none() => empty("No repository has backups of this cluster.", None),
            Ok(_) => empty("Nothing: the cluster has no repository. This command gives it one:", Some(&first)),
        });
    }
    let track = |name: &String| {
        let archive = listed.iter().find(|archive| archive.repository == *name);
        Track::new(html! { (name) }, archive, reported.iter().find(|it| it.repository == *name), visit.now)
            .with_losses(losses)
    };
    let obstacle = cluster.and_then(|cluster| Button::Restore.obstacle(visit, cluster));
    let tracks = Vec::from_iter(names.into_iter().map(track));
    let hint = if obstacle.is_none() { "click on a bar to pick a moment" } else { "" };
    let hint = if losses.is_empty() { hint } else { "red marks are the losses listed below" };
    card.hint(hint).aside(timeline_legend()).body(html! {
        (timeline(&tracks, visit.now, obstacle.is_none().then_some("moment")))
        @match archives {
            Ok(_) => {}
            Err(Unread::Late(_)) => p.unread { (READING) " The bars show only the newest range." },
            Err(unread) => (unread),
        }
        footer {
            @if let (Some(cluster), Some(_)) = (cluster, &obstacle) {
                div.buttons { (Button::Restore.show(visit, cluster)) }
            } @else {
                form.buttons action=(shell.link("restore", &[])) {
                    label for="moment" { "Moment, in UTC" }
                    input #moment type="datetime-local" step="1" name="at";
                    button { "Restore…" }
                }
            }
        }
    })
}

fn archive_card(archive: &ArchiveView, now: WallTime) -> Markup {
    let card = Card::new(&archive.repository);
    if let Some(why) = &archive.failure {
        return card.body(html! { p.note.bad { "The repository cannot be read: " (why) } });
    }
    let verified = archive
        .verified_at
        .as_deref()
        .map_or("never verified".to_string(), |at| format!("verified {}", units::ago(at, now)));
    let count = units::plural(archive.backups.len() as u64, "backup");
    let hint = format!("{count} · {} stored · {verified}", units::bytes(archive.stored_bytes));
    let table = html! {
        table.table {
            thead {
                tr {
                    th { "Ended, in UTC" } th { "Read from" }
                    @for title in ["Took", "Size", "Read", "Added"] { th.number { (title) } }
                    th { "Id" }
                }
            }
            tbody {
                @for backup in archive.backups.iter().rev().take(BACKUPS_SHOWN) {
                    tr {
                        td { (units::time(&backup.finished_at, now)) }
                        td { (backup.member) }
                        td.number { (units::duration(backup.took_ms)) }
                        @for size in [backup.size_bytes, backup.read_bytes, backup.written_bytes] { td.number { (units::bytes(size)) } }
                        td.wraps[backup.flaw.is_some()] {
                            code.muted { (backup.id) }
                            @if backup.kept { " " (badge(Tone::Good, "Kept")) }
                            @if let Some(flaw) = &backup.flaw { " " (badge(Tone::Bad, "Unusable")) " " (flaw) }
                        }
                    }
                }
            }
        }
    };
    card.hint(&hint).body(html! {
        @if archive.has_gap { p.note.warn { "WAL is missing within the recovery window, so some moments cannot be restored." } }
        @if !archive.damaged.is_empty() {
            p.note.bad { "Damaged objects: " (units::names(&archive.damaged, archive.damaged.len() as u64, 5)) "." }
        }
        @if archive.backups.is_empty() { (empty("The first backup has not ended yet.", None)) }
        @else { (scrolling(&format!("Backups in {}", archive.repository), table)) }
        @if archive.backups.len() > BACKUPS_SHOWN {
            footer { span { "These are the newest. " code { "pgstead backup list" } " shows all." } }
        }
    })
}

fn policy_card(visit: &Visit, cluster: &ClusterView) -> Markup {
    let spec = &cluster.spec;
    Card::new("Schedule and drills").body(html! {
        dl.facts.pad {
            dt { "Backups" } dd { (spec.backups) }
            dt { "Recovery window" } dd { (spec.recovery_window) }
            dt { "Drills" } dd { (spec.drills) }
            @for protection in &cluster.backups {
                dt { "Last drill of " (protection.repository) }
                @match (&protection.proven_at, protection.restore_took_ms) {
                    (Some(at), Some(took_ms)) => dd { "passed " (units::ago(at, visit.now)) ", in " (units::duration(took_ms)) },
                    _ => dd.warn.toned { "none has passed" },
                }
            }
        }
        footer { div.buttons { (Button::Drill.show(visit, cluster)) } }
    })
}
