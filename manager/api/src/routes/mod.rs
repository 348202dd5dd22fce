//! One file per resource. Each offers `routes()`, and `router` adds the middleware.

pub mod access_tokens;
pub mod addresses;
pub mod apply;
pub(crate) mod autoscale;
pub mod backups;
pub mod certificates;
mod client_warnings;
pub mod clients;
pub mod clusters;
pub mod connection;
pub mod dns;
pub mod edges;
pub mod event_stream;
pub mod events;
pub mod followers;
mod gateway_ports;
mod gateway_warnings;
pub mod handover;
pub mod health;
pub mod history;
mod history_search;
pub mod images;
pub mod imports;
pub mod join;
pub mod keepers;
pub mod leaders;
pub mod lines;
pub mod links;
mod listed_roles;
pub mod lock_outs;
pub mod logical_imports;
pub mod maintenance;
pub mod members;
pub mod mesh;
pub(crate) mod minor_upgrade;
pub mod moves;
pub mod nodes;
mod noted_grants;
mod noted_reads;
pub mod objects;
pub mod operations;
pub mod placement;
pub mod ports;
pub mod projects;
pub mod queries;
pub mod removals;
pub mod replays;
pub mod repositories;
mod role_limits;
pub mod rollback;
mod room_warnings;
pub mod sessions;
pub mod settings;
pub mod shared_port;
pub mod sleep;
pub mod snapshots;
pub mod status;
pub mod tokens;
pub mod top;
pub mod undo;
pub mod upgrades;
pub mod verifications;
pub mod volumes;
pub mod webhooks;

use crate::backend::{Accepted, Backend, Observations, RaftSeen, Rejected};
use crate::caller::Caller;
use crate::problem::Problem;
use crate::view::{AcceptedView, World};
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use pgstead_types::record::{ClusterRecord, Record, Refusal};
use pgstead_types::{Finding, NodeId};
use std::sync::Arc;

/// One snapshot of the record and the observations, from which a request's answer is built.
struct Look {
    record: Arc<Record>,
    observed: Option<Observations>,
    answering: NodeId,
    controller: Option<NodeId>,
    raft: RaftSeen,
}

impl Look {
    async fn take(backend: &dyn Backend) -> Self {
        let observed = backend.observed().await;
        // Read the record after the observations, so that they never name something that the record lacks.
        Self {
            record: backend.record(),
            observed,
            answering: backend.node(),
            controller: backend.controller(),
            raft: backend.raft(),
        }
    }
    /// Like [`Self::take`], without the findings and snapshots outside the caller's scope. The record stays whole.
    async fn take_for(backend: &dyn Backend, caller: &Caller) -> Self {
        let mut look = Self::take(backend).await;
        let Some(observed) = look.observed.as_mut().filter(|_| !caller.sees_all()) else { return look };
        // A finding about a node is left out too, because its text may name other clusters.
        observed.findings.retain(|Finding { cluster, member, .. }| match (cluster, member) {
            (Some(cluster), _) => caller.sees(*cluster),
            (None, Some(member)) => {
                look.record.cluster_of_member(*member).is_some_and(|cluster| caller.sees(cluster.id))
            }
            (None, None) => false,
        });
        for storage in observed.storage.values_mut() {
            storage.snapshots.retain(|snapshot| caller.sees(snapshot.cluster));
        }
        look
    }
    /// The error for a thing that only the nodes' reports list. Without the reports, its absence is not certain.
    fn not_reported(&self, what: &str, asked: &str) -> Problem {
        match self.observed {
            Some(_) => Problem::not_found(what, asked),
            None => Problem::no_controller("the controller is changing"),
        }
    }
    fn world(&self) -> World<'_> {
        World {
            record: &self.record,
            observed: self.observed.as_ref(),
            answering: self.answering,
            controller: self.controller,
            raft: &self.raft,
        }
    }
}

/// Answers 202 with the URL of the operation to wait for.
fn accepted(accepted: Accepted) -> Response {
    accepted_with(accepted, Vec::new())
}

fn accepted_with(accepted: Accepted, warnings: Vec<String>) -> Response {
    let body = AcceptedView { operation: accepted.operation, cluster: accepted.cluster, warnings };
    let location = format!("/v1/operations/{}", accepted.operation);
    (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(body)).into_response()
}

/// Refuses a stale revision early. The record checks it again when it applies the change.
pub(crate) fn at_revision(cluster: &ClusterRecord, revision: Option<u64>) -> Result<&ClusterRecord, Problem> {
    match revision {
        Some(expected) if expected != cluster.revision => {
            let refusal = Refusal::StaleRevision { expected, found: cluster.revision };
            Err(Rejected::from(refusal).into())
        }
        _ => Ok(cluster),
    }
}
