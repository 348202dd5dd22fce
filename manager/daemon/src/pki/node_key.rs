//! A node's key as a signer. The key never leaves its host. Its root is a self-signed CA certificate, which the record lists and members
//! trust.

use super::error::PkiError;
use super::parts::named;
use super::validity::undated;
use pgstead_types::{NodeId, Secret};
use rcgen::{BasicConstraints, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use std::sync::Arc;

/// The start of a root's common name. The node's id follows it.
pub const ROOT_NAME: &str = "pgstead node ";

/// Signs with a node's key. Clones are cheap.
#[derive(Clone, Debug)]
pub struct NodeSigner {
    node: NodeId,
    root_pem: Arc<str>,
    issuer: Arc<Issuer<'static, KeyPair>>,
}

impl NodeSigner {
    pub fn new(node: NodeId, key_pem: &Secret) -> Result<Self, PkiError> {
        let key = KeyPair::from_pem(key_pem.expose())?;
        let mut params = named(&format!("{ROOT_NAME}{node}"))?;
        undated(&mut params);
        // The gateway's signing certificate is the only CA below a root.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let root_pem = params.self_signed(&key)?.pem().into();
        Ok(Self { node, root_pem, issuer: Arc::new(Issuer::new(params, key)) })
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The node's root in PEM. Each signer has another text, because signatures are random. All of them verify the same certificates.
    pub fn root_pem(&self) -> &str {
        &self.root_pem
    }

    /// The issuer of certificates that members accept from this node.
    pub fn issuer(&self) -> &Issuer<'static, KeyPair> {
        &self.issuer
    }
}
