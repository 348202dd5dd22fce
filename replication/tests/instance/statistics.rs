//! Tests the readings for a member's series, and the connection for watching while a catalog is locked.

use crate::support::*;
use pgstead_replication::InstanceError;

#[tokio::test]
async fn statistics_survive_foreign_encodings_and_a_locked_catalog_costs_one_connection() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let admin = leader.admin().await;
    admin.batch_execute("CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0").await.unwrap();
    let latin = leader.login_locally("latin").await;
    latin.batch_execute(r"BEGIN; SELECT 'größe \x'").await.unwrap();

    let read = retry_if_slow(async || leader.instance.statistics().await).await;
    assert!(read.is_primary && read.standbys == 1.0 && read.idle_in_transaction == 1.0, "{read:?}");
    let sessions = Vec::from_iter(read.oldest.iter().map(|one| (one.database.as_str(), one.query.as_str())));
    assert_eq!(sessions, [("latin", "BEGIN; SELECT 'gr\u{fffd}\u{fffd}e \\x'")]);
    standby.until_streaming().await;
    let read = retry_if_slow(async || standby.instance.statistics().await).await;
    assert!(!read.is_primary && read.own_lag_bytes.is_some(), "{read:?}");
    assert!(retry_if_slow(async || leader.instance.databases_bytes().await).await > 1 << 20);

    // An autovacuum worker would wait too.
    leader.settings(&[("autovacuum", "off")]);
    leader.instance.reload().await.unwrap();
    retry_if_slow(async || leader.instance.statistics().await).await;
    // Every login waits for this lock, and no timeout of Postgres ends that wait.
    admin.batch_execute("BEGIN; LOCK pg_db_role_setting").await.unwrap();
    let waiting = "SELECT count(*)::text FROM pg_locks WHERE NOT granted";
    for _ in 0..2 {
        let (one, other) = tokio::join!(leader.instance.databases_bytes(), leader.instance.databases_bytes());
        assert!(matches!(one, Err(InstanceError::SqlTooSlow { .. })) && other.is_err(), "{one:?}");
        // A sample needs no login, so it works and takes no further connection.
        assert!(leader.instance.statistics().await.unwrap().is_primary);
    }
    until("the one login waits", async || (value(&admin, waiting).await == "1").then_some(())).await;
    admin.batch_execute("ROLLBACK").await.unwrap();
    retry_if_slow(async || leader.instance.databases_bytes().await).await;
}
