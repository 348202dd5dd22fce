//! Creates and inspects certificates. The deployment's CA covers connections between nodes and the API. Each cluster has its own CA for
//! Postgres and its clients.

pub mod cluster;
mod error;
pub mod node_key;
mod parts;
pub mod presented;
pub mod validity;

pub use cluster::make_server;
pub use error::PkiError;
pub use parts::Pair;
pub use presented::node_of;

use parts::{host_name, issuer, named, random_bytes};
use pgstead_types::{DeploymentId, NodeId, Secret};
use presented::NODE_URI;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use std::net::IpAddr;

/// Creates a key and a self-signed CA certificate.
pub fn make_ca(common_name: &str) -> Result<Pair, PkiError> {
    let mut params = named(common_name)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    let key = KeyPair::generate()?;
    let cert = params.self_signed(&key)?;
    Ok(Pair { cert_pem: cert.pem(), key_pem: Secret::new(key.serialize_pem()) })
}

fn node_params<'a>(
    params: &mut CertificateParams,
    node: NodeId,
    hosts: impl IntoIterator<Item = &'a str>,
) -> Result<(), PkiError> {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, format!("node {node}"));
    params.distinguished_name = name;
    params.subject_alt_names = hosts.into_iter().map(host_name).collect::<Result<_, _>>()?;
    params.subject_alt_names.push(SanType::URI(format!("{NODE_URI}{node}").as_str().try_into()?));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.is_ca = IsCa::ExplicitNoCa;
    Ok(())
}

/// Creates a key and a certificate for a node, on a host that has the CA's key.
pub fn make_node<'a>(ca: &Pair, node: NodeId, hosts: impl IntoIterator<Item = &'a str>) -> Result<Pair, PkiError> {
    let mut params = named("node")?;
    node_params(&mut params, node, hosts)?;
    let key = KeyPair::generate()?;
    let cert = params.signed_by(&key, &issuer(&ca.cert_pem, &ca.key_pem)?)?;
    Ok(Pair { cert_pem: cert.pem(), key_pem: Secret::new(key.serialize_pem()) })
}

/// Creates a joining node's key and its certificate signing request. The signer takes only the key from the request, and sets the names
/// itself.
pub fn make_request() -> Result<(String, Secret), PkiError> {
    let key = KeyPair::generate()?;
    let request = CertificateParams::new(Vec::new())?.serialize_request(&key)?;
    Ok((request.pem()?, Secret::new(key.serialize_pem())))
}

/// Signs a node's certificate signing request. The certificate names `node` and `host`, whatever names the request contains.
pub fn sign_node(ca: &Pair, request_pem: &str, node: NodeId, host: &str) -> Result<String, PkiError> {
    let mut request = CertificateSigningRequestParams::from_pem(request_pem)?;
    let mut params = named("node")?;
    node_params(&mut params, node, [host])?;
    request.params = params;
    Ok(request.signed_by(&issuer(&ca.cert_pem, &ca.key_pem)?)?.pem())
}

/// Whether a node's certificate is valid for a host name or address. The operator's commands check that, whereas nodes check each other's
/// ids.
pub fn names_host(cert_pem: &str, host: &str) -> Result<bool, PkiError> {
    use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
    let bad = |why: &dyn std::fmt::Display| PkiError::NotANode(why.to_string());
    let der = CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(|error| bad(&error))?;
    let (_, cert) = X509Certificate::from_der(&der).map_err(|error| bad(&error))?;
    let names = cert.subject_alternative_name().map_err(|error| bad(&error))?;
    let address = host.parse::<IpAddr>().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    Ok(names.iter().flat_map(|names| &names.value.general_names).any(|name| match (name, &address) {
        (GeneralName::IPAddress(named), Some(address)) => named == address,
        (GeneralName::DNSName(named), None) => named.eq_ignore_ascii_case(host),
        _ => false,
    }))
}

/// SHA-256 in lower-case hexadecimal.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// 256 random bits from the kernel in hexadecimal, for admin tokens, join secrets and passwords.
pub fn random_secret() -> Secret {
    Secret::new(hex(&random_bytes()))
}

/// The deployment CA's common name.
pub fn ca_name(deployment: DeploymentId) -> String {
    format!("pgstead deployment {deployment}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signed_request_carries_the_signers_names_only() {
        let ca = make_ca("test").unwrap();
        let (request, _key) = make_request().unwrap();
        let node = NodeId::from_u128(5);
        let cert = sign_node(&ca, &request, node, "127.0.1.1").unwrap();
        let der = CertificateDer::from_pem_slice(cert.as_bytes()).unwrap();
        assert_eq!(node_of(&der).unwrap(), node);
    }

    #[test]
    fn a_server_is_known_by_its_address_to_old_clients_as_well() {
        use rustls::client::danger::ServerCertVerifier;
        use rustls::pki_types::{ServerName, UnixTime};
        use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
        let ca = make_ca("test").unwrap();
        let server = |hosts: &[&str]| {
            let hosts = hosts.iter().map(ToString::to_string).collect();
            CertificateDer::from_pem_slice(make_server(&ca, "shop", &hosts).unwrap().cert_pem.as_bytes()).unwrap()
        };
        let dns_names = |der: &CertificateDer<'_>| {
            let (_, cert) = X509Certificate::from_der(der).unwrap();
            let names = cert.subject_alternative_name().unwrap().unwrap().value.general_names.clone();
            let dns = |name| if let GeneralName::DNSName(name) = name { Some(name.to_string()) } else { None };
            names.into_iter().filter_map(dns).collect::<Vec<_>>()
        };
        assert_eq!(dns_names(&server(&["db1.example"])), ["db1.example"]);
        let der = server(&["10.0.0.7", "db1.example", "fd00::7"]);
        assert_eq!(dns_names(&der), ["db1.example", "10.0.0.7", "fd00::7", "localhost"]);

        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.cert_pem.as_bytes()).unwrap()).unwrap();
        let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            rustls::client::WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build().unwrap();
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_800_000_000));
        let verify =
            |host: &str| verifier.verify_server_cert(&der, &[], &ServerName::try_from(host).unwrap(), &[], now);
        for host in ["10.0.0.7", "fd00::7", "db1.example"] {
            assert!(verify(host).is_ok(), "{host}: {:?}", verify(host).err());
        }
        assert!(verify("10.0.0.8").is_err());
    }

    #[test]
    fn a_certificate_is_good_for_the_hosts_that_it_names() {
        let ca = make_ca("test").unwrap();
        let pair = make_node(&ca, NodeId::from_u128(5), ["10.0.0.2", "fd00::2", "db2.example"]).unwrap();
        for (host, named) in [
            ("10.0.0.2", true),
            ("fd00::2", true),
            ("fd00:0:0::2", true),
            ("DB2.example", true),
            ("10.0.0.3", false),
            ("db2", false),
        ] {
            assert_eq!(names_host(&pair.cert_pem, host).unwrap(), named, "{host}");
        }
    }

    #[test]
    fn secrets_differ_and_are_long() {
        let (one, other) = (random_secret(), random_secret());
        assert_ne!(one, other);
        assert_eq!(one.expose().len(), 64);
    }
}
