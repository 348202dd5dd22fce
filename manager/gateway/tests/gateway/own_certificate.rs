//! The user's own certificate, and the gateway's report of trust.

use crate::own_leaves::{Authority, OwnLeaves, named, own_dn};
use crate::programs;
use crate::world::eventually;
use pgstead_types::Secret;
use pgstead_types::routes::GatewayReport;
use pgstead_types::trust::cluster::OwnCertificate;

const BY_NAME: &str = "host=db.example.com hostaddr=127.0.0.1";

fn own(chain_pem: &str, key_pem: &str) -> OwnCertificate {
    OwnCertificate { chain_pem: chain_pem.into(), key_pem: Secret::new(key_pem), ..OwnCertificate::default() }
}

fn report(cluster: &OwnLeaves) -> GatewayReport {
    serde_json::from_value(cluster.world.daemon.as_ref().unwrap().last_heard()).unwrap()
}

fn distrusting(cluster: &OwnLeaves) -> Vec<String> {
    report(cluster).distrusting.values().flatten().map(|client| client.address.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_name_chooses_the_certificate_and_any_digest_binds() {
    let mut cluster = OwnLeaves::start().await;
    let (session, _connection) = cluster.connect_from(1, "app").await.unwrap();
    let company = Authority::new("company CA");
    let mut params = named("db");
    params.subject_alt_names.push(rcgen::SanType::DnsName("db.example.com".try_into().unwrap()));
    let signed = company.sign(&params);
    let certificate = own(&signed.certificate_pem, &signed.key_pem);
    cluster.world.routes.clusters[0].access.names = vec!["db.example.com".into()];
    cluster.world.routes.trust_serial = 7;
    cluster.world.push(|route| route.access.own_certificate = Some(certificate.clone())).await;
    assert_eq!(
        report(&cluster),
        GatewayReport { form: pgstead_types::record::FORM, trust_serial: 7, ..Default::default() }
    );

    let trusts_company = format!("sslrootcert={}", cluster.file("company.pem", &company.pem));
    let by_name = format!("{BY_NAME} {trusts_company}");
    cluster.assert_admits(&by_name).await;
    cluster.assert_admits("").await;
    cluster.assert_admits("host=localhost hostaddr=127.0.0.1").await;

    // Only a client that refuses the cluster's CA is listed.
    cluster.assert_refuses(BY_NAME, "certificate verify failed").await;
    let ours = std::mem::replace(&mut cluster.world.certificates.ca_pem, company.pem.clone());
    assert!(cluster.connect_from(7, "app").await.is_err());
    cluster.world.certificates.ca_pem = ours;
    eventually("the first address is listed", async || distrusting(&cluster) == ["127.0.0.7"]).await;
    cluster.assert_refuses(&trusts_company, "certificate verify failed").await;
    eventually("psql's address is listed", async || distrusting(&cluster) == ["127.0.0.7", "127.0.0.1"]).await;

    let for_all = OwnCertificate { without_sni: true, ..certificate };
    cluster.world.push(|route| route.access.own_certificate = Some(for_all)).await;
    cluster.assert_admits(&trusts_company).await;
    cluster.assert_admits("host=localhost hostaddr=127.0.0.1").await;

    cluster.world.routes.trust_serial = 8;
    let wrong_key = own(&signed.certificate_pem, &cluster.member_leaf.key_pem);
    cluster.world.push(|route| route.access.own_certificate = Some(wrong_key)).await;
    assert_eq!(report(&cluster).trust_serial, 7);
    cluster.assert_admits(&by_name).await;

    let rsa = programs::openssl(&["genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048"]);
    let unverified = format!("{BY_NAME} sslmode=require sslrootcert=/nonexistent");
    for (key, options) in [
        (&rsa, &["-sha1", "-sha224", "-sha256", "-sha384", "-sha512", "-sha384 -sigopt rsa_padding_mode:pss"][..]),
        (&signed.key_pem, &["-sha1", "-sha224", "-sha256", "-sha512"][..]),
    ] {
        let key_file = cluster.file("own.key", key);
        for option in options {
            let mut args = vec!["req", "-x509", "-subj", "/CN=db.example.com", "-key", &key_file];
            args.extend(option.split(' '));
            let chain = programs::openssl(&args);
            cluster.world.routes.trust_serial += 1;
            cluster.world.push(|route| route.access.own_certificate = Some(own(&chain, key))).await;
            assert_eq!(report(&cluster).trust_serial, cluster.world.routes.trust_serial, "{option}");
            assert_eq!(cluster.log_in(&unverified).await.map(drop), Ok(()), "{option}");
        }
    }
    assert_eq!(own_dn(&session).await, "/O=gateway/L=127.0.0.1", "the session has outlived all certificates");
}
