//! Reports the rules for clients that a member's Postgres cannot use.

use pgstead_replication::AnyInstance;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{Finding, FindingCode, MemberId};

pub async fn finding(instance: &AnyInstance, cluster: &ClusterRecord, member: MemberId) -> Option<Finding> {
    let error = instance.client_rule_errors().await.pop_first()?;
    let text = format!(
        "Postgres cannot use a part of [clients], and rejects the clients of that part: {error}. Change the rules, or install a \
         Postgres that supports them and restart the member"
    );
    Some(Finding::error(FindingCode::ClientRuleRefused, text).on_cluster(cluster.id).on_member(member))
}
