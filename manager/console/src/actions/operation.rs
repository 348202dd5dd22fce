//! The progress of an action that has begun. The page is live until the action ends.

use super::fields::Fields;
use super::proposal::Subject;
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, empty, event_list, paths, prose, sentence, units};
use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::percent::encode;
use pgstead_api::view::{EventsView, OperationStateView, OperationView};
use pgstead_types::OperationId;
use pgstead_types::record::{MemberAction, OperationKind};

pub(super) fn path(operation: OperationId) -> String {
    format!("/ui/operations/{operation}")
}

/// How far an action has come, with one sentence about it.
pub(super) enum Stage {
    Running(String),
    Succeeded(String),
    Failed(String),
    Cancelled,
    Unknown(String),
}

pub(super) struct Progress {
    pub subject: Subject,
    pub title: &'static str,
    pub section: Section,
    pub stage: Part<Stage>,
    /// The address and the label of the page to go on to.
    pub next: (String, String),
    /// Cards below the verdict.
    pub more: Markup,
}

impl Progress {
    pub fn show(self, visit: &Visit) -> Response {
        let (tone, verb, text) = match &self.stage {
            Ok(Stage::Running(text)) => (Tone::Info, "is under way.", text.clone()),
            Ok(Stage::Succeeded(text)) => (Tone::Good, "has succeeded.", text.clone()),
            Ok(Stage::Failed(text)) => (Tone::Bad, "has failed.", text.clone()),
            Ok(Stage::Cancelled) => (Tone::Info, "was cancelled.", "An operator has ended it".to_string()),
            Ok(Stage::Unknown(text)) => (Tone::Unknown, "cannot be followed.", text.clone()),
            Err(unread) => (Tone::Unknown, "cannot be followed now.", unread.text()),
        };
        let verdict = format!("The {} {verb}", self.title.to_lowercase());
        let body = html! {
            div.heading { (self.subject.heading(self.title)) }
            section.card.situation.(tone.class()) #progress {
                div.verdict {
                    div { div role="status" { h2 { (verdict) } } p { (prose(&sentence(&text))) } }
                    a.button href=(self.next.0) { (self.next.1) }
                }
            }
            (self.more)
        };
        let title = format!("{} · {}", verdict.trim_end_matches('.'), self.subject.name);
        visit.show(match self.stage {
            Ok(Stage::Succeeded(_) | Stage::Failed(_) | Stage::Cancelled) => Page::still(title, self.section, body),
            Ok(_) => Page::live(title, self.section, body),
            Err(unread) => Page::live(title, self.section, body).with_status(unread.status()),
        })
    }
}

/// A restore and a drill are recorded as the creation of a cluster, so their forms say what the operation is for.
fn title(kind: OperationKind, purpose: &str) -> &'static str {
    match kind {
        OperationKind::CreateCluster if purpose == "restore" => "Restore",
        OperationKind::CreateCluster if purpose == "drill" => "Restore drill",
        OperationKind::CreateCluster => "Creation",
        OperationKind::DeleteCluster => "Deletion",
        OperationKind::UndeleteCluster => "Undeletion",
        OperationKind::RestartCluster => "Restart",
        OperationKind::UpdateCluster => "Update",
        OperationKind::Switchover => "Switchover",
        OperationKind::DemoteCluster => "Demotion",
        OperationKind::ForcedFailover => "Forced failover",
        OperationKind::PromoteCluster => "Promotion",
        OperationKind::MoveMember => "Move",
        OperationKind::RollBackCluster => "Rollback",
        OperationKind::UpgradeCluster => "Major upgrade",
        OperationKind::RecoverTables => "Table recovery",
        OperationKind::Member(MemberAction::Restart) => "Restart of a member",
        OperationKind::Member(MemberAction::Stop) => "Stop of a member",
        OperationKind::Member(MemberAction::Start) => "Start of a member",
        OperationKind::Member(MemberAction::Rebuild) => "Rebuild of a member",
        OperationKind::Member(MemberAction::Checksums) => "Checksum run of a member",
    }
}

pub(super) async fn page(visit: Visit, Path(id): Path<String>, Query(fields): Query<Fields>) -> Response {
    let operation = match visit.get::<OperationView>(&format!("/v1/operations/{}", encode(&id))).await {
        Ok(operation) => operation,
        Err(unread) => {
            let subject = Subject { name: "Clusters".to_string(), page: "/ui/clusters".to_string() };
            let next = ("/ui/events".to_string(), "Show the events".to_string());
            let (title, section) = ("Operation", Section::Clusters);
            return Progress { subject, title, section, stage: Err(unread), next, more: html! {} }.show(&visit);
        }
    };
    let query = [("cluster", &*operation.cluster.id.to_string()), ("since", &operation.started_at), ("last", "100")];
    let events = visit.get::<EventsView>(&paths::with_query("/v1/events", &query)).await;
    let ended = operation.ended_at.as_deref().and_then(units::parse);
    let steps = match events {
        Ok(mut view) => {
            view.events.retain(|event| ended.is_none_or(|ended| units::parse(&event.at) <= Some(ended)));
            view.events.sort_by_key(|event| event.sequence);
            if view.events.is_empty() { empty("No event yet.", None) } else { event_list(&view.events, visit.now) }
        }
        Err(unread) => html! { (unread) },
    };
    let took =
        units::parse(&operation.started_at).map_or(0, |began| units::ms_between(began, ended.unwrap_or(visit.now)));
    let stage = match operation.state {
        OperationStateView::Running => {
            let step = operation.progress.as_deref().unwrap_or("it waits for its turn");
            Stage::Running(format!("After {}: {step}. You can leave this page", units::age(took)))
        }
        OperationStateView::Succeeded => Stage::Succeeded(format!("It took {}", units::duration(took))),
        OperationStateView::Failed if operation.cancelled => Stage::Cancelled,
        OperationStateView::Failed => Stage::Failed(operation.failure.clone().unwrap_or_default()),
    };
    let name = &operation.cluster.name;
    // A drill deletes its copy.
    let next = match fields.text("for") {
        "drill" => ("/ui/backups".to_string(), "Show the backups".to_string()),
        _ => (paths::cluster(name), format!("Show {name}")),
    };
    let progress = Progress {
        subject: Subject::cluster(name),
        title: title(operation.exact_kind(), fields.text("for")),
        section: Section::Clusters,
        stage: Ok(stage),
        next,
        more: Card::new("Steps").hint("the cluster's events, in UTC").body(steps),
    };
    progress.show(&visit)
}
