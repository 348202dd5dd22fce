//! Creates and inspects certificates. Node keys prove nodes to each other. The deployment's CA proves the API to its clients, and each
//! cluster's own CA proves Postgres to its clients.

pub mod authority;
pub mod ca_dates;
pub mod cluster;
mod error;
pub mod follower;
pub mod node_key;
pub mod node_leaf;
mod parts;
pub mod presented;
pub mod summary;
pub mod supplied;
pub mod validity;

pub use authority::ca_name;
pub use cluster::make_server;
pub use error::PkiError;
pub use parts::Pair;

use parts::random_bytes;
use pgstead_types::Secret;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use std::net::IpAddr;

/// Creates a CA by this host's own clock, for a host that knows no other clock.
pub fn make_ca(common_name: &str) -> Result<Pair, PkiError> {
    authority::make_ca_at(common_name, pgstead_types::WallTime::now())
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

#[cfg(test)]
mod tests {
    use super::*;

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
        let provider = pgstead_tls::PROVIDER.clone();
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
        let key = presented::PublicKey::of_request(&node_leaf::make_request(&node_leaf::make_key().unwrap()).unwrap())
            .unwrap();
        let hosts = ["10.0.0.2", "fd00::2", "db2.example"].map(String::from).into();
        let node = pgstead_types::NodeId::from_u128(5);
        let cert_pem = node_leaf::sign(ca.authority(), node, &key, &hosts, node_leaf::Lifetime::Century).unwrap();
        assert_eq!(presented::PublicKey::of_pem(&cert_pem).unwrap(), key);
        for (host, named) in [
            ("10.0.0.2", true),
            ("fd00::2", true),
            ("fd00:0:0::2", true),
            ("DB2.example", true),
            ("10.0.0.3", false),
            ("db2", false),
        ] {
            assert_eq!(names_host(&cert_pem, host).unwrap(), named, "{host}");
        }
    }

    #[test]
    fn the_keys_of_cas_servers_and_nodes_use_p256() {
        let ca = make_ca("test").unwrap();
        let server = make_server(&ca, "shop", &["db1.example".to_string()].into()).unwrap();
        for key_pem in [&ca.key_pem, &server.key_pem, &node_leaf::make_key().unwrap()] {
            assert_eq!(rcgen::KeyPair::from_pem(key_pem.expose()).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        }
    }

    #[test]
    fn secrets_differ_and_are_long() {
        let (one, other) = (random_secret(), random_secret());
        assert_ne!(one, other);
        assert_eq!(one.expose().len(), 64);
    }
}
