//! The handle through which the rest of the daemon passes reports to the controller and reads the controller's view.

use super::state::State;
use pgstead_core::{Observed, Silence};
use pgstead_types::lease::LeaseGrant;
use pgstead_types::report::update::{NeedsWholeReport, ReportUpdate};
use pgstead_types::{ClusterId, Finding, NodeId, SharedMap, WallTime};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a request for a lease waits for its grant.
pub const GRANT_TIME_MAX: Duration = Duration::from_millis(2500);
/// The limit of queued lease requests. It exceeds the size of any deployment, and a node whose request is dropped asks again.
const LEASE_REQUESTS_MAX: usize = 8192;

#[derive(Clone)]
pub struct ControllerHandle(pub(super) Arc<State>);

/// The controller's observations and findings at one moment. A view exists only while this node is the controller.
///
/// Taking a view copies no report. While a view is held, the controller copies each node's report once before it changes it.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub observed: Observed,
    /// A cluster without findings has no entry.
    pub findings: SharedMap<ClusterId, Vec<Finding>>,
}

#[derive(Debug, thiserror::Error)]
pub enum ReportRefused {
    #[error("this node is not the controller")]
    NotController,
    #[error(transparent)]
    NeedsWhole(#[from] NeedsWholeReport),
}

impl ControllerHandle {
    /// Takes a node's report. `connection` is the id of the connection that carried it, or 0 for the controller's own node.
    pub fn receive(&self, node: NodeId, update: ReportUpdate, connection: u64) -> Result<(), ReportRefused> {
        let received = self.0.with_term(|term, now| -> Result<(), ReportRefused> {
            if term.agenda.on_update(node, update, now)? {
                term.connections.insert(node, connection);
                // The notice of a closed connection may overtake the last report on it.
                if term.closed.get(&node) == Some(&connection) {
                    term.agenda.on_closed(node, now);
                }
            }
            Ok(())
        });
        received.ok_or(ReportRefused::NotController)?
    }

    /// Passes the result of an inquiry to the controller on this node, or keeps it for the start of one.
    pub(super) fn note_silence(&self, silence: Silence) {
        *self.0.silence.lock().expect("nothing panics while it holds the silence") = Some(silence.clone());
        self.0.with_term(|term, now| {
            // After a stall the silence proves nothing. The start of a term is no stall.
            let (since, elected) = (term.agenda.observed().since, term.agenda.observed().elected);
            if since == elected || since < silence.since {
                term.agenda.on_silence(silence, now);
            }
        });
    }

    /// Asks for a lease for a node. It needs no report of that node. `None` if no Raft quorum confirms this controller in time.
    pub async fn lease(&self, node: NodeId) -> Option<LeaseGrant> {
        let (answer, granted) = oneshot::channel();
        self.0.with_term(move |term, _| {
            if term.lease_requests.len() < LEASE_REQUESTS_MAX {
                term.lease_requests.push((node, answer));
            }
        })?;
        self.0.lease_wanted.notify_one();
        tokio::time::timeout(GRANT_TIME_MAX, granted).await.ok()?.ok()
    }

    pub fn view(&self) -> Option<Arc<View>> {
        self.0.with_term(|term, now| {
            // Decide first, so that the findings agree with the reports and the record that the caller sees.
            let is_behind = term.agenda.observed().revision < self.0.consensus.record().revision;
            if is_behind || term.agenda.next_turn().is_some_and(|at| at <= now) {
                self.0.take_turn(term, now);
            }
            let observed = Observed { now, wall: WallTime::now(), ..term.agenda.observed().clone() };
            Arc::new(View { observed, findings: term.agenda.findings().clone() })
        })
    }
}
