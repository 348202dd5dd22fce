//! The recorded state of a table recovery. A temporary copy is restored like a drill, and its node loads the tables into the cluster.

use crate::backups::{Moment, RecoveryReport, Wanted};
use crate::{ClusterId, OperationId};
use serde::{Deserialize, Serialize};

/// The purpose of a temporary copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recovers {
    pub operation: OperationId,
    /// The running cluster. After a major upgrade, it is not the cluster whose backup is restored.
    pub into: ClusterId,
    pub wanted: Wanted,
    /// The copy needs only the catalogs, and nothing is loaded.
    pub dry_run: bool,
}

/// A cluster's running or last table recovery.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableRecovery {
    pub asked: Recovers,
    pub copy: ClusterId,
    pub moment: Moment,
    pub stage: RecoveryStage,
    pub report: Option<RecoveryReport>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryStage {
    /// Nothing has been committed, and nothing will be without [`RecoveryStep::Commit`].
    Loading,
    /// The load may have been committed. With `proof`, any later leader can tell.
    Committing { proof: String },
    /// The operation has its result. The cluster may still have the login with which the objects were loaded.
    Ended,
    /// That login is gone.
    CleanedUp,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryStep {
    /// Allows the commit. From here on, the recovery cannot be cancelled.
    Commit {
        proof: String,
        report: RecoveryReport,
    },
    /// The load with this proof was not committed, and never will be.
    Repeat {
        proof: String,
    },
    /// Deletes the copy. Without a `report`, the recorded one stays.
    End {
        failure: Option<String>,
        report: Option<RecoveryReport>,
    },
    Cancel,
    CleanUp,
}
