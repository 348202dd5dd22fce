//! The table `[clients]` at the gateway: rules by address, role and database, plain text, and the methods.

use crate::own_leaves::{Authority, OwnLeaves, connector, named, own_dn};
use crate::postgres::REFUSED;
use crate::programs;
use crate::world::{Certificates, code, eventually, soon};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const PLAIN: &str = "sslmode=disable channel_binding=prefer";
const NO_RULE: &str = "no rule in [clients] admits";

#[tokio::test(flavor = "multi_thread")]
async fn rules_judge_the_real_address_and_end_the_sessions_that_they_refuse() {
    let mut cluster = OwnLeaves::start_with(&[], |options| options.hold = Duration::from_secs(600)).await;
    let (kept, _connection) = cluster.connect_from(7, "app").await.unwrap();
    let (ended, its_end) = cluster.connect_from(8, "app").await.unwrap();
    assert_eq!(own_dn(&kept).await, "/O=gateway/L=127.0.0.7");
    assert_eq!(own_dn(&ended).await, "/O=gateway/L=127.0.0.8");

    let allow = json!([
        { "from": ["127.0.0.7/32"] },
        { "from": ["127.0.0.1/32"], "roles": ["app", "erp", "ann"], "databases": ["postgres"], "tls": "optional" },
        { "roles": ["etl"] },
    ]);
    cluster.set_rules(json!({ "allow": allow, "methods": { "erp": "md5" } })).await;
    let end = soon("the refused session ends", its_end).await.unwrap().expect_err("it is told why");
    assert_eq!(code(&end), "57P01", "{end:?}");
    assert!(end.as_db_error().unwrap().message().contains(NO_RULE), "{end:?}");
    assert_eq!(code(&cluster.connect_from(8, "app").await.expect_err("no rule")), "28000");
    cluster.assert_admits("").await;
    cluster.assert_refuses("dbname=template1", NO_RULE).await;
    cluster.assert_refuses("user=other", NO_RULE).await;

    // The hop to the member has TLS, or it would show no subject.
    assert_eq!(cluster.log_in(PLAIN).await, Ok("/O=gateway/L=127.0.0.1".into()));
    cluster.assert_refuses(&format!("{PLAIN} password=wrong"), "password authentication failed").await;
    cluster.assert_admits(&format!("{PLAIN} user=erp")).await;
    cluster.assert_admits("user=erp channel_binding=prefer").await;
    cluster.assert_refuses(&format!("{PLAIN} user=etl"), "requires TLS").await;

    // For `ann`, `etl` and `refused`, the member has other lines than this gateway's routes say.
    cluster.assert_refuses(&format!("{PLAIN} user=ann"), "would send the password unencrypted").await;
    cluster.assert_refuses("user=etl channel_binding=prefer", "certificate authentication failed").await;
    let rejected = soon("the rejection is no hold", cluster.connect_from(7, REFUSED)).await.expect_err("no session");
    assert!(code(&rejected) == "28000" && rejected.as_db_error().unwrap().message().contains("pg_hba.conf"));

    cluster.set_rules(json!({ "allow": allow, "methods": { "ann": "ldap" } })).await;
    cluster.assert_admits("user=ann channel_binding=prefer").await;
    cluster.assert_refuses(&format!("{PLAIN} user=ann"), "requires TLS").await;

    let cancel = kept.cancel_token();
    let sleep = tokio::spawn(async move { kept.batch_execute("select pg_sleep(600)").await });
    let sleepers = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";
    eventually("the kept session sleeps", async || cluster.postgres.sql(sleepers).await == "1").await;
    cancel.cancel_query_raw(cluster.dial(7).await, connector(cluster.world.rustls_client())).await.unwrap();
    assert_eq!(code(&soon("the cancel arrives", sleep).await.unwrap().unwrap_err()), "57014");

    cluster.world.lead(None).await;
    let refusal = soon("a refusal needs no member", cluster.connect_from(8, "app")).await.expect_err("no rule");
    assert_eq!(code(&refusal), "28000");
}

#[tokio::test]
async fn a_leader_that_is_cut_off_does_not_blame_the_rules() {
    // Longer than the time after which a rejection would count as final.
    let mut cluster = OwnLeaves::start_with(&[], |options| options.hold = Duration::from_secs(3)).await;
    cluster.world.routes.network.lines.misses_most_voters = true;
    cluster.set_rules(json!({ "methods": { "erp": "md5" } })).await;
    let held = cluster.connect_from(7, REFUSED).await.expect_err("no session");
    let told = held.as_db_error().unwrap();
    assert!(code(&held) == "57P03" && !told.message().contains("pg_hba"), "{told}");
    assert!(told.hint().unwrap().contains("cut off"), "{told}");
}

/// libpq's options for a login as `user` with this certificate.
fn showing(cluster: &OwnLeaves, user: &str, certificate: &Certificates) -> String {
    let (file, key) =
        (cluster.file("client.crt", &certificate.certificate_pem), cluster.file("client.key", &certificate.key_pem));
    format!("user={user} sslcert={file} sslkey={key} channel_binding=prefer")
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_certificate_with_the_roles_name_replaces_a_password() {
    let mut cluster = OwnLeaves::start().await;
    let company = Authority::new("company CA");
    cluster.set_rules(json!({ "methods": { "etl": "cert" }, "client_ca": company.pem })).await;
    let valid = company.sign(&named("etl"));
    for version in ["TLSv1.2", "TLSv1.3"] {
        let options = format!("{} ssl_max_protocol_version={version}", showing(&cluster, "etl", &valid));
        assert_eq!(cluster.log_in(&options).await, Ok("/O=gateway/L=127.0.0.1/CN=etl".into()));
    }
    cluster.assert_refuses("user=etl", "the client sent none").await;

    let dated = |year| {
        let mut params = named("etl");
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(year, 1, 1), rcgen::date_time_ymd(year, 2, 1));
        company.sign(&params)
    };
    // Without extensions, OpenSSL 3.0 makes a certificate of version 1, which rustls cannot read.
    let key_file = cluster.file("old.key", &valid.key_pem);
    let request = cluster.file("old.csr", &programs::openssl(&["req", "-new", "-subj", "/CN=etl", "-key", &key_file]));
    let certificate_pem = programs::openssl(&["x509", "-req", "-in", &request, "-signkey", &key_file]);
    for (certificate, reason) in [
        (company.sign(&named("app")), "its common name is not the role's name"),
        (dated(2001), "it has expired"),
        (dated(2090), "it is not valid yet"),
        (cluster.ca.sign(&named("etl")), "it is not signed by a CA in clients.client_ca"),
        (Certificates { certificate_pem, ..valid.clone() }, "needs a valid client certificate"),
    ] {
        cluster.assert_refuses(&showing(&cluster, "etl", &certificate), reason).await;
        let by_password = showing(&cluster, "app", &certificate);
        assert_eq!(cluster.log_in(&by_password).await, Ok("/O=gateway/L=127.0.0.1".into()), "{reason}");
    }

    // libpq refuses to send a certificate with another key, so rustls does it.
    let tls = presenting(&cluster, &Certificates { key_pem: cluster.member_leaf.key_pem.clone(), ..valid.clone() });
    let refusal = cluster.connect_with(1, "etl", tls).await.expect_err("the client lacks the certificate's key");
    assert!(refusal.as_db_error().unwrap().message().contains("signature cannot be verified"), "{refusal:?}");

    let next = Authority::new("next CA");
    let (old, its_end) = cluster.connect_with(1, "etl", presenting(&cluster, &valid)).await.unwrap();
    cluster
        .set_rules(json!({ "methods": { "etl": "cert" }, "client_ca": format!("{}{}", next.pem, company.pem) }))
        .await;
    own_dn(&old).await;
    let (new, new_end) = cluster.connect_with(1, "etl", presenting(&cluster, &next.sign(&named("etl")))).await.unwrap();
    cluster.set_rules(json!({ "methods": { "etl": "cert" }, "client_ca": next.pem })).await;
    cluster.assert_refuses(&showing(&cluster, "etl", &valid), "it is not signed by a CA").await;
    let end = soon("the session of the removed CA ends", its_end).await.unwrap().expect_err("it is told why");
    assert!(end.as_db_error().unwrap().message().contains("is no longer accepted"), "{end:?}");
    own_dn(&new).await;
    cluster.set_rules(json!({ "client_ca": next.pem })).await;
    let end = soon("the session of the removed method ends", new_end).await.unwrap().expect_err("it is told why");
    assert!(end.as_db_error().unwrap().message().contains("no longer has the method cert"), "{end:?}");
}

fn presenting(cluster: &OwnLeaves, certificate: &Certificates) -> rustls::ClientConfig {
    let key = PrivateKeyDer::from_pem_slice(certificate.key_pem.as_bytes()).unwrap();
    let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(certificate.certificate_pem.as_bytes()).unwrap()];
    let mut tls = cluster.world.rustls_client();
    tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
    tls
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_session_stops_its_work_and_reports_no_success() {
    // The standby never comes. Only the session that asks for it waits.
    let mut cluster =
        OwnLeaves::start_with(&["synchronous_standby_names=absent", "synchronous_commit=local"], |_| {}).await;
    cluster.postgres.sql("create table t (name text); grant all on t to app").await;
    let (sleeping, _connection) = cluster.connect_from(7, "app").await.unwrap();
    let (committing, _connection) = cluster.connect_from(7, "app").await.unwrap();
    committing.batch_execute("set synchronous_commit = on; set client_min_messages = error").await.unwrap();
    let sleep = tokio::spawn(async move {
        let running = sleeping.batch_execute("insert into t select 'running' from pg_sleep(600)");
        tokio::join!(biased; running, sleeping.batch_execute("insert into t values ('queued')")).0
    });
    let commit = tokio::spawn(async move { committing.batch_execute("insert into t values ('waiting')").await });
    let waiting = "select count(*) from pg_stat_activity where wait_event in ('PgSleep', 'SyncRep')";
    eventually("both sessions wait", async || cluster.postgres.sql(waiting).await == "2").await;

    cluster.set_rules(json!({ "allow": [] })).await;
    for statement in [sleep, commit] {
        let end = soon("the statement fails", statement).await.unwrap().unwrap_err();
        assert!(end.as_db_error().unwrap().hint().unwrap().contains("outcome is unknown"), "{end:?}");
    }
    let backends = "select count(*) from pg_stat_activity where usename = 'app'";
    eventually("the backends exit", async || cluster.postgres.sql(backends).await == "0").await;
    assert_eq!(cluster.postgres.sql("select count(*) from t where name <> 'waiting'").await, "0");
}
