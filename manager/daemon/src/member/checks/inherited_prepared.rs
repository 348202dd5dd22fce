//! Reports the prepared transactions that a fork or a restored cluster got with its data, until an operator has ended them.

use pgstead_replication::AnyInstance;
use pgstead_replication::instance::PreparedTransaction;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::MemberReport;
use pgstead_types::sessions::PREPARED_NAMED_MAX;
use pgstead_types::{Finding, FindingCode};

#[derive(Clone, Default)]
pub struct InheritedPrepared {
    /// The prepared transactions that a fork or a restored cluster inherited with its data. `None` until this member has been queried as
    /// the primary. None can be inherited later, so an empty list is final.
    found: Option<Vec<PreparedTransaction>>,
}

impl InheritedPrepared {
    pub async fn look(&mut self, instance: &AnyInstance, cluster: &ClusterRecord, seen: &MemberReport) {
        if !cluster.has_source() || seen.as_primary().is_none() {
            self.found = None;
        } else if self.found.as_ref().is_none_or(|found| !found.is_empty()) {
            match instance.prepared_before(cluster.created_at).await {
                Ok(found) => self.found = Some(found),
                Err(error) => {
                    tracing::debug!(%error, member = %seen.member, "cannot list the prepared transactions now")
                }
            }
        }
    }

    pub fn finding(&self) -> Option<Finding> {
        let found = self.found.as_ref().filter(|found| !found.is_empty())?;
        let names: Vec<String> = found.iter().take(PREPARED_NAMED_MAX).map(ToString::to_string).collect();
        let text = format!(
            "prepared transactions came with the source's data ({}: {}). They hold locks and hold back vacuum. End \
             each with COMMIT PREPARED or ROLLBACK PREPARED",
            found.len(),
            names.join(", ")
        );
        Some(Finding::warning(FindingCode::InheritedPreparedTransactions, text))
    }
}
