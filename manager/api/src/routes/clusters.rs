//! `/v1/clusters`: making, seeing and changing clusters.

use super::{Look, accepted, at_revision};
use crate::app::App;
use crate::backend::{ForkAsked, ForkOf, Rejected};
use crate::extract::{Asked, Body, IfMatch, Params, find_cluster, find_member, parse_duration};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::spec_change::SpecChange;
use crate::view::{AcceptedView, ClusterSummary, ClusterView, SpecSchema};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use pgstead_types::ClusterId;
use pgstead_types::record::Refusal;
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::{ClusterSpec, MEMBERS_MAX, SpecError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Changes that somebody else makes meanwhile are waited out so often.
const TRIES: usize = 10;

pub(crate) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, delete, update))
        .routes(routes!(trash))
        .routes(routes!(undelete))
        .routes(routes!(restart))
        .routes(routes!(fork))
        .merge(super::leaders::routes())
        .merge(super::settings::routes())
}

/// All clusters.
#[utoipa::path(get, path = "/v1/clusters", tag = "clusters", operation_id = "listClusters", params(PageParams), responses(
    (status = 200, body = Page<ClusterSummary>),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>, Params(page): Params<PageParams>) -> Result<Json<Page<ClusterSummary>>, Problem> {
    let look = Look::take(&*app).await;
    let all = look.record.clusters.iter().map(|(id, cluster)| (*id, cluster));
    cut(&page, all, |cluster| ClusterSummary::new(&look.world(), cluster)).map(Json)
}

/// Makes a cluster. The answer names the operation that ends when the cluster serves.
#[utoipa::path(post, path = "/v1/clusters", tag = "clusters", operation_id = "createCluster", request_body = SpecSchema, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn create(State(app): State<App>, Body(spec): Body<ClusterSpec>) -> Result<Response, Problem> {
    spec.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
    Ok(accepted(app.create_cluster(spec).await?))
}

/// One cluster, by name or id, with why it is as it is.
#[utoipa::path(get, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "getCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = ClusterView, headers(("etag" = String, description = "The revision, for If-Match"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
))]
async fn show(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let look = Look::take(&*app).await;
    let view = ClusterView::new(&look.world(), find_cluster(&look.record, &asked)?);
    let etag = format!("\"{}\"", view.revision);
    Ok(([(header::ETAG, etag)], Json(view)).into_response())
}

/// There are none: one that was meant to keep the data must not be passed over.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoParams {}

/// Deletes a cluster with all its data, at once and for ever.
#[utoipa::path(delete, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "deleteCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn delete(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(NoParams {}): Params<NoParams>,
    IfMatch(revision): IfMatch,
) -> Result<Response, Problem> {
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    Ok(accepted(app.delete_cluster(cluster, None, revision).await?))
}

/// How a cluster is deleted that can be given back.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrashBody {
    /// For so long it can be given back, such as `24h`, up to `90d`; then it is removed.
    pub keep: String,
}

/// Deletes a cluster so that it can be given back for a while: its members are stopped, and keep all that they have. A path of its own:
/// a controller of an earlier build refuses it, where it would take a `DELETE` with more to say for one without.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/trash", tag = "clusters", operation_id = "trashCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), request_body = TrashBody, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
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
    Ok(accepted(app.delete_cluster(cluster, Some(keep), revision).await?))
}

/// Gives back a cluster that was deleted and is kept still. The operation ends when it serves.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/undelete", tag = "clusters", operation_id = "undeleteCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn undelete(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(accepted(app.undelete_cluster(cluster).await?))
}

/// Changes the spec of a running cluster. The operation ends when the cluster is what it says.
#[utoipa::path(patch, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "updateCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ),
    request_body = SpecChange, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn update(
    State(app): State<App>,
    Asked(asked): Asked,
    IfMatch(revision): IfMatch,
    Body(change): Body<SpecChange>,
) -> Result<Response, Problem> {
    for _ in 0..TRIES {
        let (cluster, spec, read_at) = {
            let record = app.record();
            let cluster = at_revision(find_cluster(&record, &asked)?, revision)?;
            (cluster.id, change.apply_to(cluster.spec.clone()), cluster.revision)
        };
        spec.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
        // At the revision that it was made from: what somebody else has changed meanwhile stays changed.
        match app.update_cluster(cluster, spec, change.restart, Some(read_at)).await {
            Err(Rejected::Refused(Refusal::StaleRevision { .. })) if revision.is_none() => {}
            answer => return Ok(accepted(answer?)),
        }
    }
    let why = "the cluster changed each time while this was being recorded; nothing was done, ask again";
    Err(Problem::new(Code::Conflict, why))
}

/// A cluster to be made of another one's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForkCluster {
    /// Of the new cluster, new if absent. Asked for again with the same one it is the same fork: so whoever asks can wait for one that takes
    /// longer to be begun than an answer may, where a snapshot is a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<ClusterId>,
    /// Of the new cluster.
    pub name: String,
    /// Members in all; 1 if absent. The first one is made where the data is, the others are copies of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u8>,
    /// Of this member as it is now, by name or id; of the leader if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// Of this snapshot, by id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Roles keep the passwords that they have in the source. Without it only the owner can log in, with a new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_passwords: bool,
    /// Its Postgres gets a system identifier of its own, for tools that tell databases by it. That takes a recovery of its own before it
    /// serves, and all further members are copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_system_identifier: bool,
}

/// Makes a cluster that begins with the data of this one, as it is now or was when a snapshot was taken, and has nothing to do with it
/// from then on. It has the source's database, owner and settings, and passwords, certificates and timelines of its own. The answer
/// names the operation that ends when it serves.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/forks", tag = "clusters", operation_id = "forkCluster",
    params(("cluster" = String, Path, description = "The source, by name or id")),
    request_body = ForkCluster, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn fork(State(app): State<App>, Asked(asked): Asked, Body(body): Body<ForkCluster>) -> Result<Response, Problem> {
    // Before anything is looked up: the source may have no leader by now, or a snapshot that was used may be gone.
    if let Some(id) = body.id
        && let Some(begun) = app.fork_begun(id, &body.name).await
    {
        return Ok(accepted(begun?));
    }
    let look = Look::take(&*app).await;
    let source = find_cluster(&look.record, &asked)?;
    let of = match (&body.member, &body.snapshot) {
        (Some(_), Some(_)) => {
            let why = "member and snapshot both say what the fork is made of; leave one out";
            return Err(Problem::new(Code::Invalid, why));
        }
        (None, Some(id)) => {
            let (node, snapshot) = super::snapshots::find(&look, id)?;
            if snapshot.cluster != source.id {
                let why = format!("snapshot {id} is of another cluster than {}", source.spec.name);
                return Err(Problem::new(Code::Invalid, why));
            }
            ForkOf::Snapshot(node, snapshot)
        }
        (Some(name), None) => ForkOf::Member(find_member(source, name)?.id),
        (None, None) => ForkOf::Member(source.leadership.leader().ok_or_else(|| {
            Problem::new(Code::Conflict, format!("{} has no leader now; name a member", source.spec.name))
        })?),
    };
    let ForkCluster { id, name, members, keep_passwords, new_system_identifier, .. } = body;
    let (members, renumbered) = (members.unwrap_or(1), new_system_identifier);
    if !(1..=MEMBERS_MAX).contains(&members) {
        return Err(Rejected::from(SpecError::BadMembers { asked: members }).into());
    }
    let asked = ForkAsked { id, name, members, of, keeps_passwords: keep_passwords, renumbered };
    Ok(accepted(app.fork_cluster(source.id, asked).await?))
}

/// Restarts every member, standbys first, one at a time, the leader last by a switchover.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/restart", tag = "clusters", operation_id = "restartCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn restart(State(app): State<App>, Asked(asked): Asked, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    Ok(accepted(app.restart_cluster(cluster, RestartWhen::Now, revision).await?))
}
