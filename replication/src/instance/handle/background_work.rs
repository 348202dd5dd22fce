//! The state of work that continues between calls on an instance: running checkpoints, and the pauses between advances of a slot.

use crate::instance::InstanceError;
use pgstead_types::{OperationId, Tick};
use tokio::task::JoinHandle;

/// The reason for running checkpoints in the background. A request with another reason abandons the wait for those already running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// The background checkpoints make sure that Postgres' checkpointer has loaded the configuration files with this generation number.
    Generation(u64),
    Switchover(OperationId),
    /// The first checkpoint on the new timeline after a promotion.
    Promotion,
    /// The checkpoint was requested through `Instance::checkpoint`, whose caller waits until it has finished.
    Asked,
}

/// A background task that runs checkpoints. It is kept until a caller collects its result, and aborted when dropped.
pub(crate) struct Checkpoints {
    pub(crate) purpose: Purpose,
    pub(crate) task: JoinHandle<Result<(), InstanceError>>,
}

impl Drop for Checkpoints {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Limits how often one copied logical slot is advanced.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub(crate) failures: u32,
    pub(crate) not_before: Tick,
}
