//! The snapshot that answers are built from, and the answers that several resources share.

use crate::backend::{Accepted, Backend, Observations, RaftSeen, Rejected};
use crate::caller::Caller;
use crate::problem::Problem;
use crate::view::{AcceptedView, World};
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use pgstead_types::record::{Cancellable, ClusterRecord, Record, Refusal};
use pgstead_types::{Finding, NodeId};
use std::sync::Arc;

/// One snapshot of the record and the observations, from which a request's answer is built.
pub(super) struct Look {
    pub record: Arc<Record>,
    pub observed: Option<Observations>,
    pub answering: NodeId,
    pub controller: Option<NodeId>,
    pub raft: RaftSeen,
}

impl Look {
    pub async fn take(backend: &dyn Backend) -> Self {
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
    pub async fn take_for(backend: &dyn Backend, caller: &Caller) -> Self {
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
    pub fn not_reported(&self, what: &str, asked: &str) -> Problem {
        match self.observed {
            Some(_) => Problem::not_found(what, asked),
            None => Problem::no_controller("the controller is changing"),
        }
    }
    pub fn world(&self) -> World<'_> {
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
pub(super) fn accepted(accepted: Accepted) -> Response {
    accepted_with(accepted, Vec::new())
}

pub(super) fn accepted_with(accepted: Accepted, warnings: Vec<String>) -> Response {
    let body = AcceptedView { operation: accepted.operation, cluster: accepted.cluster, warnings };
    let location = format!("/v1/operations/{}", accepted.operation);
    (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(body)).into_response()
}

/// Refuses a stale revision early. The record checks it again when it applies the change.
pub(super) fn at_revision(cluster: &ClusterRecord, revision: Option<u64>) -> Result<&ClusterRecord, Problem> {
    match revision {
        Some(expected) if expected != cluster.revision => {
            let refusal = Refusal::StaleRevision { expected, found: cluster.revision };
            Err(Rejected::from(refusal).into())
        }
        _ => Ok(cluster),
    }
}

/// Cancels an operation at the revision that allows it. Without the caller's `revision`, it looks again if the cluster has changed.
pub(super) async fn cancelled(
    backend: &dyn Backend,
    asked: &str,
    what: Cancellable,
    revision: Option<u64>,
) -> Result<Response, Problem> {
    let mut tries = 0;
    loop {
        let record = backend.record();
        let cluster = at_revision(crate::extract::find_cluster(&record, asked)?, revision)?;
        let (operation, change) = record.cancellation(cluster, what).map_err(Rejected::from)?;
        crate::audit::context::will_accept(operation, cluster.id);
        match backend.change_cluster(cluster.id, Some(cluster.revision), Box::new(move |_| change)).await {
            Err(Rejected::Refused(Refusal::StaleRevision { .. })) if tries < 10 => tries += 1,
            Err(rejected) => return Err(rejected.into()),
            Ok(_) => return Ok(accepted(Accepted { operation, cluster: cluster.id })),
        }
    }
}
