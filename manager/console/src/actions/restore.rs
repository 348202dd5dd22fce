//! The forms for a restore to a picked moment, and for a restore drill.

use super::fields::{Fields, refusal};
use super::form::Action;
use super::operation;
use super::proposal::{Proposal, Subject, radio, select};
use crate::buttons::Button;
use crate::visit::{Part, Visit, lacking_role};
use crate::widgets::{Tone, Track, timeline, units};
use http::Method;
use maud::{Markup, html};
use pgstead_api::Code;
use pgstead_api::percent::encode;
use pgstead_api::view::{ArchiveView, ClusterView, RestoreView};
use pgstead_types::access::tokens::Role;
use pgstead_types::{ClusterId, WallTime};
use serde_json::{Value, json};

pub(super) struct Restore;

impl Action for Restore {
    const FORM: &'static str = "restore";
    const TITLE: &'static str = "Restore";
    const ABOUT: &'static str = "Restores the data as it was at one moment.";
    const OPTIONS: &'static [&'static str] = &["at", "before", "purpose", "name", "repository"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let path = format!("/v1/clusters/{}", encode(name));
        let backups = format!("{path}/backups");
        let (cluster, archives) = tokio::join!(
            visit.check::<ClusterView>(Method::GET, &path, None),
            visit.check::<Vec<ArchiveView>>(Method::GET, &backups, None)
        );
        // A repository outlives its cluster.
        let (cluster, mut proposal) = match cluster {
            Ok(cluster) => {
                let obstacle = Button::Restore.obstacle(visit, &cluster);
                let proposal = Proposal { obstacle, ..Proposal::for_cluster(&cluster) };
                (Some(cluster), proposal)
            }
            Err(unread) if unread.code() == Some(Code::NotFound) && archives.is_ok() => {
                let obstacle = lacking_role(visit.role, Role::Admin);
                (None, Proposal { subject: Subject::cluster(name), obstacle, ..Proposal::default() })
            }
            Err(unread) => return Err(unread),
        };
        let source = proposal.subject.name.clone();
        fill_defaults(fields, &source, cluster.is_some());
        proposal.options = Some(options(&archives, cluster.as_ref(), fields, visit.now));
        describe(&mut proposal, &source, fields);
        match restore_request(fields) {
            Ok(body) => dry_run(&mut proposal, visit, &path, body).await,
            Err(unread) => proposal.refuse_unread(&unread),
        }
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let source = format!("/v1/clusters/{}", encode(fields.given("cluster").unwrap_or(name)));
        if is_in_place(fields) {
            fields.check_typed(name)?;
            // The route takes no If-Match. The epoch shows a change of leader, and unlike the revision it survives a first click.
            let cluster: ClusterView = visit.check(Method::GET, &source, None).await?;
            if (cluster.id, cluster.epoch.0) != (fields.pinned::<ClusterId>("cluster")?, fields.pinned::<u64>("epoch")?)
            {
                return Err(refusal(Code::RevisionChanged, "the cluster has had a change of leader"));
            }
        }
        begin(visit, &source, &restore_request(fields)?, fields, "restore").await
    }
}

fn is_in_place(fields: &Fields) -> bool {
    fields.text("purpose") == "in_place"
}

fn fill_defaults(fields: &mut Fields, source: &str, exists: bool) {
    if !is_in_place(fields) || !exists {
        fields.set("purpose", "new_cluster");
    }
    if fields.given("name").is_none() {
        fields.set("name", format!("{source}-restored"));
    }
    // A browser leaves out seconds that are zero. The form must come back with the text that was checked.
    if let Ok(Some(at)) = moment(fields) {
        let pattern = if at.0 % 60_000 == 0 { "%Y-%m-%dT%H:%M" } else { "%Y-%m-%dT%H:%M:%S%.f" };
        fields.set("at", units::formatted(at, pattern));
    }
}

/// The input has no offset, and its label says UTC. A time with an offset is taken as it is.
fn moment(fields: &Fields) -> Part<Option<WallTime>> {
    let Some(text) = fields.given("at") else { return Ok(None) };
    let why = "The moment is not a time; expected a date and a time in UTC, such as 2026-12-15T14:03:20";
    let at = units::parse(text).or_else(|| units::parse(&format!("{text}Z")));
    at.map(Some).ok_or_else(|| refusal(Code::Invalid, why))
}

/// The id of the loss whose link has opened the form. A moment that the visitor picks replaces it.
fn loss(fields: &Fields) -> Option<&str> {
    fields.given("before").filter(|_| fields.given("at").is_none())
}

fn restore_request(fields: &Fields) -> Part<Value> {
    let (at, repository) = (moment(fields)?.map(|at| at.to_string()), fields.given("repository"));
    let mut body = match (is_in_place(fields), at.is_some() || loss(fields).is_some()) {
        (true, false) => return Err(refusal(Code::Invalid, "A rollback needs a moment; pick one on the timeline")),
        (true, true) => json!({ "purpose": "in_place", "at": at, "repository": repository }),
        (false, _) => json!({ "name": fields.given("name"), "at": at, "repository": repository }),
    };
    // An older controller refuses the field, even with null.
    if let Some(id) = loss(fields) {
        body["before"] = id.into();
    }
    Ok(body)
}

fn describe(proposal: &mut Proposal, source: &str, fields: &Fields) {
    if is_in_place(fields) {
        proposal.add_words(&["cluster", "rollback", source]);
        proposal.button = format!("Roll back {source}");
        proposal.loss = Some(format!(
            "Clients of {source} will no longer see the commits after that moment. The present cluster is kept aside under another name."
        ));
    } else {
        proposal.add_words(&["cluster", "restore", source, fields.text("name")]);
        proposal.button = "Restore into a new cluster".to_string();
    }
    if let Ok(Some(at)) = moment(fields) {
        proposal.add_words(&["--at", &units::formatted(at, "%Y-%m-%dT%H:%M:%S%.fZ")]);
    }
    if let Some(id) = loss(fields) {
        proposal.add_words(&["--before", id]);
    }
    if let Some(repository) = fields.given("repository") {
        proposal.add_words(&["--repository", repository]);
    }
}

fn options(archives: &Part<Vec<ArchiveView>>, cluster: Option<&ClusterView>, fields: &Fields, now: WallTime) -> Markup {
    let listed = archives.as_deref().unwrap_or_default();
    let track = |archive: &ArchiveView| {
        let reported =
            cluster.and_then(|cluster| cluster.backups.iter().find(|it| it.repository == archive.repository));
        Track::new(html! { (archive.repository) }, Some(archive), reported, now)
    };
    let purpose = fields.text("purpose");
    // A browser offers seconds for the step 1, but then refuses a fraction from the address.
    let step = if fields.text("at").contains('.') { "any" } else { "1" };
    html! {
        @if let Err(unread) = archives { (unread) }
        @if !listed.is_empty() { (timeline(&Vec::from_iter(listed.iter().map(track)), now, Some("at"))) }
        div.pad.fields {
            div.row {
                label.field {
                    "Moment, in UTC"
                    input #at type="datetime-local" step=(step) name="at" value=(fields.text("at"));
                    small {
                        "Click on a bar, or type. Empty means "
                        @if let Some(id) = fields.given("before") { "just before the loss " (id) "." } @else { "the newest state." }
                    }
                }
                @if let Some(id) = fields.given("before") { input type="hidden" name="before" value=(id); }
                @let repositories = listed.iter().map(|archive| &archive.repository);
                (select("Repository", "repository", Some("any that reaches it"), repositories, fields.text("repository")))
            }
            fieldset.choices {
                legend { "Restore" }
                (radio("purpose", "new_cluster", purpose, "into a new cluster", "with one member; the source is not touched"))
                @if cluster.is_some() {
                    (radio("purpose", "in_place", purpose, "in place", "a rollback: clients keep their connection strings"))
                }
            }
            label.field {
                "Name of the new cluster"
                input #name name="name" value=(fields.text("name")) maxlength="63" autocomplete="off" spellcheck="false";
            }
        }
    }
}

pub(super) struct Drill;

impl Action for Drill {
    const FORM: &'static str = "drill";
    const TITLE: &'static str = "Restore drill";
    const ABOUT: &'static str =
        "A drill restores a copy to a random moment, checks every table and index, and deletes the copy.";
    const OPTIONS: &'static [&'static str] = &["repository"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let path = format!("/v1/clusters/{}", encode(name));
        let cluster: ClusterView = visit.check(Method::GET, &path, None).await?;
        let mut proposal = Proposal::for_cluster(&cluster);
        proposal.obstacle = Button::Drill.obstacle(visit, &cluster);
        proposal.button = "Run the drill".to_string();
        proposal.add_words(&["backup", "drill", &cluster.name]);
        let repositories = &cluster.spec.repositories;
        if let Some(repository) = repositories.get(fields.text("repository")).or(repositories.first()) {
            fields.set("repository", repository);
            proposal.add_words(&["--repository", repository]);
            proposal.options =
                Some(html! { div.pad { (select("Repository", "repository", None, repositories, repository)) } });
            dry_run(&mut proposal, visit, &path, drill_request(fields)).await;
            if proposal.obstacle.is_none() {
                proposal.say(Tone::Info, "The drill draws its own moment. This plan is an example");
            }
        }
        Ok(proposal)
    }

    async fn act(visit: &Visit, _: &str, fields: &Fields) -> Part<String> {
        let source = format!("/v1/clusters/{}", fields.pinned::<ClusterId>("cluster")?);
        begin(visit, &source, &drill_request(fields), fields, "drill").await
    }
}

fn drill_request(fields: &Fields) -> Value {
    json!({ "purpose": "drill", "repository": fields.given("repository") })
}

/// The dry run needs the action's role, and a refusal would be recorded in the audit. So it is left out if the action is not possible.
async fn dry_run(proposal: &mut Proposal, visit: &Visit, source: &str, mut body: Value) {
    if proposal.obstacle.is_some() {
        return;
    }
    body["dry_run"] = true.into();
    let view = match visit.check::<RestoreView>(Method::POST, &format!("{source}/restore"), Some(&body)).await {
        Ok(view) => view,
        Err(unread) => return proposal.refuse_unread(&unread),
    };
    let plan = &view.plan;
    let moment =
        units::parse(&plan.moment).map_or_else(|| plan.moment.clone(), |at| units::formatted(at, "%F %T%.f UTC"));
    proposal.say(Tone::Good, &format!("Repository {} restores the data of {moment}", plan.repository));
    view.warnings.iter().for_each(|warning| proposal.say(Tone::Warn, warning));
    proposal.details = html! {
        dl.facts.pad {
            dt { "Backup" } dd { (units::bytes(plan.size_bytes)) " " code.muted { (plan.backup) } }
            dt { "WAL to replay" } dd { (units::bytes(plan.wal_bytes)) ", up to " code { (plan.position) } }
            dt { "Hosts" } dd { (view.nodes.join(", ")) }
            @if !view.left_out.is_empty() { dt { "Not taken over" } dd { code { (view.left_out.join("; ")) } } }
        }
    };
}

async fn begin(visit: &Visit, source: &str, body: &Value, fields: &Fields, purpose: &str) -> Part<String> {
    let view: RestoreView = visit.send(Method::POST, &format!("{source}/restore"), Some(body), fields.once()?).await?;
    let accepted = view.accepted.ok_or_else(|| refusal(Code::Internal, "the answer names no operation"))?;
    Ok(format!("{}?for={purpose}", operation::path(accepted.operation)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_utc_and_keeps_its_form_on_the_way_through_a_browser() {
        let cases = [
            ("2026-12-15T14:03:20", "2026-12-15T14:03:20", "2026-12-15T14:03:20.000Z"),
            ("2026-12-15T14:03:00", "2026-12-15T14:03", "2026-12-15T14:03:00.000Z"),
            ("2026-12-15T14:03:20.250", "2026-12-15T14:03:20.25", "2026-12-15T14:03:20.250Z"),
            ("2026-12-15 14:03:20+01", "2026-12-15T13:03:20", "2026-12-15T13:03:20.000Z"),
        ];
        for (typed, shown, sent) in cases {
            let mut fields = Fields::default();
            fields.set("at", typed);
            fill_defaults(&mut fields, "app", true);
            assert_eq!(fields.text("at"), shown);
            assert_eq!(restore_request(&fields).unwrap()["at"], sent);
        }
    }
}
