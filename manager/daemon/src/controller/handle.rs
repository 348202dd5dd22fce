//! How the rest of the node reaches the controller: it hands in reports, and reads the controller's view.

use pgstead_core::Observed;
use pgstead_types::lease::LeaseGrant;
use pgstead_types::report::NodeReport;
use pgstead_types::{ClusterId, Finding, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot};

/// A node's report, as it came in.
#[derive(Debug)]
pub struct Arrived {
    pub report: NodeReport,
    pub at: Tick,
    /// The connection that carried it; 0 for the controller's own node.
    pub connection: u64,
    /// Where the lease goes that the report asks for.
    pub grant: Option<oneshot::Sender<LeaseGrant>>,
}

/// For whoever hands reports to the controller.
#[derive(Clone)]
pub struct ControllerHandle {
    pub(super) reports: mpsc::Sender<Arrived>,
    pub(super) view: Arc<Mutex<Option<View>>>,
}

/// What the API shows of the controller's knowledge; there only while this node is the controller.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub observed: Observed,
    pub findings: BTreeMap<ClusterId, Vec<Finding>>,
}

impl ControllerHandle {
    pub fn arrived(&self, report: Arrived) {
        // A full queue means that the controller is behind; the next report says everything again.
        let _ = self.reports.try_send(report);
    }
    pub fn view(&self) -> Option<View> {
        self.view.lock().expect("nothing panics while it holds the view").clone()
    }
}
