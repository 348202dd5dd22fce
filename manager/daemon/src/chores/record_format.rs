//! Begins newer formats of the record, until it has this build's.

use super::runner::{Chore, InPause, Next, record_shows};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_core::{Observed, sessions_not_kept};
use pgstead_types::Finding;
use pgstead_types::record::{FORM, Record};
use std::time::Duration;
use uuid::Uuid;

const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct RecordFormat;

#[async_trait]
impl Chore for RecordFormat {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn has_work(record: &Record) -> bool {
        !record.has_format(FORM)
    }

    fn findings(node: &NodeBackend, record: &Record, observed: &Observed) -> Vec<Finding> {
        sessions_not_kept(record, observed, &node.policy)
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let form = node.consensus.record().form;
        node.try_begin_format().await;
        Some(Next::after(CHECK_EVERY).or_when(record_shows(node, move |next| next.form != form)))
    }
}
