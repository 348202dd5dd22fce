//! The autoscaler's memory, which its task shares with the API.

use pgstead_core::Autoscaler;
use pgstead_types::Finding;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

#[derive(Clone, Default)]
pub struct Autoscaling {
    autoscaler: Arc<Mutex<Autoscaler>>,
    /// The findings of the last round. Every round sends, so a subscriber can wait for the next one.
    pub findings: watch::Sender<Vec<Finding>>,
}

impl Autoscaling {
    pub fn autoscaler(&self) -> MutexGuard<'_, Autoscaler> {
        self.autoscaler.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
