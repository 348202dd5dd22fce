//! `/v1/clusters`: making, seeing and changing clusters.

use super::{Look, accepted, at_revision, spec_checks};
use crate::app::App;
use crate::backend::{Accepted, ForkAsked, ForkOf, Rejected};
use crate::caller::Caller;
use crate::extract::{Asked, Body, IfMatch, Params, find_cluster, find_member, parse_duration};
use crate::fixed_fields::read_change;
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::{IntoParams, ToSchema};
use crate::spec_limits::check_spec_size;
use crate::view::{ClusterSummary, ClusterView, UnchangedView};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use pgstead_types::record::{ClusterChange, Refusal};
use pgstead_types::spec::{ClusterSpec, MEMBERS_MAX, SpecError};
use pgstead_types::{ClusterId, OperationId};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// How often a change of the spec is retried after a concurrent change.
const TRIES: usize = 10;

/// All clusters.
#[route(get, path = "/v1/clusters", tag = "clusters", operation_id = "listClusters", params(PageParams), responses(
    (status = 200, body = Page<ClusterSummary>),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<ClusterSummary>>, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    let all = look.record.clusters.iter().filter(|(id, _)| caller.sees(**id)).map(|(id, cluster)| (*id, cluster));
    cut(&page, all, |cluster| ClusterSummary::new(&look.world(), cluster)).map(Json)
}

/// Creates a cluster. The returned operation ends when the cluster accepts connections.
///
/// With a project's token, the cluster is in that project.
#[route(post, path = "/v1/clusters", tag = "clusters", operation_id = "createCluster", request_body = crate::schema::SpecSchema, responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(mut spec): Body<ClusterSpec>,
) -> Result<Response, Problem> {
    caller.fill_project(&mut spec)?;
    check_spec_size(&spec).map_err(|why| Problem::new(Code::Invalid, why))?;
    spec_checks::check(&caller, None, &spec)?;
    let mut warnings = super::client_warnings::of_table(&spec.clients);
    warnings.extend(spec_checks::warnings(&app.record(), None, &spec));
    let begun = app.create_cluster(spec).await?;
    Ok(super::room_warnings::accepted(&*app, begun, warnings))
}

/// One cluster, by name or id, with an explanation of its state.
#[route(get, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "getCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = ClusterView, headers(("etag" = String, description = "The revision, for If-Match"))),
))]
async fn show(State(app): State<App>, caller: Caller, Asked(asked): Asked) -> Result<Response, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    let view = ClusterView::new(&look.world(), find_cluster(&look.record, &asked)?);
    let etag = format!("\"{}\"", view.revision);
    Ok(([(header::ETAG, etag)], Json(view)).into_response())
}

/// Deletes a cluster with all its data, immediately and permanently.
#[route(delete, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "deleteCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn delete(State(app): State<App>, Asked(asked): Asked, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    delete_after_last_wal(&app, cluster, None, revision).await
}

/// A repository that is down does not prevent a deletion. The response and an event name it.
async fn delete_after_last_wal(
    app: &App,
    cluster: ClusterId,
    keep: Option<std::time::Duration>,
    revision: Option<u64>,
) -> Result<Response, Problem> {
    let reopened = {
        let record = app.record();
        let is_final = keep.is_none() && record.clusters.get(&cluster).is_some_and(|held| held.aside.is_none());
        record.kept_aside_by(cluster).filter(|_| is_final).map(|kept| {
            format!("{}, which was kept aside for this cluster, accepts clients again under that name", kept.spec.name)
        })
    };
    let Ok(backups) = app.backups() else {
        return Ok(super::accepted_with(app.delete_cluster(cluster, keep, revision).await?, Vec::from_iter(reopened)));
    };
    let notes = backups.send_last_wal(cluster).await;
    let deletion = app.delete_cluster(cluster, keep, revision).await?;
    for note in &notes {
        backups.record_note(cluster, note.clone()).await;
    }
    Ok(super::accepted_with(deletion, notes.iter().map(ToString::to_string).chain(reopened).collect()))
}

/// Options for a deletion that can be undone.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrashBody {
    /// How long the cluster can be undeleted, such as `24h`, up to `90d`. After that it is removed.
    pub keep: String,
}

/// Deletes a cluster so that it can be undeleted for a while.
///
/// Its members are stopped and keep their data. This is a separate path so that an older controller refuses the
/// request. It would ignore an extra parameter on `DELETE` and remove the data.
#[route(post, path = "/v1/clusters/{cluster}/trash", tag = "clusters", operation_id = "trashCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), request_body = TrashBody, responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn trash(
    State(app): State<App>,
    Asked(asked): Asked,
    IfMatch(revision): IfMatch,
    Body(body): Body<TrashBody>,
) -> Result<Response, Problem> {
    let keep = parse_duration(&body.keep).map_err(|why| Problem::new(Code::Invalid, format!("keep: {why}")))?;
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    delete_after_last_wal(&app, cluster, Some(keep), revision).await
}

/// Brings back a deleted cluster that is still kept. The operation ends when the cluster accepts connections.
#[route(post, path = "/v1/clusters/{cluster}/undelete", tag = "clusters", operation_id = "undeleteCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn undelete(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    let begun = app.change_cluster(cluster, None, Box::new(|operation| ClusterChange::Undelete { operation })).await?;
    Ok(super::room_warnings::accepted(&*app, begun, Vec::new()))
}

/// Changes the spec of a running cluster. The operation ends when the cluster matches the spec.
///
/// A request that changes nothing succeeds with status 200.
#[route(patch, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "updateCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ),
    request_body = crate::spec_change::SpecChange, responses(
    (status = 200, body = UnchangedView, description = "The spec already matches"),
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn update(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    IfMatch(revision): IfMatch,
    Body(body): Body<Map<String, Value>>,
) -> Result<Response, Problem> {
    for _ in 0..TRIES {
        let (cluster, spec, change, read_at, resumes, mut warnings) = {
            let record = app.record();
            let cluster = at_revision(find_cluster(&record, &asked)?, revision)?;
            let change = read_change(body.clone(), &cluster.spec)?;
            let spec = change.apply_to(cluster.spec.clone());
            let resumes =
                cluster.planned.home.suspended && change.leader_regions.as_ref() == Some(&cluster.spec.leader_regions);
            if !spec_checks::check(&caller, Some(cluster), &spec)? {
                if resumes {
                    return Ok(super::accepted_with(resume_home(&app, cluster.id, None).await?, Vec::new()));
                }
                let operation = cluster.updating.or(cluster.creating);
                return Ok(Json(UnchangedView { changed: false, cluster: cluster.id, operation }).into_response());
            }
            let warnings = spec_checks::warnings(&record, Some(cluster), &spec);
            (cluster.id, spec, change, cluster.revision, resumes, warnings)
        };
        warnings.extend(change.clients.iter().flat_map(super::client_warnings::of_table));
        // Apply the spec only at the revision that it was derived from, so that a concurrent change is not overwritten.
        match app.update_cluster(cluster, spec, change.restart, Some(read_at), change.consent()).await {
            Err(Rejected::Refused(Refusal::StaleRevision { .. })) if revision.is_none() => {}
            Ok(accepted) if resumes => {
                resume_home(&app, cluster, Some(accepted.operation)).await?;
                return Ok(super::room_warnings::accepted(&*app, accepted, warnings));
            }
            answer => return Ok(super::room_warnings::accepted(&*app, answer?, warnings)),
        }
    }
    let why = "the cluster changed during every attempt to record this request; nothing was done, try again";
    Err(Problem::new(Code::Conflict, why))
}

/// Lets the leader return to `leader_regions` again. `update` is the operation in which the same request has changed the spec.
async fn resume_home(app: &App, cluster: ClusterId, update: Option<OperationId>) -> Result<Accepted, Rejected> {
    let change =
        move |new| ClusterChange::ResumeHome { operation: update.unwrap_or(new), with_update: update.is_some() };
    app.change_cluster(cluster, None, Box::new(change)).await
}

/// A cluster to create from another cluster's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForkCluster {
    /// The new cluster's id; generated if absent. Repeat the request with the same id to keep waiting for the same
    /// fork. If the snapshot is a copy, starting the fork can take longer than one request allows.
    /// Below the role admin, the cluster gets an id that is derived from this one. The answer has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<ClusterId>,
    /// The name of the new cluster.
    pub name: String,
    /// Number of members; 1 if absent. The first is created on the node that has the data, and the others are copied
    /// from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u8>,
    /// The member whose current data is forked, by name or id; the leader if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The id of the snapshot to fork.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Keeps the source's passwords for roles other than the owner. Otherwise only the owner and the roles in the spec
    /// can log in, with new passwords.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_passwords: bool,
    /// Gives the fork a new system identifier, for tools that use it to tell clusters apart. This needs an extra
    /// recovery before the fork accepts connections, and all further members are copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_system_identifier: bool,
    /// For a delayed replica: the fork fetches the WAL up to this time, such as `2026-12-15 14:03:20+01`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}

/// Creates an independent cluster from this cluster's current data or from a snapshot.
///
/// The fork has the source's database, owner and settings, but its own passwords, certificates and timelines. The
/// returned operation ends when the fork accepts connections.
#[route(post, path = "/v1/clusters/{cluster}/forks", tag = "clusters", operation_id = "forkCluster",
    params(("cluster" = String, Path, description = "The source, by name or id")),
    request_body = ForkCluster, responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn fork(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(body): Body<ForkCluster>,
) -> Result<Response, Problem> {
    let id = body.id.map(|given| caller.new_cluster_id(given));
    // Before anything is looked up: the source may have no leader by now, or a snapshot that was used may be gone.
    if let Some(id) = id
        && let Some(begun) = app.fork_begun(id, &body.name).await
    {
        let begun = begun?;
        return match caller.at(&app.record()).sees(id) {
            true => Ok(accepted(begun)),
            false => Err(Problem::new(Code::Exists, format!("the id {id} is taken; choose another one"))),
        };
    }
    let look = Look::take_for(&*app, &caller).await;
    let source = find_cluster(&look.record, &asked)?;
    let at = body.at.as_deref().map(str::parse).transpose().map_err(|why: String| Problem::new(Code::Invalid, why))?;
    let of = match (&body.member, &body.snapshot) {
        (Some(_), Some(_)) => {
            let why = "member and snapshot both name a source for the fork; give only one";
            return Err(Problem::new(Code::Invalid, why));
        }
        (None, Some(id)) => {
            let (node, snapshot) = super::snapshots::find(&look, id)?;
            if snapshot.cluster != source.id {
                let owner = look.record.clusters.get(&snapshot.cluster).filter(|owner| caller.sees(owner.id));
                let instead = owner.map_or_else(String::new, |owner| {
                    format!("; run `pgstead cluster fork {} {} --snapshot {id}`", owner.spec.name, body.name)
                });
                let why = format!("snapshot {id} does not belong to cluster {}{instead}", source.spec.name);
                return Err(Problem::new(Code::Invalid, why));
            }
            ForkOf::Snapshot(node, snapshot)
        }
        (Some(name), None) => ForkOf::Member(find_member(source, name)?.id),
        // The last leader has every commit.
        (None, None) if let Some(last) = source.configs.last().filter(|_| source.is_kept_by_upgrade()) => {
            ForkOf::Member(last.leader.member)
        }
        (None, None) => ForkOf::Member(source.leadership.leader().or(source.leadership.head()).ok_or_else(|| {
            Problem::new(Code::Conflict, format!("{} has no leader now; name a member", source.spec.name))
        })?),
    };
    let ForkCluster { name, members, keep_passwords, new_system_identifier, .. } = body;
    let (members, renumbered) = (members.unwrap_or(1), new_system_identifier);
    if !(1..=MEMBERS_MAX).contains(&members) {
        return Err(Rejected::from(SpecError::BadMembers { asked: members }).into());
    }
    let asked = ForkAsked { id, at, name, members, of, keeps_passwords: keep_passwords, renumbered };
    let begun = app.fork_cluster(source.id, asked).await?;
    Ok(super::room_warnings::accepted(&*app, begun, Vec::new()))
}

#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct RestartParams {
    /// Do not wait for open transactions. Their sessions end, and all others are kept as usual.
    #[serde(default)]
    now: bool,
}

/// Restarts every member, one at a time: standbys first, then the leader with a switchover.
#[route(post, path = "/v1/clusters/{cluster}/restart", tag = "clusters", operation_id = "restartCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
        RestartParams,
    ), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn restart(
    State(app): State<App>,
    Asked(asked): Asked,
    IfMatch(revision): IfMatch,
    Params(params): Params<RestartParams>,
) -> Result<Response, Problem> {
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    if let Some(why) = app.obstacle_to_restart(cluster) {
        return Err(Problem::new(Code::Conflict, why));
    }
    let begun = app
        .change_cluster(cluster, revision, Box::new(|operation| ClusterChange::RequestRestart { operation }))
        .await?;
    if params.now {
        app.skip_patience(&begun).await?;
    }
    Ok(accepted(begun))
}
