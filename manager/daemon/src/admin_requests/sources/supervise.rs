//! Keeps one task on the controller for each pending promotion and each former source. Without either, it sets no timer.

use crate::admin_requests::node_backend::NodeBackend;
use pgstead_types::ClusterId;
use pgstead_types::record::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How soon a node notices that it has become the controller.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Promotion,
    FormerSource,
}

fn jobs(record: &Record) -> BTreeSet<(ClusterId, Job)> {
    let former =
        record.imports.iter().filter(|(id, held)| !record.is_importing(held) && !record.promotions.contains_key(id));
    let former = former.map(|(id, _)| (*id, Job::FormerSource));
    former.chain(record.promotions.keys().map(|id| (*id, Job::Promotion))).collect()
}

impl NodeBackend {
    pub async fn run_sources(self, mut stop: watch::Receiver<bool>) {
        let mut changes = self.consensus.watch_record();
        // Dropping a set aborts its task.
        let mut running: BTreeMap<(ClusterId, Job), JoinSet<()>> = BTreeMap::new();
        loop {
            let (wanted, is_controller) = (jobs(&changes.get()), self.controller.view().is_some());
            running.retain(|key, task| is_controller && wanted.contains(key) && task.try_join_next().is_none());
            self.source_findings.retain(|id| running.keys().any(|(held, _)| *held == id));
            for &(id, job) in wanted.iter().filter(|_| is_controller) {
                running.entry((id, job)).or_insert_with(|| JoinSet::from_iter([self.clone().run_source_job(id, job)]));
            }
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = tokio::time::sleep(CHECK_INTERVAL), if !wanted.is_empty() => {}
                changed = changes.wait_until(|next| jobs(next) != wanted) => if changed.is_err() { return },
            }
        }
    }

    async fn run_source_job(self, id: ClusterId, job: Job) {
        match job {
            Job::Promotion => self.run_promotion(id).await,
            Job::FormerSource => self.watch_former_source(id).await,
        }
    }
}
