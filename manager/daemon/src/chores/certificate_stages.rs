//! Renews a cluster's shared certificate when clients can dial a new host or name, because that certificate must have them all.
//! It then raises the stages of certificates, as `pgstead_core::chores` decides.

use super::decided::Decided;
use super::runner::{Chore, Next, record_shows};
use crate::admin_requests::node_backend::NodeBackend;
use crate::controller::certificates::{missing, server_hosts};
use crate::pki::{self, Pair};
use async_trait::async_trait;
use pgstead_types::WallTime;
use pgstead_types::record::Chore::TrustStage;
use pgstead_types::record::{ClusterChange, ClusterRecord, ClusterSecrets, Command, Record};
use std::collections::BTreeSet;
use uuid::Uuid;

pub struct CertificateStages(pub Decided);

#[async_trait]
impl Chore for CertificateStages {
    async fn step(&mut self, node: &NodeBackend, subject: Uuid) -> Option<Next> {
        let record = node.consensus.record();
        for cluster in record.clusters_with_chore(TrustStage) {
            if !cluster.secrets.trust.stage.has_own_leaves() {
                renew(node, &record, cluster).await;
            }
        }
        let next = self.0.step(node, subject).await?;
        // Renew at once when a node's address changes: other members cannot connect to it until the certificate has the new name.
        Some(next.or_when(record_shows(node, move |next| has_other_names(next, &record))))
    }
}

fn has_other_names(next: &Record, before: &Record) -> bool {
    let has_other_hosts = || !next.nodes.same_as(&before.nodes) && server_hosts(next) != server_hosts(before);
    next.has_chore(TrustStage) && (has_other_hosts() || next.network != before.network)
}

async fn renew(node: &NodeBackend, record: &Record, cluster: &ClusterRecord) {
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
    if let Err(error) = node.propose(command).await {
        tracing::info!(cluster = %cluster.spec.name, %error, "the server certificate is not renewed yet");
    }
}
