//! Drops the login of each table recovery that has ended, together with any half-loaded database.

use super::runner::{Chore, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_types::ClusterId;
use std::time::Duration;
use uuid::Uuid;

/// The first attempt may reach the leader's node before the end of the recovery does.
const AGAIN_FIRST: Duration = Duration::from_millis(100);
const AGAIN_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct TableRecoveries {
    wait: Duration,
}

#[async_trait]
impl Chore for TableRecoveries {
    async fn step(&mut self, node: &NodeBackend, subject: Uuid) -> Option<Next> {
        if let Err(why) = node.drop_recovery_login(ClusterId::from_uuid(subject)).await {
            tracing::info!(cluster = %subject, %why, "the login of a table recovery is not dropped yet");
        }
        self.wait = (2 * self.wait).clamp(AGAIN_FIRST, AGAIN_MAX);
        Some(Next::after(self.wait))
    }
}
