//! Runs one task for each link while this node is the controller. The task decides, runs one job, records the result, and looks again.

use super::sides::{Route, Worker};
use crate::admin_requests::node_backend::NodeBackend;
use pgstead_core::{LinkOrder, decide_link, on_job_ended};
use pgstead_types::links::{Link, LinkChange};
use pgstead_types::record::{Command, Record};
use pgstead_types::{LinkId, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

/// The interval between two looks at a link, and between two tries of a failed job.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A failed setup can include a dump of the schema, which the source must not serve every second.
const SETUP_AGAIN: Duration = Duration::from_secs(10);

impl NodeBackend {
    pub async fn run_links(self, mut stop: watch::Receiver<bool>) {
        let (mut records, mut leadership) = (self.consensus.watch_record(), self.consensus.watch_leadership());
        let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<LinkId, AbortHandle>::new());
        loop {
            let ids: Vec<LinkId> = self.consensus.record().links.keys().copied().collect();
            let leads = self.consensus.leadership().leader == Some(self.consensus.node());
            let wanted = if leads { &ids[..] } else { &[] };
            running.iter().filter(|(id, _)| !wanted.contains(id)).for_each(|(_, task)| task.abort());
            running.retain(|id, task| wanted.contains(id) && !task.is_finished());
            self.links.status.send_modify(|all| all.retain(|id, _| wanted.contains(id)));
            for id in wanted {
                running.entry(*id).or_insert_with(|| tasks.spawn(self.clone().drive_link(*id)));
            }
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = records.wait_until(|record| record.links.keys().ne(&ids)) => if changed.is_err() { return },
                changed = leadership.changed(), if !ids.is_empty() => if changed.is_err() { return },
                Some(_) = tasks.join_next() => {}
            }
        }
    }

    async fn drive_link(self, id: LinkId) {
        let (mut records, mut kept) = (self.consensus.watch_record(), None::<Worker>);
        loop {
            let record = self.consensus.record();
            let Some(link) = record.links.get(&id) else { return };
            let route = Route::of(&record, link);
            let is_outdated = |now: &Record| {
                now.links.get(&id).is_none_or(|held| held.revision != link.revision || Route::of(now, held) != route)
            };
            let worker = kept.take().filter(|worker| worker.route == route);
            let mut worker = worker.unwrap_or_else(|| Worker::new(&self, link, route.clone()));
            let change = match decide_link(&record, link, worker.prepared) {
                LinkOrder::Wait => None,
                LinkOrder::Record(change) => Some(change),
                LinkOrder::Run(job) => {
                    let begun = Tick::now();
                    let result = tokio::select! {
                        result = Box::pin(worker.run(link, job)) => result,
                        changed = records.wait_until(|now| is_outdated(now)) => if changed.is_ok() { continue } else { return },
                    };
                    crate::member::pass_link_state(link.state.as_str());
                    self.links
                        .status
                        .send_modify(|all| all.entry(id).or_default().on_job_ended(job, &result, begun, Tick::now()));
                    kept = result.is_ok().then_some(worker);
                    on_job_ended(link, &result)
                }
            };
            let has_failed = link.failure.is_some() || matches!(change, Some(LinkChange::Fail { .. }));
            match change {
                Some(change) => self.record_link_change(link, change).await,
                None => self.verify_when_due(link),
            }
            let wait = if has_failed && link.state.is_setup() { SETUP_AGAIN } else { LOOK_EVERY };
            let _ = tokio::time::timeout(wait, records.wait_until(|now| is_outdated(now))).await;
        }
    }

    /// After a failed proposal, the next decision sees whether the entry took effect.
    async fn record_link_change(&self, link: &Link, change: LinkChange) {
        if let LinkChange::Fail { why, .. } = &change {
            tracing::warn!(link = %link.name, state = link.state.as_str(), ?why, "a job of a link has failed");
        }
        if let Err(error) = self.propose(Command::Link { at: WallTime::now(), change }).await {
            tracing::warn!(link = %link.name, %error, "cannot record a change of a link");
        }
    }
}
