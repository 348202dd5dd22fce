//! The gateway repeats a client's login when its session moves, and Postgres decides that login too.

use crate::own_leaves::{Connected, OWN_DN, OwnLeaves};
use crate::pair::{Pair, value};
use crate::postgres::PASSWORD;
use crate::raw::{PROTOCOL_3_0, Raw};
use crate::world::{eventually, soon};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgstead_types::Tick;
use pgstead_types::routes::session_list::Obstacle;
use ring::{hmac, pbkdf2};
use serde_json::json;

const PID: &str = "select pg_backend_pid()";

/// The key behind a verifier of the usual password.
fn client_key(verifier: &str) -> Vec<u8> {
    let salt = STANDARD.decode(verifier.split([':', '$']).nth(2).unwrap()).unwrap();
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, 4096.try_into().unwrap(), &salt, PASSWORD.as_bytes(), &mut salted);
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &salted), b"Client Key").as_ref().to_vec()
}

async fn connect(pair: &Pair, user: &str, ssl: &str) -> Connected {
    let port = pair.world.read_write().rsplit_once(':').unwrap().1.to_string();
    let text = format!("host=127.0.0.1 port={port} dbname=postgres user={user} password='{PASSWORD}' {ssl}");
    let (client, connection) = tokio_postgres::connect(&text, pair.world.tls()).await.unwrap();
    (client, tokio::spawn(connection))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_scram_login_moves_until_postgres_refuses_its_key() {
    let mut pair = Pair::start().await;
    let rules = serde_json::from_value(json!({ "allow": [{ "from": ["127.0.0.0/8"], "tls": "optional" }] })).unwrap();
    pair.world.push(|route| route.access.clients = rules).await;
    let changes = [
        ("expired", "alter role expired valid until '2001-01-01'"),
        ("rotated", "alter role rotated password 'another'"),
        ("locked", "alter role locked nologin"),
        ("revoked", "revoke connect on database postgres from revoked"),
    ];
    let create = |role: &str| {
        format!("create role {role} login password '{PASSWORD}'; grant connect on database postgres to {role};")
    };
    let roles: String = changes.iter().map(|(role, _)| *role).chain(["crowded"]).map(create).collect();
    let grants = "revoke connect on database postgres from public; \
                  grant connect on database postgres to app, erp, pgstead_gateway";
    pair.leader.sql(&format!("{roles} {grants}")).await;

    let mut kept = Vec::new();
    for (user, ssl) in [
        ("app", "sslmode=require channel_binding=require"),
        ("app", "sslmode=require channel_binding=disable"),
        ("app", "sslmode=disable"),
        ("crowded", "sslmode=require"),
    ] {
        let (client, _) = connect(&pair, user, ssl).await;
        kept.push((value(&client, PID).await.unwrap(), client, ssl));
    }
    let (_by_md5, md5_end) = connect(&pair, "erp", "sslmode=require").await;
    let mut refused = Vec::new();
    for (role, change) in changes {
        let parameters = [("user", role), ("database", "postgres")];
        refused.push((role, Raw::log_in(&pair.world, &pair.world.read_write(), &parameters).await));
        pair.leader.sql(change).await;
    }
    pair.leader.sql("alter role crowded connection limit 0").await;

    pair.move_sessions().await;
    let is_full = async || pair.leader.logged().contains("too many connections for role \"crowded\"");
    eventually("the gateway has tried the full role", is_full).await;
    pair.leader.sql("alter role crowded connection limit -1").await;
    for (pid, client, ssl) in &kept {
        assert_ne!(&value(client, PID).await.unwrap(), pid, "{ssl}");
        assert_eq!(value(client, OWN_DN).await.unwrap(), "/O=gateway/L=127.0.0.1", "{ssl}");
    }
    for (role, mut raw) in refused {
        let end = raw.hear_end().await;
        assert!(end.starts_with("57P01") && end.contains(Obstacle::LoginRefused.explain()), "{role}: {end}");
    }
    let end = soon("the session by md5 ends", md5_end).await.unwrap().unwrap_err();
    assert!(end.as_db_error().unwrap().message().contains(Obstacle::NoLoginKey.explain()), "{end:?}");
    let log = pair.leader.logged();
    assert_eq!(log.matches("password authentication failed for user \"rotated\"").count(), 1, "it is not retried");

    let key = client_key(&pair.leader.sql("select rolpassword from pg_authid where rolname = 'app'").await);
    let hex: String = key
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| b"0123456789abcdef"[usize::from(digit)] as char)
        .collect();
    let forms = [STANDARD.encode(&key).into_bytes(), hex.into_bytes(), key];
    let files = std::fs::read_dir(&pair.world.options.state_dir).unwrap().map(|entry| entry.unwrap().path());
    for bytes in files.filter_map(|path| std::fs::read(path).ok()).chain([log.into_bytes()]) {
        assert!(!forms.iter().any(|form| bytes.windows(form.len()).any(|piece| piece == form)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mistaken_options_and_guessed_passwords_are_turned_away() {
    let cluster = OwnLeaves::start().await;
    let seen = "select current_setting('geqo'), current_setting('pgstead.sessions', true) is null";
    let conninfo = cluster.conninfo("options='-c pgstead.sessions=cut -c geqo=off'");
    assert_eq!(cluster.world.psql(&conninfo, seen).await, Ok("off|t".into()), "Postgres gets only its own options");
    for (address, option, reason) in [
        (cluster.world.read_write(), "-c pgstead.pol=session", "unknown connection option"),
        (cluster.world.read_write(), "-c pgstead.max_lag=1s", "only on the read-only port"),
        (cluster.world.read_only(), "-c pgstead.writes=forward", "gateway.forward_writes"),
    ] {
        let parameters = [("user", "app"), ("options", option)];
        let end = Raw::start(&cluster.world, &address, PROTOCOL_3_0, &parameters).await.hear_end().await;
        assert!(end.starts_with("22023") && end.contains(reason), "{end}");
    }
    cluster.assert_refuses("dbname=missing", "database \"missing\" does not exist").await;

    let mut tenth_began = Tick::now();
    for _ in 0..10 {
        tenth_began = Tick::now();
        cluster.assert_refuses("password=guess", "password authentication failed").await;
    }
    cluster.assert_admits("").await;
    assert!(Tick::now().since(tenth_began).as_millis() >= 1000, "the right password waits too");
}
