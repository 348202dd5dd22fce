//! Takes the steps of the rotations of CAs that are due without a request.

use super::runner::{Chore, Next};
use crate::admin_requests::certificates::{own, schedule};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::certificates::CertificateService;
use pgstead_types::Finding;
use pgstead_types::record::Record;
use std::time::Duration;
use uuid::Uuid;

/// The deadlines of a CA are days apart.
const CHECK_EVERY: Duration = Duration::from_secs(600);
const CHECK_EVERY_IN_TESTS: Duration = Duration::from_secs(1);
/// A new controller first learns which hosts are off, and whether its own clock is wrong.
const CHECK_FIRST: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct CaSchedule {
    has_waited: bool,
}

pub fn findings(node: &NodeBackend, record: &Record) -> Vec<Finding> {
    let now = node.peers.clock().now();
    [schedule::findings(record, &node.ca_dates, node.consensus.node(), now), own::findings(record, now)].concat()
}

#[async_trait]
impl Chore for CaSchedule {
    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let every = if node.peers.clock().is_moved_by_test() { CHECK_EVERY_IN_TESTS } else { CHECK_EVERY };
        if !std::mem::replace(&mut self.has_waited, true) {
            return Some(Next::after(every.min(CHECK_FIRST)));
        }
        let record = node.consensus.record();
        for (cluster, step) in schedule::decide_due_steps(&record, &node.ca_dates, node.peers.clock().now()) {
            let ca = record.describe_ca(cluster);
            // An expiring CA must not wait for a host that is off.
            match node.take_ca_step(cluster, step, node.nodes_off(&record)).await {
                Ok(()) => tracing::info!(?step, "the rotation of {ca} took a step without a request"),
                Err(why) => tracing::warn!(?step, %why, "the rotation of {ca} cannot take its next step yet"),
            }
        }
        Some(Next::after(every))
    }
}
