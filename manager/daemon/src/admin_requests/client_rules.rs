//! Checks a spec's `[clients]` and `[tls]` before they are recorded.

use pgstead_api::backend::Rejected;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::clients::ClientRules;
use pgstead_types::trust::cluster::TrustStage;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// Refuses `[clients]` and `[tls]` for a cluster whose gateways or members could not enforce them, and CAs that do not parse.
pub(crate) fn check_spec(spec: &ClusterSpec, stage: TrustStage) -> Result<(), Rejected> {
    check_certificates(&spec.clients).map_err(|why| Rejected::Invalid { why })?;
    if stage == TrustStage::NodeKeys || (spec.clients.is_default() && spec.tls.is_default()) {
        return Ok(());
    }
    let table = if spec.clients.is_default() { "[tls]" } else { "[clients]" };
    Err(Rejected::Conflict {
        why: format!(
            "cluster {} cannot have {table} until its hosts sign their own certificates. That happens automatically when every \
             host is reachable and runs this version of pgstead, also in its gateway; `pgstead status` shows what is missing",
            spec.name
        ),
    })
}

fn check_certificates(rules: &ClientRules) -> Result<(), String> {
    let texts = [("client_ca", rules.client_ca.as_ref()), ("ldap.ca", rules.ldap.as_ref().map(|ldap| &ldap.ca))];
    for (key, text) in texts {
        let Some(text) = text else { continue };
        let mut roots = rustls::RootCertStore::empty();
        let all_parse =
            CertificateDer::pem_slice_iter(text.as_bytes()).all(|read| read.is_ok_and(|der| roots.add(der).is_ok()));
        if !all_parse || roots.is_empty() {
            let number = roots.len() + 1;
            return Err(format!(
                "clients.{key}: certificate {number} is damaged or incomplete; expected the whole content of the CA's PEM file"
            ));
        }
    }
    if rules.client_ca.as_deref().is_some_and(|text| !has_issuer(text)) {
        return Err("clients.client_ca: it has no certificate of a CA, so no client could log in; expected the certificate of the CA \
                    that signed the clients' certificates"
            .into());
    }
    Ok(())
}

/// A gateway looks for the issuer of a client's certificate. That is a CA, or the certificate itself if it is self-signed.
fn has_issuer(text: &str) -> bool {
    CertificateDer::pem_slice_iter(text.as_bytes()).flatten().any(|der| {
        x509_parser::parse_x509_certificate(&der)
            .is_ok_and(|(_, parsed)| parsed.is_ca() || parsed.subject().as_raw() == parsed.issuer().as_raw())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_ca(pem: &str) -> ClusterSpec {
        let clients = ClientRules { client_ca: Some(pem.to_string()), ..ClientRules::default() };
        ClusterSpec { clients, ..ClusterSpec::named("app") }
    }

    fn ca() -> String {
        rcgen::generate_simple_self_signed(["ca".to_string()]).unwrap().cert.pem()
    }

    #[test]
    fn rules_and_names_wait_for_the_last_stage() {
        let mut named = ClusterSpec::named("app");
        check_spec(&named, TrustStage::Shared).unwrap();
        named.tls.names.push("db.example.com".to_string());
        for spec in [named, with_ca(&ca())] {
            assert!(matches!(check_spec(&spec, TrustStage::OwnLeaves), Err(Rejected::Conflict { .. })));
            check_spec(&spec, TrustStage::NodeKeys).unwrap();
        }
    }

    #[test]
    fn a_clients_certificate_is_no_client_ca() {
        let key = || pgstead_tls::generate_key().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "etl");
        let issuer = rcgen::Issuer::new(rcgen::CertificateParams::default(), key());
        let leaf = params.signed_by(&key(), &issuer).unwrap().pem();
        let refused = check_spec(&with_ca(&leaf), TrustStage::NodeKeys).unwrap_err().to_string();
        assert!(refused.contains("no certificate of a CA"), "{refused}");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let intermediate = params.signed_by(&key(), &issuer).unwrap().pem();
        check_spec(&with_ca(&intermediate), TrustStage::NodeKeys).unwrap();
    }

    #[test]
    fn a_damaged_certificate_is_named_by_its_number() {
        for second in
            ["-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "-----BEGIN CERTIFICATE-----\nAAAA\n"]
        {
            let refused = check_spec(&with_ca(&(ca() + second)), TrustStage::NodeKeys).unwrap_err().to_string();
            assert!(refused.contains("clients.client_ca: certificate 2"), "{refused}");
        }
    }
}
