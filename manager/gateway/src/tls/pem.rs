//! Reads the certificates and keys in the routes, and says why one cannot be used.

use super::provider::PROVIDER;
use pgstead_types::Secret;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// A certificate, key or CA in the routes cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{what} cannot be used: {why}")]
pub struct TlsError {
    pub what: String,
    pub why: Unusable,
}

#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    #[error("it is not PEM: {0}")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("it contains no certificate in PEM")]
    Empty,
    #[error("its key is not PEM")]
    Key,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Roots(#[from] rustls::server::VerifierBuilderError),
    #[error(transparent)]
    Signing(#[from] rcgen::Error),
}

fn without_bom(text: &str) -> &[u8] {
    text.trim_start_matches('\u{feff}').as_bytes()
}

/// Returns at least one certificate.
fn read_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    let certificates = CertificateDer::pem_slice_iter(without_bom(pem)).collect::<Result<Vec<_>, _>>()?;
    if certificates.is_empty() { Err(Unusable::Empty) } else { Ok(certificates) }
}

pub fn read_roots(pem: &str) -> Result<RootCertStore, Unusable> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(pem)? {
        roots.add(certificate)?;
    }
    Ok(roots)
}

/// Reads a chain of at least one certificate, and checks that the key belongs to the first.
pub fn read_certified_key(chain_pem: &str, key_pem: &Secret) -> Result<CertifiedKey, Unusable> {
    // The cause may quote the text, which is a secret.
    let key = PrivateKeyDer::from_pem_slice(without_bom(key_pem.expose())).map_err(|_| Unusable::Key)?;
    Ok(CertifiedKey::from_der(read_certificates(chain_pem)?, key, &PROVIDER)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_from_windows_are_read_and_a_wrong_key_is_refused() {
        let made = || rcgen::generate_simple_self_signed(vec!["db".into()]).unwrap();
        let saved = |text: String| format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let (one, other) = (made(), made());
        let chain = saved(one.cert.pem());
        assert!(read_certified_key(&chain, &Secret::new(saved(one.signing_key.serialize_pem()))).is_ok());
        assert!(read_certified_key(&chain, &Secret::new(other.signing_key.serialize_pem())).is_err());
        assert!(matches!(read_roots("none"), Err(Unusable::Empty)));
    }
}
