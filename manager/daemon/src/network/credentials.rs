//! What this node proves itself with to other nodes: its key, a certificate that names it, and its endorsements.

use crate::host::identity::NodeIdentity;
use crate::pki::node_key::NodeSigner;
use crate::pki::presented::{self, ENDORSEMENTS_MAX, NodeRoot, PublicKey};
use crate::pki::{Pair, PkiError};

/// These never change while the daemon runs. Peers look only at the id and the key in the certificate, so it may have expired.
#[derive(Debug)]
pub struct Credentials {
    pub signer: NodeSigner,
    pub key: PublicKey,
    certificate: Pair,
    endorsements: Vec<String>,
}

impl Credentials {
    pub fn new(identity: &NodeIdentity, endorsements: &[String]) -> Result<Self, PkiError> {
        let signer = identity.signer()?;
        Ok(Self {
            key: PublicKey::of_signer(&signer),
            signer,
            certificate: identity.pair(),
            endorsements: endorsements.to_vec(),
        })
    }

    /// The certificates of a handshake with another node, and the key.
    pub fn chain(&self) -> Pair {
        let certs = [&self.certificate.cert_pem].into_iter().chain(&self.endorsements);
        let cert_pem = certs.map(|pem| format!("{}\n", pem.trim_end())).collect();
        Pair { cert_pem, key_pem: self.certificate.key_pem.clone() }
    }

    /// Makes the endorsements of a node that this node has admitted. The oldest link is dropped from a chain that would be too long.
    pub fn endorse(&self, admitted: &NodeRoot) -> Result<Vec<String>, PkiError> {
        let own = presented::endorse(&self.signer, admitted)?;
        Ok([own].into_iter().chain(self.endorsements.iter().cloned()).take(ENDORSEMENTS_MAX).collect())
    }
}
