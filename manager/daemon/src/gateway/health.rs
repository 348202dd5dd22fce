//! Shares the state of this node's gateway processes with the rest of the daemon.

use super::table::ProcessTable;
use super::{addresses, findings};
use crate::network::lines::LineWatch;
use pgstead_replication::proc::ProcessId;
use pgstead_types::network::addresses::AddressesSeen;
use pgstead_types::network::dns::DnsSeen;
use pgstead_types::network::settings::NetworkSettings;
use pgstead_types::routes::sessions::ParkReport;
use pgstead_types::trust::seen::TrustSeen;
use pgstead_types::{ClusterId, Finding, NodeId};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

/// A newly started gateway must connect to the daemon within this time. Otherwise the daemon starts another.
pub(super) const CONNECT_TIME: Duration = Duration::from_secs(3);

/// The peers hear that the gateway does not serve only after this long. A handover to a new process is quicker.
const GAP_MAX: Duration = Duration::from_secs(1);

/// Clones share the state.
#[derive(Clone)]
pub struct GatewayHealth {
    pub(super) node: NodeId,
    pub(super) state_dir: PathBuf,
    pub(super) table: watch::Sender<ProcessTable>,
    /// Why no gateway can be started, or why the running one is not replaced.
    pub(super) start_finding: watch::Sender<Option<Finding>>,
    parking: watch::Sender<BTreeMap<ClusterId, ParkReport>>,
    wakes: watch::Sender<BTreeSet<ClusterId>>,
}

impl GatewayHealth {
    pub fn new(node: NodeId, state_dir: PathBuf) -> Self {
        let (table, start_finding, parking) = Default::default();
        Self { node, state_dir, table, start_finding, parking, wakes: Default::default() }
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut ProcessTable)) {
        self.table.send_modify(|table| {
            change(table);
            // The table's lock keeps the sums in order.
            let sums = table.calc_parking();
            self.parking.send_if_modified(|held| std::mem::replace(held, sums) != *held);
            let connected =
                table.0.values().filter(|known| known.connection.is_some()).filter_map(|known| known.status.as_ref());
            let wakes = connected.flat_map(|status| &status.report.wakes).copied().collect();
            self.wakes.send_if_modified(|held| std::mem::replace(held, wakes) != *held);
        });
    }

    pub fn findings(&self) -> Vec<Finding> {
        let mut all = findings::of_processes(&self.table.borrow(), self.node);
        all.extend(self.start_finding.borrow().clone().map(|finding| finding.on_node(self.node)));
        all
    }

    /// Adds the state of the running gateway processes to a node's report.
    pub fn add_to(&self, seen: &mut TrustSeen) {
        if let Some(report) = self.table.borrow().calc_report() {
            seen.gateway_form = Some(report.form);
            seen.gateway_serial = report.trust_serial;
            seen.gateway_distrusting = report.distrusting;
        }
    }

    /// The sessions of each cluster with a planned change, summed over the processes. It changes only when a sum does.
    pub fn parking(&self) -> watch::Receiver<BTreeMap<ClusterId, ParkReport>> {
        self.parking.subscribe()
    }

    /// The sleeping clusters for which a client waits in any of the processes.
    pub fn wakes(&self) -> watch::Receiver<BTreeSet<ClusterId>> {
        self.wakes.subscribe()
    }

    pub fn dns(&self) -> Option<DnsSeen> {
        self.table.borrow().dns().cloned()
    }

    /// The shared addresses, as the process that accepts connections has reported them.
    pub fn addresses(&self, settings: &NetworkSettings) -> AddressesSeen {
        let table = self.table.borrow();
        let status = table.serving().and_then(|(_, known)| known.status.as_ref());
        addresses::confirm(status.map(|status| status.report.addresses.clone()).unwrap_or_default(), settings)
    }

    /// Keeps the other hosts informed of whether a gateway process serves. Never returns.
    pub(super) async fn tell_lines(&self, lines: &LineWatch) {
        let serves = |table: &ProcessTable| table.serving().is_some_and(|(_, known)| known.status.is_some());
        let (mut table, mut patience) = (self.table.subscribe(), CONNECT_TIME);
        // The waits cannot fail, because `self` holds the sender.
        loop {
            if tokio::time::timeout(patience, table.wait_for(serves)).await.is_err() {
                lines.set_gateway_serves(false);
                let _ = table.wait_for(serves).await.is_ok();
            }
            lines.set_gateway_serves(true);
            let _ = table.wait_for(|table| !serves(table)).await.is_ok();
            patience = GAP_MAX;
        }
    }

    /// The gateway process that accepts connections.
    pub fn process(&self) -> Option<ProcessId> {
        self.table.borrow().serving().map(|(process, _)| process)
    }

    /// Stops all gateway processes of a removed node, because they would get no more route changes. Waits for a gateway that is just
    /// starting.
    pub async fn end(&self) {
        let mut table = self.table.subscribe();
        let _ = tokio::time::timeout(CONNECT_TIME, table.wait_for(|table| table.serving().is_some())).await.is_ok();
        let running = pgstead_gateway::processes::running_pids(&self.state_dir).await;
        let mut processes: BTreeSet<ProcessId> = running.into_iter().filter_map(ProcessId::of).collect();
        processes.extend(table.borrow().0.keys());
        for error in processes.into_iter().filter_map(|process| process.signal(Signal::TERM).err()) {
            tracing::warn!(%error, "cannot stop this node's gateway");
        }
    }
}
