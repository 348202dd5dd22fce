//! The handle through which the rest of the daemon passes reports to the controller and reads the controller's view.

use pgstead_core::Observed;
use pgstead_types::lease::LeaseGrant;
use pgstead_types::report::NodeReport;
use pgstead_types::{ClusterId, Finding, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot};

/// A node's report, with the time and the connection of its arrival.
#[derive(Debug)]
pub struct Arrived {
    pub report: NodeReport,
    pub at: Tick,
    /// The id of the connection that carried the report; 0 for the controller's own node.
    pub connection: u64,
    /// The channel for the lease grant, if the report asks for a lease.
    pub grant: Option<oneshot::Sender<LeaseGrant>>,
}

#[derive(Clone)]
pub struct ControllerHandle {
    pub(super) reports: mpsc::Sender<Arrived>,
    pub(super) view: Arc<Mutex<Option<Arc<View>>>>,
}

/// The controller's observations and findings, for the API. A view exists only while this node is the controller.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub observed: Observed,
    pub findings: BTreeMap<ClusterId, Vec<Finding>>,
}

impl ControllerHandle {
    pub fn arrived(&self, report: Arrived) {
        // A full queue means that the controller is behind. Dropping the report is safe, because the node's next report repeats it.
        let _ = self.reports.try_send(report);
    }
    pub fn view(&self) -> Option<Arc<View>> {
        self.view.lock().expect("nothing panics while it holds the view").clone()
    }
}
