//! Checks a user's certificate against the cluster's server names, describes it, and warns before it expires.

use crate::admin_requests::server_names::{self, node_at};
use crate::pki::summary::Summary;
use crate::pki::supplied;
use pgstead_api::backend::Rejected;
use pgstead_api::certificates::CertificateBody;
use pgstead_api::view::CertificateView;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::text::shortened;
use pgstead_types::trust::cluster::{OwnCertificate, Remaining};
use pgstead_types::{Finding, FindingCode, WallTime};
use std::net::IpAddr;

fn invalid(why: String) -> Rejected {
    Rejected::Invalid { why }
}

fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
}

pub fn check(
    record: &Record,
    cluster: &ClusterRecord,
    body: &CertificateBody,
    now: WallTime,
) -> Result<OwnCertificate, Rejected> {
    let checked = supplied::check(&body.chain_pem, &body.key_pem, now).map_err(|why| invalid(why.to_string()))?;
    let certificate = OwnCertificate { without_sni: body.without_sni, ..checked.certificate };
    let (name, wanted) = (&cluster.spec.name, &cluster.spec.tls.names);
    server_names::check(record, &cluster.spec)?;
    if let Some(node) = certificate.names.iter().filter(|one| !is_address(one)).find_map(|one| node_at(record, one)) {
        return Err(invalid(format!(
            "the certificate names {}, the host of node {}. Gateways never present it for that name, because saved \
             connection strings trust the cluster's CA there; expected a certificate for the names in tls.names only",
            node.host, node.name
        )));
    }
    let covered = certificate.covered(wanted);
    if covered.is_empty() {
        let list = |names: &[String]| if names.is_empty() { "none".to_string() } else { shortened(&names.join(", ")) };
        return Err(invalid(format!(
            "the certificate covers no server name of cluster {name}. Its subject alternative names: {}. The cluster's \
             server names: {}. Set them with `pgstead cluster update {name} --server-name NAME`",
            list(&certificate.names),
            list(wanted)
        )));
    }
    if !certificate.without_sni && covered.iter().all(|one| is_address(one)) {
        return Err(invalid(
            "the certificate covers only IP addresses of the cluster, and clients send no server name when they connect \
             to an address; add --default to present it to them"
                .to_string(),
        ));
    }
    Ok(certificate)
}

pub fn view(cluster: &ClusterRecord, certificate: &OwnCertificate) -> Result<CertificateView, Rejected> {
    let unreadable = || Rejected::Internal { why: "the recorded certificate cannot be read".into() };
    let Summary { subject, issuer, sha256, .. } = Summary::of_pem(&certificate.chain_pem).ok_or_else(unreadable)?;
    let presented_for = certificate.covered(&cluster.spec.tls.names);
    let mut warnings = Vec::new();
    for name in cluster.spec.tls.names.iter().filter(|name| !presented_for.contains(name)) {
        warnings
            .push(format!("the certificate does not cover {name}; that name keeps a certificate of the cluster's CA"));
    }
    if certificate.root_pem.is_none() && certificate.chain_pem.matches("BEGIN CERTIFICATE").count() == 1 {
        warnings.push(format!("the chain has no intermediates, so clients must trust {issuer} directly"));
    }
    if certificate.without_sni {
        let text = "clients that reach a gateway by an IP address get this certificate too, so strings with the \
                    nodes' addresses and the cluster's CA fail";
        warnings.push(text.to_string());
    }
    Ok(CertificateView {
        subject,
        issuer,
        sha256,
        not_before: certificate.not_before.to_string(),
        not_after: certificate.not_after.to_string(),
        names: certificate.names.clone(),
        presented_for,
        without_sni: certificate.without_sni,
        warnings,
    })
}

pub fn findings(record: &Record, now: WallTime) -> Vec<Finding> {
    let each = record.clusters.values().filter_map(|cluster| {
        let certificate = cluster.secrets.trust.certificate.as_ref()?;
        let (name, until) = (&cluster.spec.name, certificate.not_after);
        let renew = format!("set a renewed one with `pgstead cluster certificate set {name} --cert FILE --key FILE`");
        let finding = match certificate.remaining(now) {
            Remaining::Enough => return None,
            Remaining::Little => Finding::warning(
                FindingCode::CertificateExpiring,
                format!("your certificate for cluster {name} expires at {until}; {renew}"),
            ),
            Remaining::Expired => Finding::error(
                FindingCode::CertificateExpired,
                format!(
                    "your certificate for cluster {name} expired at {until}, so clients that use its names refuse to \
                     connect; {renew}. Replication and strings with the nodes' hosts are not affected"
                ),
            ),
        };
        Some(finding.on_cluster(cluster.id))
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{app, node, record};
    use super::*;
    use crate::pki::supplied::tests::{Made, NOW};

    fn with_names(names: &[&str]) -> (Record, ClusterRecord) {
        let mut record = record();
        record.nodes.get_mut(&node(1)).unwrap().host = "db1.example.com".into();
        let mut cluster = record.clusters[&app(&record)].clone();
        cluster.spec.tls.names = names.iter().map(ToString::to_string).collect();
        (record, cluster)
    }

    fn set(names: &[&str], certified: &str, without_sni: bool) -> Result<OwnCertificate, String> {
        let (record, cluster) = with_names(names);
        let made = Made::server(certified, &Made::ca("root", None));
        let body = CertificateBody { chain_pem: made.pem, key_pem: made.key, without_sni };
        check(&record, &cluster, &body, NOW).map_err(|why| why.to_string())
    }

    #[test]
    fn a_certificate_must_cover_a_server_name_and_name_no_node() {
        set(&["db.example.com"], "*.example.com", false).unwrap();
        set(&["10.9.0.1"], "10.9.0.1", true).unwrap();
        for (names, certified, said) in [
            (&[][..], "db.example.com", "--server-name"),
            (&["db.example.org"][..], "db.example.com", "covers no server name"),
            (&["db1.example.com"][..], "*.example.com", "is the host of node n1"),
            (&["db.example.com"][..], "db1.example.com", "the host of node n1"),
            (&["10.9.0.1"][..], "10.9.0.1", "--default"),
        ] {
            let why = set(names, certified, false).unwrap_err();
            assert!(why.contains(said), "{why}");
        }
    }

    #[test]
    fn a_name_that_is_not_covered_is_told() {
        let names = ["db.example.com", "db.example.org"];
        let view = view(&with_names(&names).1, &set(&names, names[0], false).unwrap()).unwrap();
        assert_eq!(view.presented_for, names[..1]);
        assert!(view.warnings[0].contains("does not cover db.example.org"), "{:?}", view.warnings);
    }

    #[test]
    fn the_last_fifth_of_its_life_is_a_warning_and_its_end_an_error() {
        let (mut record, mut cluster) = with_names(&["db.example.com"]);
        cluster.secrets.trust.certificate = set(&["db.example.com"], "db.example.com", false).ok();
        record.clusters.insert(cluster.id, cluster);
        let code =
            |at: &str| findings(&record, WallTime::parse(at).unwrap()).pop().map(|finding| finding.code.to_string());
        assert_eq!(code("2027-03-13T23:59:59Z"), None);
        assert_eq!(code("2027-03-14T00:00:00Z").as_deref(), Some("certificate_expiring"));
        assert_eq!(code("2027-04-01T00:00:01Z").as_deref(), Some("certificate_expired"));
    }
}
