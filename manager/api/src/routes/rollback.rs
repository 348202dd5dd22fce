//! `/v1/clusters/{cluster}/rollback`: returns a cluster to a snapshot, and keeps its previous state aside.

use super::{Look, accepted};
use crate::app::App;
use crate::backend::RollBackAsked;
use crate::caller::Caller;
use crate::extract::{Asked, Body, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use axum::extract::State;
use axum::response::Response;
use serde::{Deserialize, Serialize};

/// The target of a rollback: either `snapshot` or `undo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollBackBody {
    /// The id of a snapshot of this cluster, or of a cluster that it replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Swap back to the cluster that the last rollback kept aside.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    /// The name under which the current cluster is kept aside; an unused name is chosen if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_as: Option<String>,
}

/// Rolls a cluster back to a snapshot.
///
/// A new cluster is created from the snapshot. Once it has all its members, it takes over the name, gateway ports,
/// passwords and certificates. The old cluster is kept under another name until it is deleted, and accepts no clients.
/// A rollback with `undo` swaps the two again. The returned operation ends at the takeover, just before clients can
/// connect.
#[route(post, path = "/v1/clusters/{cluster}/rollback", tag = "clusters", operation_id = "rollBackCluster",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = RollBackBody, responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn begin(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(body): Body<RollBackBody>,
) -> Result<Response, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    let cluster = find_cluster(&look.record, &asked)?;
    let to = match (&body.snapshot, body.undo) {
        (Some(id), false) => {
            let (node, snapshot) = super::snapshots::find(&look, id)?;
            let of_it = look.record.clusters.get(&snapshot.cluster).and_then(|held| held.aside);
            if snapshot.cluster != cluster.id && of_it.is_none_or(|aside| aside.to != cluster.id) {
                let why = format!("snapshot {id} does not belong to cluster {}", cluster.spec.name);
                return Err(Problem::new(Code::Invalid, why));
            }
            RollBackAsked::To { node, snapshot, keep_as: body.keep_as }
        }
        (None, true) => RollBackAsked::Undo { keep_as: body.keep_as },
        _ => {
            let why = "expected either snapshot (the snapshot to roll back to) or undo (to undo the last rollback)";
            return Err(Problem::new(Code::Invalid, why));
        }
    };
    Ok(accepted(app.roll_back(cluster.id, to).await?))
}

/// Cancels a rollback in progress. The cluster is unchanged, and its replacement is deleted.
#[route(delete, path = "/v1/clusters/{cluster}/rollback", tag = "clusters", operation_id = "cancelRollback",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn cancel(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(accepted(app.cancel_rollback(cluster).await?))
}
