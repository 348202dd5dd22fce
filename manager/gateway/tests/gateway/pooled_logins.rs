//! The gateway answers pooled clients itself for a second after each login that Postgres has accepted.

use crate::own_leaves::{Authority, OWN_DN, OwnLeaves, named};
use crate::postgres::PASSWORD;
use crate::raw::{PROTOCOL_3_2, Raw};
use crate::world::code;
use pgstead_types::Tick;
use pgstead_types::spec::gateway::PoolMode;
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const WRONG: &str = "password authentication failed";

async fn pooling() -> OwnLeaves {
    let mut cluster = OwnLeaves::start_with(&[], |options| options.startup_deadline = Duration::from_secs(60)).await;
    cluster.world.push(|route| route.sessions.spec.pool = PoolMode::Transaction).await;
    cluster
}

/// Logs `app` in with its right password, protocol 3.2 and this binding. Returns the kinds of the last messages.
async fn log_in_raw(cluster: &OwnLeaves, mechanism: &str, binding: ChannelBinding) -> String {
    let parameters = [("user", "app"), ("database", "postgres"), ("application_name", mechanism)];
    let mut raw = Raw::start(&cluster.world, &cluster.world.read_write(), PROTOCOL_3_2, &parameters).await;
    assert_eq!(raw.hear().await.unwrap().kind, b'v');
    assert_eq!(raw.hear().await.unwrap().body, b"\0\0\0\x0aSCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0");
    let mut scram = ScramSha256::new(PASSWORD.as_bytes(), binding);
    let length = u32::try_from(scram.message().len()).unwrap().to_be_bytes();
    raw.say(&[(b'p', &[mechanism.as_bytes(), b"\0", &length, scram.message()].concat())]).await;
    let answer = raw.hear().await.unwrap();
    if answer.kind != b'R' {
        return char::from(answer.kind).to_string();
    }
    scram.update(&answer.body[4..]).unwrap();
    raw.say(&[(b'p', scram.message())]).await;
    let heard = raw.hear_until_ready().await;
    heard.iter().filter(|message| message.kind != b'S').map(|message| char::from(message.kind)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_clients_shares_a_few_logins_and_changed_roles_are_refused_within_a_second() {
    let cluster = Arc::new(pooling().await);
    let (began, mut burst) = (Tick::now(), JoinSet::new());
    for number in 0..=u8::MAX {
        let cluster = cluster.clone();
        burst.spawn(async move { cluster.connect_from(1 + number % 4, "app").await.unwrap() });
    }
    let clients = burst.join_all().await;
    // On a busy machine a first login is slow, and another one starts every 250 ms.
    let allowed = 2 + Tick::now().since(began).as_millis() / 250;
    let logins = cluster.postgres.logged().matches("connection authorized: user=app").count();
    assert!(logins as u128 <= allowed.min(64), "{logins} logins at Postgres for {} clients", clients.len());
    drop(clients);

    for binding in ["require", "require", "disable"] {
        let conninfo = cluster.conninfo(&format!("channel_binding={binding} application_name={binding}"));
        assert_eq!(cluster.world.psql(&conninfo, "show application_name").await, Ok(binding.into()));
    }
    cluster.assert_refuses("password=wrong", WRONG).await;
    for _ in 0..2 {
        assert_eq!(log_in_raw(&cluster, "SCRAM-SHA-256", ChannelBinding::unsupported()).await, "RRKZ");
    }
    assert_eq!(log_in_raw(&cluster, "SCRAM-SHA-256", ChannelBinding::unrequested()).await, "E", "a downgrade");
    let foreign = ChannelBinding::tls_server_end_point(vec![7; 48]);
    assert_eq!(log_in_raw(&cluster, "SCRAM-SHA-256-PLUS", foreign).await, "E", "a binding for another certificate");

    // These clients send no request, so only the login can refuse it.
    let cases = [
        ("expired", "alter role expired valid until '2001-01-01'", "28P01"),
        ("rotated", "alter role rotated password 'another'", "28P01"),
        ("locked", "alter role locked nologin", "28000"),
        ("revoked", "revoke connect on database postgres from revoked", "42501"),
    ];
    let grants =
        "revoke connect on database postgres from public; grant connect on database postgres to pgstead_gateway";
    cluster.postgres.sql(grants).await;
    let mut checks = JoinSet::new();
    for (role, change, expected) in cases {
        let create =
            format!("create role {role} login password '{PASSWORD}'; grant connect on database postgres to {role}");
        cluster.postgres.sql(&create).await;
        let cluster = cluster.clone();
        checks.spawn(async move {
            cluster.connect_from(1, role).await.unwrap();
            cluster.postgres.sql(change).await;
            let changed_at = Tick::now();
            loop {
                let tried_after = Tick::now().since(changed_at);
                match cluster.connect_from(1, role).await {
                    Ok(_) => assert!(tried_after < Duration::from_secs(1), "{role} after {tried_after:?}"),
                    Err(error) => break assert_eq!(code(&error), expected, "{role}"),
                }
            }
        });
    }
    checks.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_backend_names_no_client_and_uses_the_socket_only_if_it_is_one() {
    let mut cluster = pooling().await;
    let hba = "local all postgres trust\nlocal all all scram-sha-256\nhostssl postgres pgstead_gateway all cert\n\
               hostssl all etl all cert\nhostssl all erp all md5\nhostssl all all all scram-sha-256\n";
    cluster.postgres.reload(&[("pg_hba.conf", hba)]).await;
    // Another start-up packet makes another pool, and so a new backend.
    let in_pool = |number: u32| format!("options='-c work_mem={number}MB'");
    assert_eq!(cluster.log_in(&in_pool(1)).await, Ok("/O=gateway/OU=pool".into()));
    assert_eq!(cluster.log_in("user=erp channel_binding=prefer").await, Ok("/O=gateway/L=127.0.0.1".into()));

    let (member, socket) = (cluster.postgres.endpoint().member, cluster.postgres.socket());
    let link = cluster.world.dir.path().join("link");
    std::os::unix::fs::symlink(&socket, &link).unwrap();
    cluster.world.push(|route| route.sessions.local_socket = Some((member, link))).await;
    assert_eq!(cluster.log_in(&in_pool(2)).await, Ok("/O=gateway/OU=pool".into()));
    cluster.world.push(|route| route.sessions.local_socket = Some((member, socket))).await;
    let is_local = "select inet_server_addr() is null";
    assert_eq!(cluster.world.psql(&cluster.conninfo(&in_pool(3)), is_local).await, Ok("t".into()));
    assert_eq!(cluster.log_in("options=--pgstead.pool=session").await, Ok("/O=gateway/L=127.0.0.1".into()));

    let company = Authority::new("company CA");
    let rules = json!({ "allow": [{ "from": ["127.0.0.1"] }], "methods": { "etl": "cert" }, "client_ca": company.pem });
    cluster.set_rules(rules).await;
    cluster.connect_from(1, "app").await.unwrap();
    let refusal = cluster.connect_from(2, "app").await.expect_err("a trusted login admits no other address");
    assert_eq!(code(&refusal), "28000");
    let certificate = company.sign(&named("etl"));
    let (file, key) =
        (cluster.file("etl.crt", &certificate.certificate_pem), cluster.file("etl.key", &certificate.key_pem));
    let conninfo = cluster.conninfo(&format!("user=etl sslcert={file} sslkey={key} channel_binding=prefer"));
    for _ in 0..2 {
        assert_eq!(cluster.world.psql(&conninfo, OWN_DN).await, Ok("/O=gateway/OU=pool/CN=etl".into()));
    }
    cluster.assert_refuses("user=etl channel_binding=prefer", "needs a valid client certificate").await;
}
