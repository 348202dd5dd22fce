//! `/v1/clusters/{cluster}/followers`: the servers outside this deployment that stream a cluster's WAL.

use crate::app::App;
use crate::audit::sender::requester;
use crate::backend::Rejected;
use crate::extract::{Asked, AskedBoth, Body, find_cluster};
use crate::problem::Problem;
use crate::routing::route;
use crate::view::{AddFollower, FollowerCredentials, FollowerView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use http::request::Parts;
use pgstead_types::WallTime;
use pgstead_types::access::audit::DeferredEvent;
use pgstead_types::record::FollowerChange;
use pgstead_types::spec::check_name;

/// The followers of a cluster, with their lag.
#[route(get, path = "/v1/clusters/{cluster}/followers", tag = "clusters", operation_id = "listFollowers",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = Vec<FollowerView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>, Asked(asked): Asked) -> Result<Json<Vec<FollowerView>>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    if cluster.followers.all.is_empty() {
        return Ok(Json(Vec::new()));
    }
    let members = app.followers().observe_followers(cluster).await;
    Ok(Json(cluster.followers.all.keys().map(|name| FollowerView::new(cluster, name, &members)).collect()))
}

/// Adds a follower, and returns its credentials.
#[route(post, path = "/v1/clusters/{cluster}/followers", tag = "clusters", operation_id = "addFollower",
    params(("cluster" = String, Path, description = "Name or id")), request_body = AddFollower, responses(
    (status = 201, body = FollowerCredentials),
))]
async fn add(
    State(app): State<App>,
    Asked(asked): Asked,
    parts: Parts,
    Body(AddFollower { name }): Body<AddFollower>,
) -> Result<(StatusCode, Json<FollowerCredentials>), Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    check_name("follower name", &name).map_err(Rejected::from)?;
    let pair = app.followers().add_follower(cluster.id, &name).await?;
    let read = DeferredEvent::password_read(WallTime::now(), cluster.id, &cluster.spec.owner, requester(&parts));
    let exposes = record.mark_for_password(read.by.token, cluster.id, &cluster.spec.owner);
    app.audit().defer_event(DeferredEvent { exposes, ..read }).await;
    app.network().await_certificates().await;
    Ok((StatusCode::CREATED, Json(FollowerCredentials::new(&record, cluster, name, pair))))
}

/// Removes a follower. Its stream ends, and its slots are dropped.
#[route(delete, path = "/v1/clusters/{cluster}/followers/{follower}", tag = "clusters", operation_id = "removeFollower",
    params(("cluster" = String, Path, description = "Name or id"), ("follower" = String, Path, description = "Name")), responses(
    (status = 204, description = "Removed"),
))]
async fn remove(State(app): State<App>, AskedBoth(asked, name): AskedBoth) -> Result<StatusCode, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    check_name("follower name", &name).map_err(Rejected::from)?;
    app.followers().change_followers(cluster, FollowerChange::Remove { name }).await?;
    app.network().await_certificates().await;
    Ok(StatusCode::NO_CONTENT)
}
