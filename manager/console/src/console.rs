//! The state that all pages of one node share.

use crate::slow_reads::SlowReads;
use axum::Router;
use pgstead_api::Backend;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Console {
    /// The router of this node's API. Pages get all their data through it.
    pub api: Router,
    /// Only the frame and the login use it: for this node's name, the other nodes' addresses, and the key of the cookies.
    pub backend: Arc<dyn Backend>,
    pub slow_reads: Arc<SlowReads>,
    /// How long a page waits for one of its parts.
    pub patience: Duration,
}

impl Console {
    pub fn new(api: Router, backend: Arc<dyn Backend>, patience: Duration) -> Self {
        Self { api, backend, slow_reads: Arc::default(), patience }
    }
}
