//! Puts a cluster to sleep, and wakes it.

use crate::app::App;
use crate::extract::{Asked, find_cluster};
use crate::problem::Problem;
use crate::routing::route;
use crate::view::ClusterRef;
use axum::Json;
use axum::extract::State;

/// Stops a cluster until its next login. Answers when it is asleep, or with the reason for which it stays awake.
#[route(post, path = "/v1/clusters/{cluster}/sleep", tag = "clusters", operation_id = "sleepCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = ClusterRef),
))]
async fn sleep(State(app): State<App>, Asked(asked): Asked) -> Result<Json<ClusterRef>, Problem> {
    let cluster = find(&app, &asked)?;
    app.sleep_cluster(cluster.id).await?;
    Ok(Json(cluster))
}

/// Starts a sleeping cluster. Answers when it takes clients.
#[route(post, path = "/v1/clusters/{cluster}/wake", tag = "clusters", operation_id = "wakeCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = ClusterRef),
))]
async fn wake(State(app): State<App>, Asked(asked): Asked) -> Result<Json<ClusterRef>, Problem> {
    let cluster = find(&app, &asked)?;
    app.wake_cluster(cluster.id).await?;
    Ok(Json(cluster))
}

fn find(app: &App, asked: &str) -> Result<ClusterRef, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, asked)?;
    Ok(ClusterRef { id: cluster.id, name: cluster.spec.name.clone() })
}
