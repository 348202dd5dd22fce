//! Ends the pauses whose time is over.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_types::Tick;
use pgstead_types::record::{self, Record};
use std::time::Duration;
use uuid::Uuid;

/// The system clock may be adjusted, so the chore does not sleep until a pause's end.
const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Pauses {
    /// When this controller last had no quorum. It can keep its term through a break of all lines, and then waits like a new one.
    cut_off_at: Option<Tick>,
}

#[async_trait]
impl Chore for Pauses {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn has_work(record: &Record) -> bool {
        record.pause.is_some() || record.has_chore(record::Chore::Pause)
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let mut observed = node.observed_now().ok()?;
        if node.reachability.no_quorum().is_some() {
            self.cut_off_at = Some(observed.now);
        }
        observed.elected = self.cut_off_at.unwrap_or(observed.elected);
        let ends = pgstead_core::expired_pauses(&node.consensus.record(), &observed, &node.policy);
        for end in ends {
            if let Err(why) = node.propose(end).await {
                tracing::debug!(%why, "the end of a pause is not recorded yet");
            }
        }
        Some(Next::after(CHECK_EVERY))
    }
}
