//! The dry runs of the undo of a rollback and of an upgrade: how the cluster's spec would change.

use super::spec_checks::{DifferenceView, differences};
use crate::app::App;
use crate::apply::losses::losses;
use crate::backend::Rejected;
use crate::extract::{Asked, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::ClusterRef;
use axum::Json;
use axum::extract::State;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::spec::ClusterSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The effect that an undo would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UndoCheckView {
    /// The kept cluster that would take the name.
    pub kept: ClusterRef,
    /// The keys of the spec that would get their earlier values.
    pub differences: Vec<DifferenceView>,
    /// The differences that give up data, protection or isolation, as in a plan.
    pub losses: Vec<String>,
    /// Whether clients would no longer see the writes since the rollback or the upgrade.
    pub hides_writes: bool,
}

fn view(record: &Record, present: &ClusterRecord, kept: &ClusterRecord) -> Result<Json<UndoCheckView>, Problem> {
    let before = ClusterSpec { postgres: Some(present.postgres_major), ..present.spec.clone() };
    let after = ClusterSpec { postgres: Some(kept.postgres_major), ..record.spec_after_swap(present, kept) };
    Ok(Json(UndoCheckView {
        kept: ClusterRef { id: kept.id, name: kept.spec.name.clone() },
        differences: differences(&before, &after, &BTreeSet::new()),
        losses: losses(&before, &after),
        hides_writes: record.way_back_of(present.id).is_none_or(|link| link.to != kept.id),
    }))
}

/// Shows how the undo of the last rollback would change the cluster's spec. Changes nothing.
#[route(get, path = "/v1/clusters/{cluster}/rollback/undo/check", tag = "clusters", operation_id = "checkRollbackUndo",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = UndoCheckView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check_rollback_undo(State(app): State<App>, Asked(asked): Asked) -> Result<Json<UndoCheckView>, Problem> {
    let record = app.record();
    let present = find_cluster(&record, &asked)?;
    let kept = record.kept_aside_by(present.id).ok_or_else(|| {
        let why = format!("no cluster is kept from a rollback of {}; there is nothing to undo", present.spec.name);
        Problem::new(Code::Conflict, why)
    })?;
    view(&record, present, kept)
}

/// Shows how the undo of the last major upgrade would change the cluster's spec. Changes nothing.
#[route(get, path = "/v1/clusters/{cluster}/upgrade/undo/check", tag = "clusters", operation_id = "checkUpgradeUndo",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = UndoCheckView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check_upgrade_undo(State(app): State<App>, Asked(asked): Asked) -> Result<Json<UndoCheckView>, Problem> {
    let record = app.record();
    let present = find_cluster(&record, &asked)?;
    view(&record, present, record.kept_for_undo(present).map_err(Rejected::Refused)?)
}
