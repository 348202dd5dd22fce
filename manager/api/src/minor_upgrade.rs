//! The request for a minor upgrade of Postgres, and its result.

use crate::schema::ToSchema;
use pgstead_types::OperationId;
use pgstead_types::record::ClusterRecord;
use serde::{Deserialize, Serialize};

/// A change to the minor version of Postgres that the hosts have installed or that an image has, or back from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MinorUpgradeBody {
    /// Returns to the previous minor version, of which the hosts keep a copy.
    #[serde(default)]
    pub undo: bool,
    /// Only rehearses the change, and keeps the fork.
    #[serde(default)]
    pub rehearse: bool,
    /// The image with the new version. A cluster that runs from an image needs it, and has no `undo`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Accepts an image with another C library or ICU. Indexes on text must be rebuilt afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_collation_change: bool,
}

/// The minor version of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MinorVersionView {
    /// Members start from a kept copy of this version. Absent if they start the installed one.
    pub pinned: Option<String>,
    /// The running or last change of the version. Absent if the last request had no member to restart.
    pub upgrade: Option<MinorUpgradeView>,
}

/// A minor upgrade or its undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MinorUpgradeView {
    /// It says whether the upgrade has succeeded.
    #[schema(value_type = String, format = "uuid")]
    pub operation: OperationId,
    pub from_version: String,
    pub to_version: String,
    /// The name of the rehearsal's fork.
    pub fork: String,
    pub warnings: Vec<String>,
}

impl MinorVersionView {
    pub fn of(cluster: &ClusterRecord) -> Self {
        let upgrade = cluster.planned.minor.upgrade.clone().map(|upgrade| MinorUpgradeView {
            operation: upgrade.operation,
            from_version: upgrade.from,
            to_version: upgrade.to,
            fork: upgrade.fork_name,
            warnings: upgrade.warnings,
        });
        Self { pinned: cluster.pinned_version().map(str::to_string), upgrade }
    }
}
