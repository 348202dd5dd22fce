//! Chains and keys as users supply them, right and wrong.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};

/// A day on which the certificates of [`Made`] are valid.
pub const NOW: WallTime = WallTime(1_800_000_000_000);

pub struct Made {
    pub pem: String,
    pub key: Secret,
}

impl Made {
    fn new(name: &str, key: KeyPair, issuer: Option<&Made>, edit: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::new(vec![name.to_string()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2027, 1, 1), rcgen::date_time_ymd(2027, 4, 1));
        edit(&mut params);
        let cert = match issuer {
            Some(by) => {
                let by = Issuer::from_ca_cert_pem(&by.pem, KeyPair::from_pem(by.key.expose()).unwrap()).unwrap();
                params.signed_by(&key, &by)
            }
            None => params.self_signed(&key),
        };
        Self { pem: cert.unwrap().pem(), key: Secret::new(key.serialize_pem()) }
    }

    pub fn ca(name: &str, issuer: Option<&Made>) -> Self {
        let as_ca = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self::new(name, pgstead_tls::generate_key().unwrap(), issuer, as_ca)
    }

    pub fn server(name: &str, issuer: &Made) -> Self {
        Self::new(name, pgstead_tls::generate_key().unwrap(), Some(issuer), |_| {})
    }
}

fn three() -> [Made; 3] {
    let root = Made::ca("root", None);
    let middle = Made::ca("middle", Some(&root));
    [Made::server("db.example.com", &middle), middle, root]
}

fn checked(chain: &[&Made], key: &Secret) -> Result<OwnCertificate, Unusable> {
    let text: String = chain.iter().map(|made| made.pem.as_str()).collect();
    check(&text, key, NOW).map(|supplied| supplied.certificate)
}

#[test]
fn a_chain_is_kept_without_its_root() {
    let [leaf, middle, root] = three();
    let whole = checked(&[&leaf, &leaf, &middle, &root], &leaf.key).unwrap();
    assert_eq!(whole.chain_pem, format!("{}{}", leaf.pem, middle.pem));
    assert_eq!(whole.root_pem.as_ref(), Some(&root.pem));
    assert_eq!(whole.names, ["db.example.com"]);
    assert_eq!(checked(&[&leaf, &middle], &leaf.key).unwrap(), OwnCertificate { root_pem: None, ..whole });
    let alone = checked(&[&root], &root.key).unwrap();
    assert_eq!((alone.chain_pem, alone.root_pem), (root.pem.clone(), Some(root.pem)), "it is self-signed");
}

#[test]
fn one_file_from_windows_with_the_key_in_it_is_read_like_clean_ones() {
    let [leaf, middle, _] = three();
    let all = format!("\u{feff}{}Bag Attributes\n{}\n\u{feff}{}", leaf.key.expose(), leaf.pem.trim_end(), middle.pem);
    let all = all.replace('\n', "\r\n");
    let read = check(&all, &Secret::new(all.clone()), NOW).unwrap().certificate;
    assert_eq!(read, checked(&[&leaf, &middle], &leaf.key).unwrap());
    assert!(!read.chain_pem.contains("PRIVATE"));
    let glued = format!("{}{}", leaf.pem.trim_end(), middle.pem);
    assert_eq!(check(&glued, &leaf.key, NOW).unwrap().certificate, read);
}

#[test]
fn a_wrong_encrypted_or_missing_key_is_refused() {
    let [leaf, middle, root] = three();
    assert_eq!(checked(&[&leaf, &middle], &root.key), Err(Unusable::WrongKey("CN=db.example.com".into())));
    let encrypted = Secret::new(leaf.key.expose().replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"));
    assert_eq!(checked(&[&leaf], &encrypted), Err(Unusable::EncryptedKey));
    assert_eq!(checked(&[&leaf], &Secret::new(leaf.pem.clone())), Err(Unusable::NoKey));
    assert_eq!(checked(&[&leaf], &Secret::new(pem("PRIVATE KEY", b"no key"))), Err(Unusable::KeyType));
}

#[test]
fn a_misordered_broken_or_damaged_chain_is_refused() {
    let [leaf, middle, root] = three();
    assert!(matches!(checked(&[&middle, &leaf], &leaf.key), Err(Unusable::Order(_))));
    assert!(matches!(checked(&[&leaf, &root, &middle], &leaf.key), Err(Unusable::Order(_))));
    assert!(matches!(checked(&[&leaf, &root], &leaf.key), Err(Unusable::Broken { .. })));
    let namesake = Made::ca("middle", Some(&root));
    assert!(matches!(checked(&[&leaf, &namesake], &leaf.key), Err(Unusable::Broken { .. })));
    assert_eq!(checked(&[], &leaf.key), Err(Unusable::NoCertificate));
    let cut = format!("{}{}", leaf.pem, &middle.pem[..200]);
    assert_eq!(check(&cut, &leaf.key, NOW).err(), Some(Unusable::Damaged(2)));
    let many: Vec<Made> = (0..=CHAIN_MAX).map(|_| Made::ca("root", None)).collect();
    assert_eq!(checked(&many.iter().collect::<Vec<_>>(), &leaf.key), Err(Unusable::TooLong));
}

#[test]
fn a_certificate_outside_its_dates_is_refused() {
    let [leaf, ..] = three();
    let at = |day: &str| check(&leaf.pem, &leaf.key, WallTime::parse(day).unwrap()).err();
    assert!(matches!(at("2026-12-31T23:59:59Z"), Some(Unusable::NotYetValid { .. })));
    assert_eq!(at("2027-01-01T00:00:00Z"), None);
    assert!(matches!(at("2027-04-01T00:00:01Z"), Some(Unusable::Expired { .. })));
}

#[test]
fn ed25519_and_a_certificate_for_clients_are_refused() {
    let edwards = || KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let root = Made::ca("root", None);
    let with_key = Made::new("db", edwards(), Some(&root), |_| {});
    assert_eq!(checked(&[&with_key], &with_key.key), Err(Unusable::Edwards));
    let signed = Made::server("db", &Made::new("root", edwards(), None, |_| {}));
    assert_eq!(checked(&[&signed], &signed.key), Err(Unusable::Edwards));
    let client = Made::new("db", pgstead_tls::generate_key().unwrap(), Some(&root), |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    assert_eq!(checked(&[&client], &client.key), Err(Unusable::NotForServers));
}

#[test]
fn a_key_in_the_place_of_the_certificate_is_named() {
    let [leaf, ..] = three();
    assert_eq!(check(leaf.key.expose(), &Secret::new(leaf.pem.clone()), NOW).err(), Some(Unusable::Swapped));
    assert_eq!(check(leaf.key.expose(), &leaf.key, NOW).err(), Some(Unusable::OnlyKey));
}
