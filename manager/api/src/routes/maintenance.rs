//! The maintenance of a host, and the dry runs of a maintenance, a restart and a drain.

use super::Look;
use crate::app::App;
use crate::backend::{PlacementAsked, Rejected};
use crate::extract::{Asked, find_cluster, find_node};
use crate::problem::Problem;
use crate::routing::route;
use crate::view::{ActionCheckView, DrainCheckView, DrainedMemberView, NodeRef, RestartCheckView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::record::{ClusterChange, Command, Leadership, MaintenanceStep, NodeService, OPERATOR, Record};
use pgstead_types::{OperationId, WallTime};

/// Each member costs one placement on the controller.
const MEMBERS_MAX: usize = 100;

/// Applies the command to a copy of the record, so that the check refuses exactly what the request would.
fn refusal_of(record: &Record, command: &Command) -> Option<String> {
    record.clone().apply(command).err().map(|refusal| Problem::from(Rejected::from(refusal)).detail)
}

/// Says whether a restart would begin now, in which order, and what would delay it. Changes nothing.
#[route(get, path = "/v1/clusters/{cluster}/restart/check", tag = "clusters", operation_id = "checkRestart",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = RestartCheckView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check_restart(State(app): State<App>, Asked(asked): Asked) -> Result<Json<RestartCheckView>, Problem> {
    let look = Look::take(&*app).await;
    let cluster = find_cluster(&look.record, &asked)?;
    let change = ClusterChange::RequestRestart { operation: OperationId::from_uuid(uuid::Uuid::now_v7()) };
    let command =
        Command::ChangeCluster { at: WallTime::now(), cluster: cluster.id, revision: cluster.revision, change };
    let refused = refusal_of(&look.record, &command).or_else(|| app.obstacle_to_restart(cluster.id));
    Ok(Json(RestartCheckView::new(&look.world(), cluster, refused)))
}

/// Says where each member of a node would move in a drain, and how many snapshots would be deleted. Changes nothing.
#[route(get, path = "/v1/nodes/{node}/drain/check", tag = "nodes", operation_id = "checkDrain",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 200, body = DrainCheckView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check_drain(State(app): State<App>, Asked(asked): Asked) -> Result<Json<DrainCheckView>, Problem> {
    let look = Look::take(&*app).await;
    let node = find_node(&look.record, &asked)?;
    // Without the nodes' reports the answer would say that no snapshot is deleted.
    let observed = look.observed.as_ref().ok_or_else(|| Problem::no_controller("the nodes' reports are missing"))?;
    let mut held = Vec::from_iter(look.record.clusters_on(node.id));
    held.sort_by(|a, b| a.0.spec.name.cmp(&b.0.spec.name));
    let snapshots = observed.storage.get(&node.id).map_or(0, |storage| {
        storage.snapshots.iter().filter(|seen| held.iter().any(|(_, member)| member.id == seen.member)).count()
    });
    let left_out = held.len().saturating_sub(MEMBERS_MAX);
    held.truncate(MEMBERS_MAX);
    // A placement may wait for an unreachable node, so all of them wait together.
    let mut placements = Vec::new();
    for (cluster, member) in &held {
        placements.push(app.explain_placement(PlacementAsked::Replacement(cluster.id, member.id)));
    }
    let placements = futures::future::join_all(placements).await;
    let mut members = Vec::new();
    for ((cluster, member), placed) in held.into_iter().zip(placements) {
        members.push(DrainedMemberView::new(&look.world(), cluster, member, &placed?));
    }
    let command = Command::SetNodeService { at: WallTime::now(), node: node.id, service: NodeService::Draining };
    Ok(Json(DrainCheckView {
        node: NodeRef { id: node.id, name: node.name.clone() },
        refused: refusal_of(&look.record, &command),
        members,
        left_out,
        snapshots,
    }))
}

/// Begins the maintenance of a host.
///
/// The host takes the deployment's one lock, and its leaders hand over. It may go down when its view has `maintenance.may_go`. Its
/// members are not replaced until the maintenance ends. The request is refused while another host holds the lock.
#[route(put, path = "/v1/nodes/{node}/maintenance", tag = "nodes", operation_id = "beginMaintenance",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 204, description = "The host holds the lock"),
))]
async fn begin(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    take_step(&app, &asked, MaintenanceStep::Begin).await
}

/// Says that the work on a host is done. The maintenance ends, and the lock is free, when its members are healthy again.
#[route(post, path = "/v1/nodes/{node}/maintenance/done", tag = "nodes", operation_id = "finishMaintenance",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 204, description = "The host returns, or was not in maintenance"),
))]
async fn finish(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    take_step(&app, &asked, MaintenanceStep::Return).await
}

/// Ends the maintenance of a host at once, whatever the state of its members.
#[route(delete, path = "/v1/nodes/{node}/maintenance", tag = "nodes", operation_id = "cancelMaintenance",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 204, description = "The host is not in maintenance"),
))]
async fn cancel(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    take_step(&app, &asked, MaintenanceStep::Cancel).await
}

async fn take_step(app: &App, asked: &str, step: MaintenanceStep) -> Result<StatusCode, Problem> {
    let node = find_node(&app.record(), asked)?.id;
    app.require_format(OPERATOR, "the maintenance of a host").await?;
    app.record_command(Command::Maintenance { at: WallTime::now(), node, step }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Says whether the maintenance of a host would begin now, and what clients would notice while the host is down. Changes nothing.
#[route(get, path = "/v1/nodes/{node}/maintenance/check", tag = "nodes", operation_id = "checkMaintenance",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 200, body = ActionCheckView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check(State(app): State<App>, Asked(asked): Asked) -> Result<Json<ActionCheckView>, Problem> {
    let record = app.record();
    let node = find_node(&record, &asked)?.id;
    let refused =
        refusal_of(&record, &Command::Maintenance { at: WallTime::now(), node, step: MaintenanceStep::Begin });
    let mut warnings = app.check_maintenance(node)?;
    for (cluster, _) in record.clusters_on(node) {
        if cluster.check_active().is_ok() && matches!(cluster.leadership, Leadership::Electing { .. }) {
            warnings.push(format!("{} has no leader, which can keep the maintenance waiting", cluster.spec.name));
        }
    }
    let left_out = warnings.len().saturating_sub(MEMBERS_MAX);
    warnings.truncate(MEMBERS_MAX);
    warnings.extend((left_out > 0).then(|| format!("and {left_out} more")));
    Ok(Json(ActionCheckView { refused, warnings }))
}
