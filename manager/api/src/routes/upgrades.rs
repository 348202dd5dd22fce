//! `/v1/clusters/{cluster}/upgrade`: rehearses, runs, cancels and undoes a major upgrade.

use super::accepted;
use crate::app::App;
use crate::backend::Accepted;
use crate::extract::{Asked, Body, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::UpgradeView;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::upgrades::{MAX_PAUSE_DEFAULT, UpgradeAsked, UpgradeKind};
use serde::{Deserialize, Serialize};

/// The target of an upgrade: `to` or `image`, or else `undo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpgradeBody {
    /// The new major version of Postgres.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 65535)]
    pub to: Option<u16>,
    /// The image with the new version, for a cluster that runs from an image. `to` may then be absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Upgrade only a fork, and keep it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rehearse: bool,
    /// Give up if writes would pause for longer. The default is one minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 4294967295u32)]
    pub max_pause_ms: Option<u32>,
    /// Pause in the cluster's next maintenance window.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_window: bool,
    /// Rebuild the indexes whose collation has changed, within the pause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reindex: bool,
    /// Keep serving during `pg_upgrade`, and catch up by logical replication.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub online: bool,
    /// Keep the old cluster running as a subscriber of the new one, so that an undo loses no write.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub way_back: bool,
    /// Go back to the cluster that the last upgrade kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    /// Required with `undo` without a way back: clients no longer see the writes since the upgrade.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
}

/// Shows the cluster's current or last major upgrade, rehearsal or undo.
#[route(get, path = "/v1/clusters/{cluster}/upgrade", tag = "clusters", operation_id = "getUpgrade",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = UpgradeView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn show(State(app): State<App>, Asked(asked): Asked) -> Result<Json<UpgradeView>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    let upgrade = record.last_upgrade_of(cluster.id).ok_or_else(|| {
        let name = &cluster.spec.name;
        let why =
            format!("{name} has had no upgrade; begin with `pgstead cluster upgrade {name} --to VERSION --rehearse`");
        Problem::new(Code::NotFound, why)
    })?;
    Ok(Json(UpgradeView::new(&record, upgrade)))
}

/// Upgrades a cluster to a newer major version of Postgres.
///
/// The upgrade is rehearsed on a fork first. Then an upgraded copy takes over the cluster's name, gateway ports,
/// passwords and certificates. The old cluster is stopped and kept. A request for the upgrade that is already under way
/// returns its operation.
#[route(post, path = "/v1/clusters/{cluster}/upgrade", tag = "clusters", operation_id = "upgradeCluster",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = UpgradeBody, responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn begin(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<UpgradeBody>,
) -> Result<Response, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    let running = record.running_upgrade_of(cluster.id);
    let undoing = running.map(|running| running.asked).filter(|asked| asked.kind == UpgradeKind::Undo);
    let image =
        body.image.as_ref().map(|name| record.image(name)).transpose().map_err(crate::backend::Rejected::from)?;
    let (kind, to_major) = match (body.to.or(image.map(|image| image.major)), body.undo, body.rehearse) {
        (Some(to), false, true) => (UpgradeKind::Rehearsal, to),
        (Some(to), false, false) => (UpgradeKind::Upgrade, to),
        (None, true, false) if let Some(asked) = undoing => (asked.kind, asked.to_major),
        (None, true, false) => (UpgradeKind::Undo, check_undo(&record, cluster, &body)?),
        _ => {
            let why = "expected either to (the new major version) or image, or else undo without rehearse";
            return Err(Problem::new(Code::Invalid, why));
        }
    };
    if body.online && (kind != UpgradeKind::Upgrade || body.way_back) {
        return Err(Problem::new(Code::Invalid, "online cannot be combined with rehearse, undo or way_back"));
    }
    let max_pause_ms = body.max_pause_ms.map_or(MAX_PAUSE_DEFAULT.as_secs() * 1000, u64::from);
    let way_back = if body.undo { record.way_back_of(cluster.id).is_some() } else { body.way_back };
    let asked = UpgradeAsked {
        kind,
        to_major,
        max_pause_ms,
        in_window: body.in_window,
        reindex: body.reindex,
        online: body.online,
        way_back,
    };
    Ok(accepted(match running.filter(|running| running.asked == asked && (body.undo || running.image == body.image)) {
        Some(running) => Accepted { operation: running.operation, cluster: running.of },
        None => app.upgrade(cluster.id, asked, body.image).await?,
    }))
}

/// Returns the major version of the kept cluster.
fn check_undo(record: &Record, cluster: &ClusterRecord, body: &UpgradeBody) -> Result<u16, Problem> {
    let kept = record.kept_for_undo(cluster).map_err(crate::backend::Rejected::Refused)?;
    if body.accept_data_loss || record.way_back_of(cluster.id).is_some() {
        return Ok(kept.postgres_major);
    }
    let paused = record.upgrades.values().rev().find(|upgrade| upgrade.of == kept.id).and_then(|last| last.paused_at);
    let why = format!(
        "{} lacks all writes to {} after {}; add --accept-loss to go back without them",
        kept.spec.name,
        cluster.spec.name,
        paused.map_or("the upgrade".to_string(), |at| at.to_string())
    );
    let replicas = crate::view::cut_replicas(record, cluster).into_iter().map(|cut| format!(". Also, {cut}"));
    Err(Problem::new(Code::Conflict, why + &String::from_iter(replicas)))
}

/// Cancels a major or minor upgrade, or a rehearsal. The cluster keeps its version, and the copy is deleted.
#[route(delete, path = "/v1/clusters/{cluster}/upgrade", tag = "clusters", operation_id = "cancelUpgrade",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn cancel(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    let Some(operation) = record.running_upgrade_of(cluster.id).map(|upgrade| upgrade.operation) else {
        return super::shared::cancelled(&*app, &asked, pgstead_types::record::Cancellable::MinorUpgrade, None).await;
    };
    crate::audit::context::will_accept(operation, cluster.id);
    app.cancel_upgrade(operation).await?;
    Ok(accepted(Accepted { operation, cluster: cluster.id }))
}
