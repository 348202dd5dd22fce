//! Records the certificate that a user supplies for a cluster. The daemon has checked the certificate before.

use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::refusal::not_found;
use crate::record::state::cluster::ClusterRecord;
use crate::record::{Record, Refusal};
use crate::time::WallTime;
use crate::trust::cluster::OwnCertificate;

impl Record {
    pub(super) fn set_own_certificate(
        &mut self,
        at: WallTime,
        cluster: ClusterId,
        certificate: Option<&OwnCertificate>,
    ) -> Result<(), Refusal> {
        let held = self.clusters.get_mut(&cluster).ok_or_else(|| not_found("cluster", cluster))?;
        let name = &held.spec.name;
        let (kind, message) = match certificate {
            Some(certificate) => {
                held.check_active()?;
                held.check_signs_own_leaves("it cannot present another certificate")?;
                (
                    EventKind::CertificateSet,
                    format!("cluster {name} has a new certificate, valid until {}", certificate.not_after),
                )
            }
            None => (EventKind::CertificateRemoved, format!("the own certificate of cluster {name} was removed")),
        };
        held.secrets.trust.certificate = certificate.cloned();
        held.revision += 1;
        self.note(at, kind, message, Some(cluster), None);
        Ok(())
    }
}

impl ClusterRecord {
    /// The one CA file for all clients: the cluster's CAs, and the root of the user's certificate if its chain has one.
    pub fn client_bundle(&self) -> String {
        let bundle = self.secrets.authorities().bundle();
        match self.secrets.trust.certificate.as_ref().and_then(|own| own.root_pem.as_ref()) {
            Some(root) => format!("{}\n{root}", bundle.trim_end()),
            None => bundle,
        }
    }

    /// The server names for which gateways present the user's certificate. A node that joined under such a name keeps the cluster's CA.
    pub fn names_of_own_certificate(&self, record: &Record) -> Vec<String> {
        let covered = self.secrets.trust.certificate.iter().flat_map(|own| own.covered(&self.spec.tls.names));
        let hosts = record.nodes.values().map(|node| &node.host);
        let hosts = hosts.chain(record.network.edges.values().map(|edge| &edge.host));
        covered.filter(|name| !hosts.clone().any(|host| host.eq_ignore_ascii_case(name))).collect()
    }
}
