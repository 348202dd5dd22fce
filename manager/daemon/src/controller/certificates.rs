//! The names in the shared certificate that clusters of older builds still have, and the note that a new deployment needs none.

use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterRecord, Command, Record};
use pgstead_types::trust::change::TrustChange;
use std::collections::BTreeSet;
use std::time::Duration;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Records that a new deployment has no older gateway, so that its first cluster does not depend on the gateway's first reply.
/// If this fails, the controller records the same after that reply.
pub async fn note_founded(consensus: &Consensus<TokioRuntime>) {
    let command = Command::Trust { at: WallTime::now(), change: TrustChange::NoteGatewaysRebind };
    if let Err(error) = consensus.propose(command, PROPOSE_TIMEOUT).await {
        tracing::warn!(%error, "cannot record yet that the deployment has no older gateway");
    }
}

/// The names that the cluster's shared certificate lacks. A removed host stays in the certificate: the extra name is harmless, whereas a
/// renewal of the certificate is not.
pub fn missing(record: &Record, cluster: &ClusterRecord) -> BTreeSet<String> {
    // The gateways' wildcard also covers the members' names under the domain.
    let wanted = server_hosts(record).into_iter().chain(record.directory_of(&[cluster]).gateway_names(cluster.id));
    wanted.filter(|name| !cluster.secrets.server_hosts.contains(name)).collect()
}

/// Every node has a gateway, so the certificate names every node.
pub fn server_hosts(record: &Record) -> BTreeSet<String> {
    record.nodes.values().map(|node| node.host.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::fake::{APP, record};
    use pgstead_types::network::settings::NetworkChange;
    use pgstead_types::record::ClusterChange;

    #[test]
    fn a_shared_certificate_gets_the_names_under_the_domain_and_its_renewal_raises_the_serial() {
        let (mut record, at) = (record(), WallTime(0));
        assert!(missing(&record, &record.clusters[&APP]).is_empty());
        let change = NetworkChange::SetDomain { domain: Some("pg.internal".into()) };
        record.apply(&Command::Network { at, change }).unwrap();
        let (cluster, serial) = (record.clusters[&APP].clone(), record.trust.serial);
        let names = missing(&record, &cluster);
        assert_eq!(Vec::from_iter(&names), ["*.app.pg.internal", "*.ro.app.pg.internal", "app.pg.internal"]);

        let mut secrets = cluster.secrets;
        secrets.server_hosts.extend(names);
        let change = ClusterChange::ReplaceSecrets { secrets };
        record.apply(&Command::ChangeCluster { at, cluster: APP, revision: cluster.revision, change }).unwrap();
        assert!(missing(&record, &record.clusters[&APP]).is_empty());
        assert_eq!(record.trust.serial, serial + 1);
    }
}
