//! Decides whether a write with an unknown outcome may be sent again. Older builds ignore `Idempotency-Key`, and would do the work twice.

use crate::retry_headers::HONOURED;
use http::HeaderMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use uuid::Uuid;

/// How long a write is repeated after its outcome was first unknown. A new controller is elected within a few seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(15);

/// Whether the deployment honours keys, according to its answers so far.
#[derive(Default)]
pub(super) struct KeySupport {
    has_answered: AtomicBool,
    honours: AtomicBool,
}

impl KeySupport {
    pub(super) fn learn(&self, headers: &HeaderMap) {
        self.honours.fetch_or(headers.contains_key(HONOURED), Ordering::SeqCst);
        self.has_answered.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_known(&self) -> bool {
        self.has_answered.load(Ordering::SeqCst)
    }
}

/// The key of one write and its repetitions.
pub(super) struct Retry {
    key: String,
    /// Whether the deployment honoured keys before the write was first sent.
    is_honoured: OnceLock<bool>,
}

impl Retry {
    pub(super) fn new() -> Self {
        Self { key: Uuid::now_v7().to_string(), is_honoured: OnceLock::new() }
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    pub(super) fn note_sending(&self, support: &KeySupport) {
        self.is_honoured.get_or_init(|| support.honours.load(Ordering::SeqCst));
    }

    pub(super) fn is_safe(&self) -> bool {
        self.is_honoured.get() == Some(&true)
    }
}
