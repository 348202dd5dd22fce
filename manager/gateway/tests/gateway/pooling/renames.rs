//! A renamed role keeps its sessions. A new role or database with an old name shares no backend with the old one.

use super::{PID, client, client_with, pooled, send, until};
use crate::world::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_role_keeps_its_sessions_and_is_no_hidden_state() {
    let cluster = pooled(1, "").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    // This setting needs the kind of reset that also restores the users.
    let pid = ann.value(&format!("set temp_buffers = '9MB'; {PID}")).await;
    // The first call of a name is always followed by a probe, which is no audit.
    bob.value("select pg_sleep(0)").await;
    cluster.postgres.sql("alter role app rename to former").await;
    // One audit is due at the end of this transaction, and another while the backend is idle.
    bob.value("select pg_sleep(1)").await;
    assert_eq!(ann.value("select session_user || ' ' || current_setting('temp_buffers')").await, "former 9MB");
    let is_audited = format!(
        "select coalesce((select now() - state_change > '1.5s' from pg_stat_activity where pid = {pid}), true)"
    );
    until(&cluster, &is_audited, "t").await;
    assert_eq!([ann.value(PID).await, bob.value(PID).await], [pid.as_str(); 2]);
    let status = cluster.world.daemon.as_ref().unwrap().last_heard().to_string();
    assert!(!status.contains(r#""app""#), "the gateway reports the pool: {status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_role_or_database_with_an_old_name_gets_backends_of_its_own() {
    let cluster = pooled(1, "").await;
    let mut old = client(&cluster).await;
    assert_eq!(old.value("select session_user").await, "app");
    let verifier = cluster.postgres.sql("select rolpassword from pg_authid where rolname = 'app'").await;
    cluster
        .postgres
        .sql(&format!("alter role app rename to former; create role app login password '{verifier}'"))
        .await;
    // The last login is trusted for a second. Its backend would stay in the pool for as long as clients use it.
    eventually("a new client has the new role", async || {
        let heard = client(&cluster).await.query("select session_user").await;
        heard.iter().any(|message| message.kind == b'D' && message.first_value() == "app")
    })
    .await;
    send(&mut old, "select session_user").await;
    let end = old.hear_end().await;
    assert!(end.starts_with("57P01") && end.contains("replaced"), "{end}");

    // Postgres renames no database that has a backend, so only the session outlives the swap.
    for name in ["blue", "green"] {
        cluster.postgres.sql(&format!("create database {name}")).await;
    }
    let mut old = client_with(&cluster, &[("database", "blue")]).await;
    cluster.postgres.sql("alter database blue rename to former; alter database green rename to blue").await;
    eventually("a new client has the new database", async || {
        let heard = client_with(&cluster, &[("database", "blue")]).await.query("select 1").await;
        heard.iter().any(|message| message.kind == b'D')
    })
    .await;
    send(&mut old, "select 1").await;
    let end = old.hear_end().await;
    assert!(end.starts_with("57P01") && end.contains("replaced"), "{end}");
}
