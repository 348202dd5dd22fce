//! The text of a join token. It tells a new host which nodes to ask, and which CA to trust.

use crate::pki;
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pgstead_types::{Secret, TokenId};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

/// The contents of a join token: its secret, the addresses of nodes to contact, and the fingerprint of the deployment's CA.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenBody {
    pub id: TokenId,
    pub secret: Secret,
    pub ca_sha256: String,
    pub servers: Vec<String>,
    /// Tells the host how to join. The record decides what the token admits.
    #[serde(default, skip_serializing_if = "Admits::is_node")]
    pub admits: Admits,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Admits {
    #[default]
    Node,
    Edge,
    Witness,
}

impl Admits {
    /// Older builds refuse a token with this field, so a full node's token leaves it out.
    fn is_node(&self) -> bool {
        *self == Self::Node
    }
}

const TOKEN_PREFIX: &str = "pgstead1_";

/// The SHA-256 fingerprint of the CA's certificate, by which a joining host recognizes the deployment.
pub fn ca_sha256(ca_pem: &str) -> anyhow::Result<String> {
    let der = CertificateDer::from_pem_slice(ca_pem.as_bytes()).context("the CA's certificate is not PEM")?;
    Ok(pki::sha256_hex(&der))
}

/// Whether the bundle has the CA with this fingerprint.
pub fn has_ca(bundle_pem: &str, ca_sha256: &str) -> bool {
    CertificateDer::pem_slice_iter(bundle_pem.as_bytes()).flatten().any(|der| pki::sha256_hex(&der) == ca_sha256)
}

/// Encodes a join token as the text that `pgstead token create` prints.
pub fn token_text(id: TokenId, secret: &Secret, ca_sha256: String, servers: Vec<String>, admits: Admits) -> Secret {
    let body = TokenBody { id, secret: secret.clone(), ca_sha256, servers, admits };
    let json = serde_json::to_vec(&body).expect("a token is plain data");
    Secret::new(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(json)))
}

pub(crate) fn parse_token(text: &str) -> anyhow::Result<TokenBody> {
    let body = text.trim().strip_prefix(TOKEN_PREFIX).and_then(|rest| URL_SAFE_NO_PAD.decode(rest).ok());
    let body = body.and_then(|json| serde_json::from_slice(&json).ok());
    body.context("this is not a join token; expected the whole text that `pgstead token create` printed")
}

/// The id and the secret in a join token's text, for the node that verifies the token.
pub fn token_parts(text: &Secret) -> Option<(TokenId, Secret)> {
    parse_token(text.expose()).ok().map(|body| (body.id, body.secret))
}
