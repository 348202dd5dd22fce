//! Creates the CAs of the deployment and of clusters, and the entry that announces a successor.

use super::error::PkiError;
use super::parts::{Pair, named, random_bytes};
use super::validity::set_dates;
use pgstead_types::record::Record;
use pgstead_types::trust::authority::DEPLOYMENT_CA_PREFIX;
use pgstead_types::trust::change::TrustChange;
use pgstead_types::{ClusterId, DeploymentId, Secret, WallTime};
use rcgen::{BasicConstraints, DnType, IsCa, KeyUsagePurpose};

const DAY_SECONDS: i64 = 24 * 3600;
/// A CA is valid from this many days ago, like the certificates that it signs.
const DAYS_BACK: i64 = 7;
/// Ten years. A disk that was discarded long ago then holds no usable key.
const DAYS_AHEAD: i64 = 3653;

pub fn ca_name(deployment: DeploymentId) -> String {
    format!("{DEPLOYMENT_CA_PREFIX}{deployment}")
}

pub fn cluster_ca_name(cluster: &str) -> String {
    format!("{}{cluster}", super::cluster::CA_NAME)
}

/// Creates a key and a self-signed CA certificate.
pub fn make_ca_at(common_name: &str, now: WallTime) -> Result<Pair, PkiError> {
    let mut params = named(common_name)?;
    // Some clients find an issuer by its name alone, so the two CAs of a bundle need different names.
    let day: String = now.to_string().chars().take(10).collect();
    let random: String = random_bytes()[..4].iter().map(|byte| format!("{byte:02x}")).collect();
    params.distinguished_name.push(DnType::OrganizationalUnitName, format!("{day} {random}"));
    let second = now.0 / 1000;
    set_dates(&mut params, second - DAYS_BACK * DAY_SECONDS, second + DAYS_AHEAD * DAY_SECONDS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    let key = pgstead_tls::generate_key()?;
    let cert = params.self_signed(&key)?;
    Ok(Pair { cert_pem: cert.pem(), key_pem: Secret::new(key.serialize_pem()) })
}

/// Creates the successor of a cluster's CA, or of the deployment's. `replaces` is the serial of an announcement to replace.
pub fn announcement(
    record: &Record,
    cluster: Option<ClusterId>,
    replaces: Option<u64>,
    now: WallTime,
) -> Result<TrustChange, PkiError> {
    // The record refuses the entry if the cluster or the deployment is missing.
    let name = match cluster.and_then(|id| record.clusters.get(&id)) {
        Some(held) => cluster_ca_name(&held.spec.name),
        None => ca_name(record.deployment.as_ref().map(|deployment| deployment.id).unwrap_or_default()),
    };
    let Pair { cert_pem, key_pem } = make_ca_at(&name, now)?;
    Ok(TrustChange::AnnounceCa { cluster, cert_pem, key_pem, replaces })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::summary::Summary;

    #[test]
    fn a_ca_lasts_from_a_week_ago_for_ten_years_under_a_name_of_its_own() {
        let now = WallTime::parse("2027-03-10T12:00:00Z").unwrap();
        let make = || Summary::of_pem(&make_ca_at("pgstead cluster app", now).unwrap().cert_pem).unwrap();
        let (one, other) = (make(), make());
        assert_eq!(one.not_before, WallTime::parse("2027-03-03T12:00:00Z").unwrap());
        assert_eq!(one.not_after, WallTime::parse("2037-03-10T12:00:00Z").unwrap());
        assert!(one.subject.starts_with("CN=pgstead cluster app, OU=2027-03-10 "), "{}", one.subject);
        assert_ne!(one.subject, other.subject);
    }
}
