//! The controller's task for clusters that still have a shared certificate. It raises their stages until each host signs its own. Until
//! then it renews the shared certificate when clients can dial a new host or name, because that certificate must have them all.

use super::handle::ControllerHandle;
use crate::pki;
use crate::pki::Pair;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_core::{decide_stages, has_stages_left};
use pgstead_types::WallTime;
use pgstead_types::record::{Chore, ClusterChange, ClusterRecord, ClusterSecrets, Command, Record};
use pgstead_types::trust::change::TrustChange;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The shorter interval while stages are left. Each stage waits for reports, which cause no change of the record.
const STAGES_EVERY: Duration = Duration::from_secs(1);

pub async fn run(consensus: Consensus<TokioRuntime>, controller: ControllerHandle, mut stop: watch::Receiver<bool>) {
    let mut changes = consensus.watch_record();
    loop {
        let record = changes.get();
        if consensus.leadership().am_leader {
            for cluster in record
                .clusters_with_chore(Chore::TrustStage)
                .filter(|cluster| !cluster.secrets.trust.stage.has_own_leaves())
            {
                renew(&consensus, &record, cluster).await;
            }
            raise_stages(&consensus, &controller).await;
        }
        let wait = if has_stages_left(&record) { STAGES_EVERY } else { CHECK_EVERY };
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            // Renew at once when a node's address changes: other members cannot connect to it until the certificate has the new name.
            changed = changes.wait_until(|next| has_other_names(next, &record)) => if changed.is_err() { return },
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Records that a new deployment has no older gateway, so that its first cluster does not depend on the gateway's first reply.
/// If this fails, [`run`] records the same after that reply.
pub async fn note_founded(consensus: &Consensus<TokioRuntime>) {
    let command = Command::Trust { at: WallTime::now(), change: TrustChange::NoteGatewaysRebind };
    if let Err(error) = consensus.propose(command, PROPOSE_TIMEOUT).await {
        tracing::warn!(%error, "cannot record yet that the deployment has no older gateway");
    }
}

async fn raise_stages(consensus: &Consensus<TokioRuntime>, controller: &ControllerHandle) {
    let record = consensus.record();
    let Some(view) = has_stages_left(&record).then(|| controller.view()).flatten() else { return };
    for change in decide_stages(&record, &view.observed) {
        match consensus.propose(Command::Trust { at: WallTime::now(), change }, PROPOSE_TIMEOUT).await {
            Ok(Ok(_)) => {}
            Ok(Err(refusal)) => tracing::info!(%refusal, "a stage of certificates was refused; deciding again"),
            // The other changes would fail too. `network::reachability` logs a lost quorum.
            Err(error) => {
                tracing::debug!(%error, "a stage of certificates is not recorded yet");
                return;
            }
        }
    }
}

fn has_other_names(next: &Record, before: &Record) -> bool {
    let has_other_hosts = || !next.nodes.same_as(&before.nodes) && server_hosts(next) != server_hosts(before);
    next.has_chore(Chore::TrustStage) && (has_other_hosts() || next.network != before.network)
}

/// The names that the cluster's shared certificate lacks. A removed host stays in the certificate: the extra name is harmless, whereas a
/// renewal of the certificate is not.
pub fn missing(record: &Record, cluster: &ClusterRecord) -> BTreeSet<String> {
    // The gateways' wildcard also covers the members' names under the domain.
    let wanted = server_hosts(record).into_iter().chain(record.directory_of(&[cluster]).gateway_names(cluster.id));
    wanted.filter(|name| !cluster.secrets.server_hosts.contains(name)).collect()
}

async fn renew(consensus: &Consensus<TokioRuntime>, record: &Record, cluster: &ClusterRecord) {
    let missing = missing(record, cluster);
    if missing.is_empty() {
        return;
    }
    let held = &cluster.secrets;
    let signer = held.authorities().signer();
    let ca = Pair { cert_pem: signer.cert_pem.to_string(), key_pem: signer.key_pem.clone() };
    let hosts: BTreeSet<String> = held.server_hosts.union(&missing).cloned().collect();
    let server = match pki::make_server(&ca, &cluster.spec.name, &hosts) {
        Ok(server) => server,
        Err(error) => {
            tracing::error!(cluster = %cluster.spec.name, %error, "cannot renew the server certificate");
            return;
        }
    };
    let secrets = ClusterSecrets {
        server_cert_pem: server.cert_pem,
        server_key_pem: server.key_pem,
        server_hosts: hosts,
        ..held.clone()
    };
    let change = ClusterChange::ReplaceSecrets { secrets };
    let command =
        Command::ChangeCluster { at: WallTime::now(), cluster: cluster.id, revision: cluster.revision, change };
    // The record refuses the renewed certificate if the cluster has changed in the meantime. The next check of the certificates tries
    // again.
    if let Err(error) = consensus.propose(command, PROPOSE_TIMEOUT).await {
        tracing::info!(cluster = %cluster.spec.name, %error, "the server certificate is not renewed yet");
    }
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
