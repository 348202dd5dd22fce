//! Reports a leader whose clients have used up all connection slots, except those that are reserved for pgstead and members.

use pgstead_replication::AnyInstance;
use pgstead_replication::instance::ClientConnections;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::MemberReport;
use pgstead_types::{Finding, FindingCode};

/// The leader's count of used and available client connections at the last check.
#[derive(Clone, Default)]
pub struct ConnectionSlotWatch {
    seen: Option<ClientConnections>,
}

impl ConnectionSlotWatch {
    /// On a primary, counts the client connections and maintains the roles that other members log in as.
    pub async fn look(&mut self, instance: &AnyInstance, cluster: &ClusterRecord, seen: &MemberReport) {
        self.seen = None;
        if seen.as_primary().is_none() {
            return;
        }
        if let Err(error) = instance.ensure_internal_roles().await {
            tracing::warn!(cluster = %cluster.spec.name, member = %seen.member, %error, "cannot maintain the roles that members log in as");
        }
        match instance.client_connections().await {
            Ok(connections) => self.seen = Some(connections),
            Err(error) => tracing::debug!(%error, member = %seen.member, "cannot count its clients now"),
        }
    }

    pub fn finding(&self, cluster: &str, member: &str) -> Option<Finding> {
        let ClientConnections { most, .. } = self.seen.filter(|connections| connections.taken >= connections.most)?;
        let text = format!(
            "all {most} connections that {member} allows for clients are in use, so new clients are refused (the \
             rest are reserved for pgstead and members). Close idle sessions, use a connection pool, or raise the \
             limit: pgstead cluster update {cluster} --set max_connections={} --restart now",
            most.saturating_mul(2)
        );
        Some(Finding::warning(FindingCode::ConnectionsFull, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_that_refuses_clients_is_reported() {
        let of =
            |taken| ConnectionSlotWatch { seen: Some(ClientConnections { taken, most: 93 }) }.finding("app", "app-1");
        assert_eq!(of(92), None);
        let said = of(93).unwrap();
        assert!(
            said.code == "connections_full" && said.message.contains("all 93 connections that app-1 allows"),
            "{said}"
        );
        assert_eq!(ConnectionSlotWatch::default().finding("app", "app-1"), None);
    }
}
