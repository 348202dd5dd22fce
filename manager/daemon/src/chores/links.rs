//! Drives one link. Each step decides, runs one job, and records the result.

use super::runner::{Chore, Next, record_shows};
use crate::admin_requests::links::sides::{Route, Worker};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_core::{LinkOrder, Observed, decide_link, on_job_ended};
use pgstead_types::links::{Link, LinkChange};
use pgstead_types::record::{Command, Record};
use pgstead_types::{Finding, LinkId, Tick, WallTime};
use std::time::Duration;
use uuid::Uuid;

/// The interval between two looks at a link, and between two tries of a failed job.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A failed setup can include a dump of the schema, which the source must not serve every second.
const SETUP_AGAIN: Duration = Duration::from_secs(10);

/// Keeps the worker of the last job, if that has succeeded.
#[derive(Default)]
pub struct LinkDriver(Option<Worker>);

pub fn findings(node: &NodeBackend, record: &Record, observed: &Observed) -> Vec<Finding> {
    record.links.values().flat_map(|link| node.links.status_of(link.id).findings(record, link, observed.now)).collect()
}

#[async_trait]
impl Chore for LinkDriver {
    async fn step(&mut self, node: &NodeBackend, id: Uuid) -> Option<Next> {
        let (record, id) = (node.consensus.record(), LinkId::from_uuid(id));
        let link = record.links.get(&id)?;
        let route = Route::of(&record, link);
        let outdated = || {
            let (revision, route) = (link.revision, route.clone());
            record_shows(node, move |now| {
                now.links.get(&id).is_none_or(|held| held.revision != revision || Route::of(now, held) != route)
            })
        };
        let worker = self.0.take().filter(|worker| worker.route == route);
        let mut worker = worker.unwrap_or_else(|| Worker::new(node, link, route.clone()));
        let change = match decide_link(&record, link, worker.prepared) {
            LinkOrder::Wait => None,
            LinkOrder::Record(change) => Some(change),
            LinkOrder::Run(job) => {
                let begun = Tick::now();
                let result = tokio::select! {
                    result = Box::pin(worker.run(link, job)) => result,
                    () = outdated() => return Some(Next::after(Duration::ZERO)),
                };
                crate::member::pass_link_state(link.state.as_str());
                let status = &node.links.status;
                status.send_modify(|all| all.entry(id).or_default().on_job_ended(job, &result, begun, Tick::now()));
                self.0 = result.is_ok().then_some(worker);
                on_job_ended(link, &result)
            }
        };
        let has_failed = link.failure.is_some() || matches!(change, Some(LinkChange::Fail { .. }));
        match change {
            Some(change) => record_link_change(node, link, change).await,
            None => node.verify_when_due(link),
        }
        let wait = if has_failed && link.state.is_setup() { SETUP_AGAIN } else { LOOK_EVERY };
        Some(Next::after(wait).or_when(outdated()))
    }

    fn forget(&self, node: &NodeBackend, id: Uuid) {
        node.links.status.send_modify(|all| drop(all.remove(&LinkId::from_uuid(id))));
    }
}

/// After a failed proposal, the next decision sees whether the entry took effect.
async fn record_link_change(node: &NodeBackend, link: &Link, change: LinkChange) {
    if let LinkChange::Fail { why, .. } = &change {
        tracing::warn!(link = %link.name, state = link.state.as_str(), ?why, "a job of a link has failed");
    }
    if let Err(error) = node.propose(Command::Link { at: WallTime::now(), change }).await {
        tracing::warn!(link = %link.name, %error, "cannot record a change of a link");
    }
}
