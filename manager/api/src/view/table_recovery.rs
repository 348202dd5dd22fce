//! A cluster's running or last table recovery.

use super::log::OperationView;
use crate::schema::ToSchema;
use pgstead_types::ClusterId;
use pgstead_types::backups::{LeftOut, Returned};
use pgstead_types::record::{Record, TableRecovery};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableRecoveryView {
    /// `null` once the record has forgotten the operation.
    pub operation: Option<OperationView>,
    /// The temporary cluster. It is deleted when the recovery ends.
    #[schema(value_type = String, format = "uuid")]
    pub copy: ClusterId,
    /// The request in words, such as `table public.orders of database app`.
    pub wanted: String,
    /// The point in time that the data reflects.
    pub moment: String,
    pub dry_run: bool,
    /// The objects that come back. This list and the next ones are empty until the load is complete or has failed.
    pub returns: Vec<RecoveredObjectView>,
    /// The objects that depend on them, and do not come back.
    pub left_out: Vec<RecoveredObjectView>,
    /// The reasons why nothing comes back.
    pub obstacles: Vec<String>,
    /// The number of entries for which the lists had no room.
    pub unlisted: u64,
    /// The space that the objects need on each member.
    pub size_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveredObjectView {
    /// Such as `table`, `index` or `view`.
    pub kind: String,
    pub name: String,
    /// The statement that creates an object that is left out.
    pub sql: Option<String>,
}

impl TableRecoveryView {
    pub fn new(record: &Record, recovery: &TableRecovery) -> Self {
        let report = recovery.report.clone().unwrap_or_default();
        let returned = |Returned { kind, name }: Returned| RecoveredObjectView { kind, name, sql: None };
        let left_out = |LeftOut { kind, name, sql }: LeftOut| RecoveredObjectView {
            kind,
            name,
            sql: Some(sql).filter(|sql| !sql.is_empty()),
        };
        Self {
            operation: record.operations.get(&recovery.asked.operation).map(|held| OperationView::new(record, held)),
            copy: recovery.copy,
            wanted: recovery.asked.wanted.to_string(),
            moment: recovery.moment.to_string(),
            dry_run: recovery.asked.dry_run,
            returns: report.returns.into_iter().map(returned).collect(),
            left_out: report.left_out.into_iter().map(left_out).collect(),
            obstacles: report.obstacles,
            unlisted: report.unlisted as u64,
            size_bytes: report.size.0,
        }
    }
}
