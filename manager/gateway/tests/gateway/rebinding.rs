//! SCRAM logins while the gateway and the member have different certificates.

use crate::own_leaves::{Authority, OwnLeaves, named};
use crate::postgres::{PASSWORD, Postgres};
use crate::programs;
use crate::raw::{PROTOCOL_3_2, Raw};
use crate::world::eventually;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgstead_types::Secret;
use pgstead_types::trust::cluster::TrustStage;
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use ring::{digest, hmac, pbkdf2};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;

const WRONG: &str = "password authentication failed";
const FROM_HERE: &str = "/O=gateway/L=127.0.0.1";

/// A verifier whose salt is the same for every password.
fn verifier(password: &str) -> String {
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, 4096.try_into().unwrap(), b"salt", password.as_bytes(), &mut salted);
    let key = |name: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &salted), name.as_bytes());
    let stored_key = digest::digest(&digest::SHA256, key("Client Key").as_ref());
    format!("SCRAM-SHA-256$4096:c2FsdA==${}:{}", STANDARD.encode(stored_key), STANDARD.encode(key("Server Key")))
}

/// Logs `app` in with its right password and this binding. Returns whether Postgres refuses it with `code`.
async fn is_refused(cluster: &OwnLeaves, mechanism: &str, binding: ChannelBinding, code: &str) -> bool {
    let parameters = [("user", "app"), ("database", "postgres")];
    let mut raw = Raw::start(&cluster.world, &cluster.world.read_write(), PROTOCOL_3_2, &parameters).await;
    assert_eq!(raw.hear().await.unwrap().kind, b'v');
    assert_eq!(raw.hear().await.unwrap().body, b"\0\0\0\x0aSCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0");
    let mut scram = ScramSha256::new(PASSWORD.as_bytes(), binding);
    let length = u32::try_from(scram.message().len()).unwrap().to_be_bytes();
    let first = [mechanism.as_bytes(), b"\0", &length, scram.message()].concat();
    raw.say(&[(b'p', first.as_slice())]).await;
    let mut answer = raw.hear().await.unwrap();
    if answer.kind == b'R' {
        scram.update(&answer.body[4..]).unwrap();
        raw.say(&[(b'p', scram.message())]).await;
        answer = raw.hear().await.unwrap();
    }
    answer.is_error(code)
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_still_decides_every_login_and_no_daemon_is_needed() {
    let mut cluster = OwnLeaves::start().await;
    cluster.world.daemon = None;
    for binding in ["prefer", "require", "disable"] {
        assert_eq!(cluster.log_in(&format!("channel_binding={binding}")).await, Ok(FROM_HERE.into()));
    }
    assert_eq!(cluster.lookups(), 1, "the verifier is kept");

    cluster.assert_refuses("password=wrong", WRONG).await;
    assert!(cluster.postgres.logged().contains("password authentication failed for user \"app\""));
    let member_leaf = CertificateDer::from_pem_slice(cluster.member_leaf.certificate_pem.as_bytes()).unwrap();
    let of_member =
        ChannelBinding::tls_server_end_point(digest::digest(&digest::SHA384, &member_leaf).as_ref().to_vec());
    assert!(is_refused(&cluster, "SCRAM-SHA-256-PLUS", of_member, "28P01").await, "a binding for another certificate");
    assert!(is_refused(&cluster, "SCRAM-SHA-256", ChannelBinding::unrequested(), "28000").await, "a downgrade");

    cluster.postgres.sql("alter role app valid until '2001-01-01'").await;
    cluster.assert_refuses("", WRONG).await;
    cluster.postgres.sql("alter role app valid until 'infinity'").await;
    cluster.assert_admits("").await;

    cluster.postgres.sql(&format!("alter role app password '{}'", verifier("second"))).await;
    cluster.assert_admits("password=second").await;
    cluster.assert_refuses("", WRONG).await;
    cluster.postgres.sql(&format!("alter role app password '{}'", verifier("third"))).await;
    cluster.assert_refuses("password=second", WRONG).await;
    eventually("a new password with the old salt works", async || cluster.log_in("password=third").await.is_ok()).await;

    cluster.assert_refuses(r"user=o\'néw", WRONG).await;
    cluster.postgres.sql(&format!("create role \"o'néw\" login password '{PASSWORD}'")).await;
    cluster.assert_admits(r"user=o\'néw").await;
    cluster.assert_refuses("user=pgstead_gateway channel_binding=prefer", "certificate authentication failed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_login_fails_while_both_certificates_are_renewed() {
    let mut cluster = OwnLeaves::start().await;
    let (script, conninfo) = (cluster.file("select.sql", "select 1"), cluster.conninfo(""));
    let args = ["-n", "-C", "-c", "4", "-T", "2", "-f", &script, &conninfo];
    let logins = tokio::spawn(programs::client_owned("pgbench", &args));
    let mut renewals = 0;
    while renewals == 0 || !logins.is_finished() {
        // The member's host has a clock that is years off.
        let mut params = named("member");
        let year = [2001, 2090][renewals % 2];
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(year, 1, 1), rcgen::date_time_ymd(year, 2, 1));
        let leaf = cluster.ca.sign(&params);
        cluster.postgres.reload(&[("server.crt", &leaf.certificate_pem), ("server.key", &leaf.key_pem)]).await;
        let leaf = cluster.ca.sign(&named("gateway"));
        let key_pem = Secret::new(leaf.key_pem);
        cluster.world.push(|route| (route.certificate_pem, route.key_pem) = (leaf.certificate_pem, key_pem)).await;
        renewals += 1;
    }
    let output = logins.await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.assert_admits("").await;
    assert_eq!(cluster.lookups(), 1, "four first logins at once share one look-up");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_login_needs_only_one_connection_slot() {
    let cluster = OwnLeaves::start_with(&["max_connections=1", "superuser_reserved_connections=0"], |_| {}).await;
    // The session that made the roles may still have the slot.
    eventually("the client gets the only slot", async || cluster.log_in("").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_a_client_certificate_only_when_they_can_check_it() {
    let mut cluster = OwnLeaves::start_with(&[], |options| options.hold = Duration::from_millis(200)).await;
    cluster.world.push(|route| route.access.stage = TrustStage::Shared).await;
    assert_eq!(cluster.log_in("channel_binding=disable").await, Ok(String::new()));
    cluster.assert_refuses("", "channel binding check failed").await;
    assert_eq!(cluster.lookups(), 0);
    cluster.world.push(|route| route.access.stage = TrustStage::BothTrusted).await;
    assert_eq!(cluster.log_in("").await, Ok(String::new()));
    cluster.world.push(|route| route.access.stage = TrustStage::OwnLeaves).await;
    assert_eq!(cluster.log_in("").await, Ok(FROM_HERE.into()));

    cluster.postgres.reload(&[("roots.crt", &Authority::new("node n2").pem)]).await;
    assert_eq!(cluster.log_in("").await, Ok(String::new()), "the member has not loaded this node's root");
    cluster.assert_refuses("user=other", "cannot read the role's SCRAM verifier").await;
    cluster.set_rules(serde_json::json!({ "allow": [{ "roles": ["app"] }] })).await;
    cluster.assert_refuses("", "does not trust this node's key yet").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_member_gives_the_verifier_if_the_leader_lacks_this_nodes_root() {
    // A login that waited for the whole hold would outlast the test's patience.
    let mut cluster = OwnLeaves::start_with(&[], |options| options.hold = Duration::from_secs(3600)).await;
    cluster.postgres.reload(&[("roots.crt", &Authority::new("node n2").pem)]).await;
    cluster.assert_refuses("", "connect through the gateway of that host").await;

    let hba = "local all postgres trust\nhostssl postgres pgstead_gateway all cert\n";
    let files = [("pg_hba.conf", hba), ("roots.crt", cluster.root_pem.as_str())];
    let other = Postgres::start_with_files(&cluster.member_leaf, &["ssl_ca_file=roots.crt"], &files).await;
    let verifier = cluster.postgres.sql("select rolpassword from pg_authid where rolname = 'app'").await;
    other.sql(&format!("create role pgstead_gateway login superuser; create role app password '{verifier}'")).await;
    cluster.world.push(|route| route.replicas = vec![other.endpoint()]).await;
    assert_eq!(cluster.log_in("").await, Ok(String::new()));
    cluster.assert_refuses("password=wrong", WRONG).await;
}
