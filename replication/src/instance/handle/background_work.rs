//! What an instance remembers of work that goes on between calls.

use crate::instance::InstanceError;
use pgstead_types::{OperationId, Tick};
use tokio::task::JoinHandle;

/// What they are for. Those for something else are not waited for any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// For the checkpointer to have read this generation of the configuration.
    Generation(u64),
    Switchover(OperationId),
    /// The first one of a timeline, after a promotion.
    Promotion,
    /// Whoever asks waits.
    Asked,
}

/// Under way, until somebody has heard how they ended. The task ends with the handle.
pub(crate) struct Checkpoints {
    pub(crate) purpose: Purpose,
    pub(crate) task: JoinHandle<Result<(), InstanceError>>,
}

impl Drop for Checkpoints {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// How often a slot is moved along.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub(crate) failures: u32,
    pub(crate) not_before: Tick,
}
