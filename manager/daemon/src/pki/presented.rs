//! Reads what a node presents in a handshake: its id, its key, and the endorsements that lead to it. It also makes endorsements.
//!
//! An endorsement is a certificate in which the admitting node signs the id and key of a new node. Its issuer's name is not the name of
//! the root, so Postgres does not accept it as a client certificate. For the same reason, no other certificate counts as an endorsement.

use super::error::PkiError;
use super::node_key::{NodeSigner, ROOT_NAME};
use super::parts::named;
use super::validity::undated;
use pgstead_types::NodeId;
use rcgen::{CertificateSigningRequestParams, Issuer, PublicKeyData};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, GeneralName, SubjectPublicKeyInfo, X509Certificate, X509Name};

/// The prefix of the URI in a node's certificate. The node's id follows it.
pub const NODE_URI: &str = "pgstead:node:";
const ENDORSER_NAME: &str = "pgstead endorser ";
const ENDORSED_NAME: &str = "pgstead endorsed ";
/// The most links in a chain of endorsements. A host that was off must still know one node of the chain.
pub const ENDORSEMENTS_MAX: usize = 16;

/// A public key, as the DER of a certificate's `SubjectPublicKeyInfo`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublicKey(Vec<u8>);

impl PublicKey {
    /// The key of the first certificate in the text.
    pub fn of_pem(cert_pem: &str) -> Result<Self, PkiError> {
        Ok(Self::of(&parse(&first_of(cert_pem)?)?))
    }

    pub fn of_signer(signer: &NodeSigner) -> Self {
        Self(signer.issuer().key().subject_public_key_info())
    }

    /// The key of a certificate signing request. The request's signature proves that its sender holds the key.
    pub fn of_request(request_pem: &str) -> Result<Self, PkiError> {
        Ok(Self(CertificateSigningRequestParams::from_pem(request_pem)?.public_key.subject_public_key_info()))
    }

    pub(super) fn to_sign(&self) -> Result<rcgen::SubjectPublicKeyInfo, PkiError> {
        Ok(rcgen::SubjectPublicKeyInfo::from_der(&self.0)?)
    }

    fn of(cert: &X509Certificate<'_>) -> Self {
        Self(cert.public_key().raw.to_vec())
    }

    /// Whether this key has signed the certificate. Names and dates are ignored.
    pub fn has_signed(&self, cert_der: &[u8]) -> bool {
        let (Ok((_, key)), Ok(cert)) = (SubjectPublicKeyInfo::from_der(&self.0), parse(cert_der)) else { return false };
        cert.verify_signature(Some(&key)).is_ok()
    }
}

fn not_a_node(why: impl ToString) -> PkiError {
    PkiError::NotANode(why.to_string())
}

fn first_of(cert_pem: &str) -> Result<CertificateDer<'static>, PkiError> {
    CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(not_a_node)
}

fn parse(cert_der: &[u8]) -> Result<X509Certificate<'_>, PkiError> {
    X509Certificate::from_der(cert_der).map(|(_, cert)| cert).map_err(not_a_node)
}

fn id_after(prefix: &str, name: &X509Name<'_>) -> Option<NodeId> {
    name.iter_common_name().next()?.as_str().ok()?.strip_prefix(prefix)?.parse().ok()
}

/// The id that a node's certificate names. It is only a claim until the key list has confirmed the certificate's key.
pub fn node_of(cert_der: &[u8]) -> Result<NodeId, PkiError> {
    let cert = parse(cert_der)?;
    let names = cert.subject_alternative_name().map_err(not_a_node)?.ok_or_else(|| not_a_node("it names no host"))?;
    let uri = names.value.general_names.iter().find_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(NODE_URI),
        _ => None,
    });
    uri.ok_or_else(|| not_a_node("it names no node"))?.parse().map_err(not_a_node)
}

/// The contents of a node's root.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRoot {
    pub node: NodeId,
    pub key: PublicKey,
}

impl NodeRoot {
    /// Checks a root that another host has sent. The text goes into every member's `ssl_ca_file`, so it must hold this root and no more.
    pub fn check(root_pem: &str) -> Result<Self, PkiError> {
        let is_alone = root_pem.starts_with("-----BEGIN CERTIFICATE-----\n")
            && root_pem.ends_with("\n-----END CERTIFICATE-----\n")
            && root_pem.matches("-----").count() == 4;
        if !is_alone || root_pem.len() > 4096 {
            return Err(not_a_node("a root must be exactly one certificate in PEM"));
        }
        let der = first_of(root_pem)?;
        let cert = parse(&der)?;
        let node = id_after(ROOT_NAME, cert.subject()).ok_or_else(|| not_a_node("the root names no node"))?;
        let key = PublicKey::of(&cert);
        if !cert.is_ca() || cert.subject().as_raw() != cert.issuer().as_raw() || !key.has_signed(&der) {
            return Err(not_a_node("the root is not a self-signed CA certificate"));
        }
        Ok(Self { node, key })
    }
}

/// Signs the id and key of a node that `signer` has admitted. Returns the endorsement in PEM.
pub fn endorse(signer: &NodeSigner, admitted: &NodeRoot) -> Result<String, PkiError> {
    let mut params = named(&format!("{ENDORSED_NAME}{}", admitted.node))?;
    params.use_authority_key_identifier_extension = false;
    params.is_ca = rcgen::IsCa::ExplicitNoCa;
    undated(&mut params);
    let endorser = Issuer::new(named(&format!("{ENDORSER_NAME}{}", signer.node()))?, signer.issuer().key());
    Ok(params.signed_by(&admitted.key.to_sign()?, &endorser)?.pem())
}

/// One link of a chain: `by` has admitted `node` with `key`. Its signature is not checked yet.
#[derive(Clone, Debug)]
pub struct Endorsement {
    pub node: NodeId,
    pub key: PublicKey,
    pub by: NodeId,
    pub der: Vec<u8>,
}

impl Endorsement {
    fn read(der: &[u8]) -> Option<Self> {
        let cert = parse(der).ok()?;
        let (node, by) = (id_after(ENDORSED_NAME, cert.subject())?, id_after(ENDORSER_NAME, cert.issuer())?);
        Some(Self { node, key: PublicKey::of(&cert), by, der: der.to_vec() })
    }
}

/// What the other side of a finished handshake has presented. The handshake has proved that it holds `key`, and nothing else.
#[derive(Clone, Debug)]
pub struct Presented {
    pub node: NodeId,
    pub key: PublicKey,
    /// Whether the deployment's CA has signed the certificate.
    pub is_signed_by_ca: bool,
    /// The node's own endorsement, then the endorsement of its endorser, and so on.
    pub endorsements: Vec<Endorsement>,
}

impl Presented {
    /// Reads the certificates of a handshake. Fails if the first one names no node.
    pub fn read(certs: &[CertificateDer<'_>], ca: &PublicKey) -> Result<Self, PkiError> {
        let (own, others) = certs.split_first().ok_or_else(|| not_a_node("no certificate was presented"))?;
        Ok(Self {
            node: node_of(own)?,
            key: PublicKey::of(&parse(own)?),
            is_signed_by_ca: ca.has_signed(own),
            endorsements: others.iter().filter_map(|der| Endorsement::read(der)).take(ENDORSEMENTS_MAX).collect(),
        })
    }
}
