//! The backups of all clusters: the moments that can be restored, the last backups and drills, and the repositories.

use super::shared::listing::{Asked, filter, unread_page};
use super::shared::windows::{Window, read_windows};
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, badge, command, empty, paths, scrolling, timeline, timeline_legend, units};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use maud::{Markup, html};
use pgstead_api::view::{Level, RepositoryView, StatusClusterView, StatusView};
use pgstead_types::WallTime;
use pgstead_types::text::shell_word;

/// Each cluster costs a listing of its repositories.
const PAGE_SIZE: u64 = 20;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/backups", get(show))
}

async fn show(visit: Visit, asked: Asked) -> Response {
    let (name, paging) = (asked.text("q"), asked.paging(PAGE_SIZE));
    let request = paging.request("/v1/status", &[("name", name)]);
    let (status, repositories) =
        tokio::join!(visit.get::<StatusView>(&request), visit.get::<Vec<RepositoryView>>("/v1/repositories"));
    let status = match status {
        Ok(status) => status,
        Err(unread) => return visit.show(unread_page("Backups", Section::Backups, &unread)),
    };
    let clusters: Vec<&StatusClusterView> = status.clusters.iter().collect();
    let windows = read_windows(&visit, &clusters).await;
    let tracks: Vec<_> = windows.iter().map(|window| window.track(visit.now)).collect();
    let restorable = html! {
        @if !tracks.is_empty() {
            (timeline(&tracks, visit.now, None))
        } @else if clusters.is_empty() {
            (empty(if name.is_empty() { "There is no cluster here." } else { "No cluster matches." }, None))
        }
        (unprotected(&clusters, &repositories))
        (paging.footer("/ui/backups", &[("q", name)], status.clusters_matching))
    };
    let body = html! {
        div.heading {
            h1 { "Backups" }
            p { "Open a cluster to restore a moment." }
            form.filters action="/ui/backups" { (filter("Cluster", "q", name)) button { "Filter" } }
        }
        (Card::new("What can be restored").hint("times are UTC").aside(timeline_legend()).body(restorable))
        @if !windows.is_empty() {
            (Card::new("Backups and drills").id("drills").hint("a drill proves a backup by restoring it").body(
                scrolling("Backups and drills", window_table(&windows, visit.now))
            ))
        }
        (repository_card(&repositories))
    };
    visit.show(Page::live("Backups", Section::Backups, body))
}

fn unprotected(clusters: &[&StatusClusterView], repositories: &Part<Vec<RepositoryView>>) -> Markup {
    let bare = clusters.iter().filter(|cluster| cluster.backups.is_empty() && cluster.level != Level::Inactive);
    let names: Vec<&str> = bare.map(|cluster| cluster.name.as_str()).collect();
    let Some(first) = names.first() else { return html! {} };
    let repository = repositories.iter().flatten().next().map_or("near", |repository| repository.name.as_str());
    html! {
        div.empty {
            p.warn.toned {
                "No backups of " (units::names(&names, names.len() as u64, PAGE_SIZE as usize)) ". "
                "A cluster has none until it has a repository:"
            }
            (command(&format!("pgstead cluster update {} --repository {}", shell_word(first), shell_word(repository))))
        }
    }
}

fn window_table(windows: &[Window<'_>], now: WallTime) -> Markup {
    html! {
        table.table {
            thead {
                tr {
                    th { "Cluster" } th { "Repository" } th { "Oldest unsent WAL" } th { "Last backup" }
                    th.number { "Backups" } th.number { "Stored" } th { "Last passed drill" }
                }
            }
            tbody {
                @for Window { cluster, protection, archive } in windows {
                    tr {
                        th scope="row" { a href=(paths::cluster_page(&cluster.name, "backups")) { (cluster.name) } }
                        td { (protection.repository) }
                        td { (protection.wal_age_ms.map_or_else(|| "unknown".to_string(), units::age)) }
                        @match archive.as_ref().map(|archive| (archive, &archive.failure)) {
                            Err(why) => td.wraps.muted colspan="3" { "Unknown: " (why) },
                            Ok((_, Some(failure))) => td.wraps.bad.toned colspan="3" { (failure) },
                            Ok((archive, None)) => {
                                td {
                                    @match archive.backups.iter().rfind(|backup| backup.flaw.is_none()) {
                                        Some(backup) => (units::ago(&backup.finished_at, now)),
                                        None => (badge(Tone::Warn, "None")),
                                    }
                                }
                                td.number { (archive.backups.len()) }
                                td.number { (units::bytes(archive.stored_bytes)) }
                            }
                        }
                        td {
                            @match protection.proven_at.as_ref().zip(protection.restore_took_ms) {
                                Some((at, took_ms)) => { (units::ago(at, now)) ", restored in " (units::duration(took_ms)) }
                                None => span.muted { "never" },
                            }
                        }
                    }
                }
            }
        }
    }
}

fn repository_card(repositories: &Part<Vec<RepositoryView>>) -> Markup {
    let card = Card::new("Repositories").id("repositories");
    let repositories = match repositories {
        Ok(repositories) if repositories.is_empty() => {
            let text = "There is no repository. Add one on another disk; several hosts need a shared directory or S3.";
            return card.body(empty(text, Some("pgstead repository add near --url /mnt/backups")));
        }
        Ok(repositories) => repositories,
        Err(unread) => return card.body(html! { (unread) }),
    };
    let yes_or_no = |is_so: bool| if is_so { "yes" } else { "no" };
    let table = html! {
        table.table {
            thead { tr { th { "Repository" } th { "Location" } th { "Encrypted" } th { "Append-only" } th { "Used by" } } }
            tbody {
                @for repository in repositories {
                    @let users: Vec<&str> = repository.used_by.iter().map(|cluster| cluster.name.as_str()).collect();
                    tr {
                        th scope="row" { (repository.name) }
                        td.wraps {
                            code { (repository.url) }
                            @if let Some(endpoint) = &repository.endpoint { " " small { "at " (endpoint) } }
                        }
                        td { (yes_or_no(repository.encrypted)) }
                        td { (yes_or_no(repository.append_only)) }
                        td { @if users.is_empty() { "no cluster" } @else { (units::names(&users, users.len() as u64, 3)) } }
                    }
                }
            }
        }
    };
    card.body(scrolling("Repositories", table))
}
