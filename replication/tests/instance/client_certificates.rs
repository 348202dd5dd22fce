//! Tests which client certificates a member accepts once it trusts node keys, and the role with which gateways read verifiers.

use crate::support::*;
use pgstead_replication::instance::{EarlierLogins, TrustedIssuers};
use pgstead_types::Secret;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

type Root = CertifiedIssuer<'static, KeyPair>;

fn subject(parts: &[(DnType, &str)]) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    parts.iter().for_each(|(kind, value)| params.distinguished_name.push(kind.clone(), *value));
    params
}

fn node_root() -> Root {
    let mut params = subject(&[(DnType::CommonName, "node")]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, pgstead_tls::generate_key().unwrap()).unwrap()
}

async fn trust(member: &Member, roots: String) {
    let mut config = (*member.instance.config()).clone();
    config.tls.client_roots_pem = Some(roots);
    member.instance.set_config(config);
    assert!(!member.instance.has_loaded_config());
    member.instance.reload().await.unwrap();
}

fn certify(root: &Root, key_pem: &Secret, member: &Member) -> String {
    let params = subject(&[(DnType::CommonName, &format!("{}.e1", member.incarnation()))]);
    params.signed_by(&KeyPair::from_pem(key_pem.expose()).unwrap(), root).unwrap().pem()
}

#[tokio::test]
async fn a_certificate_from_the_clusters_ca_stops_streaming_when_only_node_keys_are_trusted() {
    let (cluster, node) = (Cluster::new(), node_root());
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let (admin, app) = (leader.admin().await, leader.app().await.unwrap());
    let issuers = "SELECT string_agg(issuer_dn, ' ') FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)";
    let end_others = async |prefix: Option<&str>| {
        let trusted = TrustedIssuers { names: ["/CN=node".to_string()].into(), prefix: prefix.map(str::to_string) };
        let mut earlier = EarlierLogins::default();
        let ended = async || leader.instance.end_untrusted_sessions(&trusted, &mut earlier).await.ok()?.then_some(());
        until("no untrusted session is left", ended).await;
    };

    trust(&leader, node.pem()).await;
    end_others(Some("/CN=test cluster")).await;
    assert_eq!(value(&admin, issuers).await, "/CN=test cluster CA", "a stream outlives the reload");
    end_others(None).await;
    until("the leader refuses the CA's certificate", async || standby.log().contains("unknown ca").then_some(())).await;
    assert_eq!(value(&admin, issuers).await, "");

    let held = standby.instance.upstream_certificate().unwrap().unwrap();
    let signed = certify(&node, &held.key_pem, &standby);
    assert!(standby.instance.replace_upstream_certificate(&held, &signed).await.unwrap());
    app.batch_execute("CREATE TABLE rows (id int)").await.unwrap();
    end_others(None).await;
    assert_eq!(value(&admin, issuers).await, "/CN=node");

    // A promise removes the certificate, and a late replacement must not bring it back.
    standby.instance.cut_upstream().await.unwrap();
    assert!(!standby.instance.replace_upstream_certificate(&held, &signed).await.unwrap());
    assert!(!standby.instance.config().run_dir.join("tls/epoch1.crt").exists());
}

/// Logs in as the gateways' role with a certificate of this subject, and reads the owner's verifier.
async fn look_up(member: &Member, root: &Root, parts: &[(DnType, &str)]) -> Result<String, tokio_postgres::Error> {
    let key = pgstead_tls::generate_key().unwrap();
    let cert = subject(parts).signed_by(&key, root).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(member.instance.config().tls.ca_pem.as_bytes()).unwrap()).unwrap();
    let tls = rustls::ClientConfig::builder_with_provider(pgstead_tls::PROVIDER.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(
            vec![cert.der().clone()],
            PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap(),
        )
        .unwrap();
    let mut options = tokio_postgres::Config::new();
    options.host("127.0.0.1").port(member.port()).user("pgstead_gateway").dbname("postgres");
    options.ssl_mode(tokio_postgres::config::SslMode::Require);
    let (client, connection) = options.connect(tokio_postgres_rustls::MakeRustlsConnect::new(tls)).await?;
    tokio::spawn(connection);
    Ok(client.query_one("SELECT rolpassword FROM pg_catalog.pg_authid WHERE rolname = 'app'", &[]).await?.get(0))
}

async fn gateways_read_verifiers(newer: bool) {
    let (cluster, node) = (Cluster::new(), node_root());
    let leader = cluster.member(1).await;
    if newer {
        leader.use_newer_postgres();
    }
    cluster.begin(&leader, &[], 0).await;
    trust(&leader, node.pem()).await;
    let gateway = [(DnType::OrganizationName, "gateway"), (DnType::CommonName, "pgstead_gateway")];
    let reads = async |when: &str| {
        let verifier = look_up(&leader, &node, &gateway).await.unwrap_or_else(|error| panic!("{when}: {error:?}"));
        assert!(verifier.starts_with("SCRAM-SHA-256$"), "{when}");
    };
    reads("in a new cluster").await;
    assert!(look_up(&leader, &node, &gateway[1..]).await.is_err(), "the whole subject must match");

    // The data of an older release has no such role.
    let admin = leader.login_locally("app").await;
    admin.batch_execute("DROP DATABASE postgres WITH (FORCE)").await.unwrap();
    admin.batch_execute("DROP ROLE pgstead_gateway").await.unwrap();
    assert!(!retry_if_slow(async || leader.instance.has_gateway_role().await).await);
    retry_if_slow(async || leader.instance.ensure_gateway_role_once().await).await;
    reads("after the role and its database were dropped").await;

    let changes = "ALTER ROLE pgstead_gateway NOLOGIN SUPERUSER PASSWORD 'known'; GRANT pg_read_all_data TO pgstead_gateway; \
                   GRANT pgstead_gateway TO app; REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; \
                   ALTER DATABASE postgres SET session_preload_libraries = missing";
    admin.batch_execute(changes).await.unwrap();
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let has_more = "SELECT rolsuper OR rolpassword IS NOT NULL OR pg_has_role(oid, 'pg_read_all_data', 'MEMBER') \
                    OR pg_has_role('app', oid, 'MEMBER') FROM pg_authid WHERE rolname = 'pgstead_gateway'";
    assert_eq!(value(&admin, has_more).await, "f");
    let reads_statistics = "SELECT pg_has_role('pgstead_gateway', 'pg_read_all_stats', 'USAGE')";
    assert_eq!(value(&admin, reads_statistics).await, "t", "a standby's timeline needs this membership");

    // Clients wait during this check, so it leaves the details of a usable role to the upkeep.
    admin.batch_execute("ALTER ROLE pgstead_gateway CREATEDB").await.unwrap();
    retry_if_slow(async || leader.instance.ensure_gateway_role_once().await).await;
    assert_eq!(value(&admin, "SELECT rolcreatedb FROM pg_roles WHERE rolname = 'pgstead_gateway'").await, "t");
    assert!(retry_if_slow(async || leader.instance.has_gateway_role().await).await);
    drop(admin);

    let clients = leader.take_every_connection().await;
    reads("while clients have all their connections").await;
    drop(clients);
    leader.instance.hold_clients().await.unwrap();
    reads("while clients are held back").await;
}

#[tokio::test]
async fn gateways_read_verifiers_whatever_is_done_to_their_role() {
    gateways_read_verifiers(false).await;
}

#[tokio::test]
async fn gateways_read_verifiers_whatever_is_done_to_their_role_on_a_newer_postgres() {
    gateways_read_verifiers(true).await;
}
