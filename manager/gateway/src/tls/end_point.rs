//! The channel binding `tls-server-end-point` of a certificate: its hash, by the digest of its signature (RFC 5929, section 4.1).

use sha2::{Digest, Sha224, Sha256, Sha384, Sha512, Sha512_224, Sha512_256};
use x509_parser::signature_algorithm::RsaSsaPssParams;

/// The DER of 1.2.840.113549.1.1, under which RSA signatures are numbered.
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a];
/// 1.2.840.10045.4: ECDSA signatures.
const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04];
/// 2.16.840.1.101.3.4.2: the SHA-2 digests, as the parameters of RSA-PSS name them.
const SHA2: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02];
/// 1.3.14.3.2.26
const SHA1: &[u8] = &[0x2b, 0x0e, 0x03, 0x02, 0x1a];

/// Returns `None` if the signature has no digest, as with Ed25519, or one other than MD5, SHA-1 and SHA-2.
pub fn calc_end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let signature = &parsed.signature_algorithm;
    if signature.algorithm.as_bytes() != RSA_PSS {
        return hash(signature.algorithm.as_bytes(), certificate);
    }
    let parameters = RsaSsaPssParams::try_from(signature.parameters.as_ref()?).ok()?;
    let digest = parameters.hash_algorithm().map_or(SHA1, |digest| digest.algorithm.as_bytes());
    hash(digest, certificate)
}

/// `algorithm` names a signature or a digest. SHA-256 takes the place of MD5 and SHA-1.
fn hash(algorithm: &[u8], bytes: &[u8]) -> Option<Vec<u8>> {
    let (family, number) = [RSA, ECDSA, SHA2, SHA1]
        .into_iter()
        .find_map(|family| algorithm.strip_prefix(family).map(|number| (family, number)))?;
    Some(match (family, number) {
        (RSA, [4 | 5 | 11]) | (ECDSA, [1] | [3, 2]) | (SHA2, [1]) | (SHA1, []) => Sha256::digest(bytes).to_vec(),
        (RSA, [12]) | (ECDSA, [3, 3]) | (SHA2, [2]) => Sha384::digest(bytes).to_vec(),
        (RSA, [13]) | (ECDSA, [3, 4]) | (SHA2, [3]) => Sha512::digest(bytes).to_vec(),
        (RSA, [14]) | (ECDSA, [3, 1]) | (SHA2, [4]) => Sha224::digest(bytes).to_vec(),
        (RSA, [15]) | (SHA2, [5]) => Sha512_224::digest(bytes).to_vec(),
        (RSA, [16]) | (SHA2, [6]) => Sha512_256::digest(bytes).to_vec(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed_with(algorithm: &'static rcgen::SignatureAlgorithm) -> Vec<u8> {
        let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
        rcgen::CertificateParams::default().self_signed(&key).unwrap().der().to_vec()
    }

    #[test]
    fn the_hash_follows_the_signature() {
        let certificate = signed_with(&rcgen::PKCS_ECDSA_P256_SHA256);
        assert_eq!(calc_end_point(&certificate), Some(Sha256::digest(&certificate).to_vec()));
        let certificate = signed_with(&rcgen::PKCS_ECDSA_P384_SHA384);
        assert_eq!(calc_end_point(&certificate), Some(Sha384::digest(&certificate).to_vec()));
        assert_eq!(calc_end_point(&signed_with(&rcgen::PKCS_ED25519)), None);
        assert_eq!(calc_end_point(&certificate[..100]), None);
    }
}
