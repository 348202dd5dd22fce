//! A cluster's first page. It reads all parts at once, so that a slow part delays the page by one time limit at most.

use super::leader_change::{self, KINDS, LeaderChange};
use super::lock_waits::{self, LockWaits};
use super::shell::{Shell, api_path};
use super::{backups, charts, logs, members, moving, queries, verdict};
use crate::frame::Page;
use crate::pages::shared::resources::{self, Of};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, command, empty, finding_group, merged, more, paths, prose, sentence, units};
use axum::extract::Path;
use axum::response::Response;
use http::StatusCode;
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, EventsView, OldestSessionsView, Phase, QueriesView, StatusView};
use pgstead_types::WallTime;

const FINDINGS_SHOWN: usize = 6;
/// More members do not fit beside the findings.
const NARROW_MEMBERS_MAX: usize = 4;

pub(super) async fn page(visit: Visit, Path(name): Path<String>) -> Response {
    let path = paths::with_query("/v1/events", &[("cluster", &name), ("kinds", KINDS), ("last", "60")]);
    let (mut shell, events) = tokio::join!(Shell::read(&visit, &name), visit.get::<EventsView>(&path));
    if shell.is_gone() {
        return visit.show(gone(&visit, &shell));
    }
    let (changes, progress) =
        tokio::join!(recent_changes(&visit, &shell, events, &path), moving::read_progress(&visit, &shell.cluster));
    let (rest, waits) = match &shell.cluster {
        Ok(cluster) => details(&visit, &shell, cluster, changes.last()).await,
        // The controller may have died with the leader. The events are this node's own, and the next refresh asks again.
        Err(_) => (html! {}, None),
    };
    shell.warning = waits.as_ref().map(|waits| waits.label.clone());
    let content = html! {
        (verdict::card(&shell.name, &shell.cluster, &changes, waits.as_ref(), visit.now))
        @if let Some(waits) = &waits {
            p.note.warn #blocked {
                b { (waits.label) "." } " " (waits.sentence) " " a href=(shell.link("queries", &[])) { "Show the queries" } "."
            }
        }
        @if let Ok(cluster) = &shell.cluster { (notes(cluster, progress.as_deref(), visit.now)) }
        (rest)
    };
    visit.show(shell.live(&visit, "", content))
}

async fn recent_changes(visit: &Visit, shell: &Shell, events: Part<EventsView>, path: &str) -> Vec<LeaderChange> {
    let cluster = shell.cluster.as_ref().ok();
    if cluster.is_some_and(|cluster| cluster.standby.is_some()) {
        return Vec::new();
    }
    let read = |events: Part<EventsView>| {
        let mut events = events.map(|view| view.events).unwrap_or_default();
        // A name also matches the cluster that a rollback has replaced.
        events.retain(|event| cluster.is_none_or(|cluster| event.cluster == Some(cluster.id)));
        leader_change::changes(&events)
    };
    let has_older = events.as_ref().is_ok_and(|view| view.next_before.is_some());
    let mut changes = read(events);
    // In a busy deployment, the events of the last hour may have left the record for the journal.
    if changes.is_empty() && has_older && cluster.is_some_and(|cluster| cluster.epoch.0 > 1) {
        changes = read(visit.get_slowly(&format!("{path}&since=1h")).await);
    }
    // This node's events may lag behind the controller's answer.
    let is_confirmed = cluster.is_some_and(|cluster| cluster.phase == Phase::Confirmed);
    changes.retain(|change| change.is_shown(visit.now) && (change.confirmed.is_some() || !is_confirmed));
    changes
}

async fn details(
    visit: &Visit,
    shell: &Shell,
    cluster: &ClusterView,
    change: Option<&LeaderChange>,
) -> (Markup, Option<LockWaits>) {
    let (name, failover) = (&shell.name, change.filter(|change| !change.is_planned()));
    let former = failover.and_then(LeaderChange::old_leader);
    let status_path = paths::with_query("/v1/status", &[("name", name), ("limit", "1")]);
    let (moving, used, status, series, (sessions, waits), logs, archives) = tokio::join!(
        moving::card(visit, cluster),
        resources::card(visit, Of::Cluster(name)),
        visit.get::<StatusView>(&status_path),
        charts::read_main(visit, cluster, failover),
        sessions_card(visit, shell, failover),
        logs::read_last(visit, name, former),
        backups::read(visit, shell)
    );
    // The forecast goes into the shorter column.
    let (forecast, has_many) = (members::forecast_card(cluster), merged(&cluster.findings).len() > 1);
    let cards = html! {
        (moving)
        div #state class=(if cluster.members.len() > NARROW_MEMBERS_MAX { "stack" } else { "split" }) {
            div.pile { (members::card(cluster, status.as_ref().ok(), change)) @if has_many { (forecast) } }
            div.pile.first[!cluster.findings.is_empty()] { (findings_card(cluster, visit.now)) @if !has_many { (forecast) } }
        }
        (charts::main_card(shell, &series, failover))
        div.activity #activity { (sessions) (logs::summary_card(shell, &logs)) }
        (used)
        (backups::restorable_card(visit, shell, &archives, &[]))
    };
    (cards, waits)
}

/// After a failover it shows the old leader's last transactions, until that member is sampled again.
async fn sessions_card(visit: &Visit, shell: &Shell, failover: Option<&LeaderChange>) -> (Markup, Option<LockWaits>) {
    let sampled = async {
        let failover = failover?;
        let path = api_path(&shell.name, "/oldest-sessions", &[("member", failover.old_leader()?)]);
        let sample: OldestSessionsView = visit.get(&path).await.ok()?;
        let at = units::parse(sample.sampled_at.as_deref()?)?;
        (at <= failover.began.at).then_some(sample)
    };
    let path = api_path(&shell.name, "/queries", &[]);
    let (sample, running) = tokio::join!(sampled, visit.get::<QueriesView>(&path));
    let card = match sample {
        Some(sample) => queries::sampled_card(shell, &sample, visit.now),
        None => queries::summary_card(shell, &running),
    };
    (card, lock_waits::read(visit, &shell.name, &running).await)
}

fn findings_card(cluster: &ClusterView, now: WallTime) -> Markup {
    let groups = merged(&cluster.findings);
    let left_out: usize = groups.iter().skip(FINDINGS_SHOWN).map(Vec::len).sum();
    Card::new("Findings").hint("with what to do").id("findings").body(html! {
        @for group in groups.iter().take(FINDINGS_SHOWN) { (finding_group(group, now)) }
        @if cluster.findings.is_empty() { div.calm.good { (Tone::Good.icon()) p { "pgstead has found nothing wrong." } } }
        @if let Some(limits) = &cluster.limits { div.calm #limits { (Tone::Info.icon()) p { "Limits: " (limits.in_words()) "." } } }
        @if let Some(sleep) = &cluster.sleep { div.calm { (Tone::Info.icon()) p { "Sleep: " (sleep.in_words(cluster.spec.sleep_after)) "." } } }
        @if left_out > 0 {
            footer { (more(&paths::with_query("/ui/findings", &[("cluster", &cluster.name)]), &format!("{left_out} more"))) }
        }
    })
}

/// Facts that are rare, and that change the meaning of the page.
fn notes(cluster: &ClusterView, progress: Option<&str>, now: WallTime) -> Markup {
    let link = |name: &str| html! { a href=(paths::cluster(name)) { (name) } };
    html! {
        @if let Some(operation) = cluster.operation {
            p.note.info #operation {
                "An operation is under way. "
                @if let Some(progress) = progress { (prose(&sentence(progress))) " " }
                a href={ "/ui/operations/" (operation) } { "Follow it" } "."
            }
        }
        @if let Some(scheduled) = &cluster.scheduled {
            p.note.info #scheduled {
                "A switchover to " (scheduled.to.as_deref().unwrap_or("the closest standby")) " is scheduled for "
                (units::time(&scheduled.not_before, now)) " UTC."
            }
        }
        @if let Some(scaled) = &cluster.scaled {
            p.note.info #autoscale {
                "Autoscaling: " (scaled.in_words()) ". " code { "pgstead autoscale explain " (cluster.name) } " gives the reasons."
            }
        }
        @if cluster.spec.is_isolated() {
            p.note.info #runtime {
                "Runtime: " (cluster.spec.environment().runtime.as_str()) "."
                @if let Some(image) = &cluster.spec.image { " Image: " code { (image) } "." }
                " Egress: "
                @for (index, destination) in cluster.spec.egress.iter().enumerate() {
                    @if index > 0 { ", " }
                    code { (destination.to_string()) }
                }
                @if cluster.spec.egress.is_empty() { "none" }
                "."
            }
        }
        @if let Some(other) = &cluster.kept_aside_by {
            p.note.info #aside { (link(&other.name)) " has taken this cluster's place, and its clients." }
        }
        @if let Some(other) = &cluster.takes_place_of {
            p.note.info #replaces { "This cluster will take the place of " (link(&other.name)) "." }
        }
        @if let Some(until) = &cluster.deleted_until {
            section.card #deleted {
                div.empty {
                    p { "Its data is kept until " (units::time(until, now)) " UTC. This command brings it back:" }
                    (command(&format!("pgstead cluster undelete {}", cluster.name)))
                }
            }
        }
    }
}

fn gone(visit: &Visit, shell: &Shell) -> Page {
    let text = "The deployment has no cluster of this name, or your token does not see it. If the cluster was deleted, the tabs still \
                show its charts, backups, logs and events.";
    let content =
        Card::new("There is no such cluster").aside(more("/ui/clusters", "All clusters")).body(empty(text, None));
    shell.live(visit, "", content).with_status(StatusCode::NOT_FOUND)
}
