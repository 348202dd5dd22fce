//! The data behind a registry, which the sessions' entries share with it.

use super::alarms::Alarms;
use super::roster::Roster;
use pgstead_types::ClusterId;
use pgstead_types::routes::sessions::ParkReport;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

#[derive(Default)]
pub struct Rosters {
    clusters: Mutex<BTreeMap<ClusterId, Roster>>,
    pub next_serial: AtomicU64,
    pub alarms: Alarms,
    pub reports: watch::Sender<BTreeMap<ClusterId, ParkReport>>,
}

impl Rosters {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<ClusterId, Roster>> {
        self.clusters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the roster's report, but wakes its readers only if the controller would decide differently now.
    pub fn publish(&self, cluster: ClusterId, roster: &Roster) {
        let gist = |report: ParkReport| {
            let ParkReport { step, long_transactions, unparked, listeners, on_leaving } = report;
            (step, [long_transactions, unparked, listeners, on_leaving].map(|count| count > 0))
        };
        let report = roster.report();
        self.reports.send_if_modified(|reports| {
            let before = match report {
                Some(report) => reports.insert(cluster, report),
                None => reports.remove(&cluster),
            };
            before.map(gist) != report.map(gist)
        });
    }
}
