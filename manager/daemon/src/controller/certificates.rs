//! Renews each cluster's server certificate when a node joins or changes its address. Every node has a gateway, so the certificate must
//! name every node. Runs on the controller.

use crate::pki;
use crate::pki::Pair;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterChange, ClusterRecord, ClusterSecrets, Command, Record};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_secs(5);

pub async fn run(consensus: Consensus<TokioRuntime>, mut stop: watch::Receiver<bool>) {
    let mut changes = consensus.watch_record();
    loop {
        let record = changes.get();
        if consensus.leadership().am_leader {
            for cluster in record.clusters.values() {
                renew(&consensus, &record, cluster).await;
            }
        }
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            // Renew at once when a node's address changes: other members cannot connect to it until the certificate has the new name.
            changed = changes.wait_until(|next| server_hosts(next) != server_hosts(&record)) => if changed.is_err() { return },
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}

/// The hosts that the cluster's certificate lacks. A removed host stays in the certificate: the extra name is harmless, whereas a renewal
/// of the certificate is not.
fn missing(record: &Record, cluster: &ClusterRecord) -> BTreeSet<String> {
    server_hosts(record).difference(&cluster.secrets.server_hosts).cloned().collect()
}

async fn renew(consensus: &Consensus<TokioRuntime>, record: &Record, cluster: &ClusterRecord) {
    let missing = missing(record, cluster);
    if missing.is_empty() {
        return;
    }
    let held = &cluster.secrets;
    let ca = Pair { cert_pem: held.ca_cert_pem.clone(), key_pem: held.ca_key_pem.clone() };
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
