//! The form for a backup, and the page that follows the backup until it ends.

use super::fields::Fields;
use super::form::Action;
use super::operation::{Progress, Stage};
use super::proposal::{Proposal, Subject, checkbox, select};
use crate::buttons::Button;
use crate::frame::Section;
use crate::visit::{Part, Visit};
use crate::widgets::{Tone, paths, units};
use axum::extract::{Path, Query};
use axum::response::Response;
use http::Method;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{ArchiveView, ClusterView, EventsView, JobView};
use pgstead_types::{BackupId, ClusterId, EventKind, WallTime, older_messages};
use serde_json::{Value, json};

pub(super) struct Backup;

impl Action for Backup {
    const FORM: &'static str = "backup";
    const TITLE: &'static str = "Back up";
    const ABOUT: &'static str = "A backup reads from a standby if there is one. Clients are not interrupted.";
    const OPTIONS: &'static [&'static str] = &["repository", "full"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let cluster: ClusterView = visit.check(Method::GET, &format!("/v1/clusters/{}", encode(name)), None).await?;
        let mut proposal = Proposal::for_cluster(&cluster);
        proposal.obstacle = Button::Backup.obstacle(visit, &cluster);
        proposal.button = "Take a backup".to_string();
        proposal.add_words(&["backup", "create", &cluster.name]);
        let repositories = &cluster.spec.repositories;
        let Some(repository) = repositories.get(fields.text("repository")).or(repositories.first()) else {
            return Ok(proposal);
        };
        fields.set("repository", repository);
        let path = fields.appended_to(&format!("/v1/clusters/{}/backups", cluster.id), &["repository"]);
        match visit.check::<Vec<ArchiveView>>(Method::GET, &path, None).await {
            Ok(archives) => judge(&mut proposal, archives.first(), fields, visit.now),
            Err(unread) => proposal.refuse_unread(&unread),
        }
        proposal.options = Some(html! {
            div.pad.fields {
                (select("Repository", "repository", None, repositories, repository))
                (checkbox("full", fields.is_ticked("full"), "Store every page", "also the pages that the repository has"))
            }
        });
        proposal.add_words(&["--repository", repository]);
        if fields.is_ticked("full") {
            proposal.add_words(&["--full"]);
        }
        Ok(proposal)
    }

    /// The form's key is also the backup's id, so a second click follows the same backup.
    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let (cluster, id) = (fields.pinned::<ClusterId>("cluster")?, fields.pinned::<BackupId>("key")?);
        let path = format!("/v1/clusters/{cluster}/backups");
        let _: JobView = visit.send(Method::POST, &path, Some(&request(id, fields)), fields.once()?).await?;
        Ok(fields.appended_to(&paths::cluster_page(name, &format!("backup/{id}")), Self::OPTIONS))
    }
}

fn request(id: BackupId, fields: &Fields) -> Value {
    json!({ "id": id, "repository": fields.given("repository"), "full": fields.is_ticked("full") })
}

fn judge(proposal: &mut Proposal, archive: Option<&ArchiveView>, fields: &Fields, now: WallTime) {
    let repository = fields.text("repository");
    if let Some(why) = archive.and_then(|archive| archive.failure.as_ref()) {
        return proposal.refuse(&format!("Repository {repository} cannot be read: {why}"));
    }
    proposal.say(Tone::Good, &format!("Repository {repository} answers"));
    let last = archive.and_then(|archive| archive.backups.iter().rfind(|backup| backup.flaw.is_none()));
    let text = match last {
        None => "It has no usable backup of this cluster yet, so every page is stored".to_string(),
        Some(last) if fields.is_ticked("full") => {
            format!("Every page is read and stored. The last backup covered {}", units::bytes(last.size_bytes))
        }
        Some(last) => format!(
            "Only changed pages are stored. The last backup ended {}, took {} and added {}",
            units::ago(&last.finished_at, now),
            units::duration(last.took_ms),
            units::bytes(last.written_bytes)
        ),
    };
    proposal.say(Tone::Info, &text);
}

pub(super) async fn progress(
    visit: Visit,
    Path((name, id)): Path<(String, BackupId)>,
    Query(fields): Query<Fields>,
) -> Response {
    let progress = Progress {
        subject: Subject::cluster(&name),
        title: "Backup",
        section: Section::Clusters,
        stage: follow(&visit, &name, id, &fields).await,
        next: (paths::cluster_page(&name, "backups"), "Show the backups".to_string()),
        more: html! {},
    };
    progress.show(&visit)
}

/// The API tells a backup's progress only to a repetition of its request, and that request would start an unknown id. A link must start
/// nothing, so the request is repeated only if the audit shows that this token has made it, and has no result yet.
async fn follow(visit: &Visit, name: &str, id: BackupId, fields: &Fields) -> Part<Stage> {
    let kinds = EventKind::list(&[EventKind::ActionBegan, EventKind::ActionDone, EventKind::ActionFailed]);
    let path = paths::with_query("/v1/events", &[("cluster", name), ("kinds", &kinds), ("last", "200")]);
    let audit: EventsView = visit.get(&path).await?;
    let (action, job) = ("take backup", id.to_string());
    let about = audit.events.iter().filter(|event| match event.data.as_ref().filter(|data| data.action.is_some()) {
        Some(data) => data.action.as_deref() == Some(action) && data.job.as_ref() == Some(&job),
        None => older_messages::is_about_job(&event.message, action, &job),
    });
    let Some(last) = about.max_by_key(|event| event.sequence) else {
        return Ok(Stage::Unknown("The recent events have no request for this backup".to_string()));
    };
    let is_own = last.by.as_ref().is_some_and(|by| by.token == Some(visit.who.id));
    let cluster = match last.cluster {
        _ if last.kind == EventKind::ActionDone => {
            return Ok(Stage::Succeeded(format!("Backup {id} is in the repository")));
        }
        _ if last.kind == EventKind::ActionFailed => return Ok(Stage::Failed(last.message.clone())),
        Some(cluster) if is_own => cluster,
        _ => {
            return Ok(Stage::Unknown("Another token has requested this backup, and has not seen its end".to_string()));
        }
    };
    let path = format!("/v1/clusters/{cluster}/backups");
    match visit.check::<JobView>(Method::POST, &path, Some(&request(id, fields))).await {
        Ok(JobView { result: Some(_), .. }) => Ok(Stage::Succeeded(format!("Backup {id} is in the repository"))),
        Ok(job) => Ok(Stage::Running(job.progress)),
        Err(unread) if unread.status() == http::StatusCode::CONFLICT => Ok(Stage::Failed(unread.text())),
        Err(unread) => Err(unread),
    }
}
