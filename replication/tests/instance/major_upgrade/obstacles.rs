//! Each obstacle to an upgrade is named with its remedy, by the preparation or by a rehearsal.

use super::*;
use pgstead_replication::instance::ChangedCollations::{Refuse, Reindex};
use pgstead_replication::proc;

#[tokio::test]
async fn obstacles_to_a_newer_postgres_are_named_with_their_remedies() {
    let (cluster, new) = (Cluster::new(), pinned("17.10"));
    let fork = on_version(cluster.member(1).await, "15.18");
    fork.settings(&[("max_prepared_transactions", "1")]);
    let valid = (*fork.instance.config()).clone();
    fork.settings(&[("vacuum_defer_cleanup_age", "1")]);
    cluster.begin(&fork, &[], 0).await;
    let admin = fork.login_locally("app").await;
    let obstacles = [
        ("CREATE EXTENSION adminpack", "DROP EXTENSION adminpack"),
        (
            "ALTER ROLE app IN DATABASE app SET force_parallel_mode = on",
            "ALTER ROLE app IN DATABASE app RESET force_parallel_mode",
        ),
        ("SELECT pg_replication_origin_create('pgl_app')", "SELECT pg_replication_origin_drop('pgl_app')"),
        ("ALTER DATABASE template1 ALLOW_CONNECTIONS false", "ALTER DATABASE template1 ALLOW_CONNECTIONS true"),
        ("BEGIN; PREPARE TRANSACTION 'it''s open'", "ROLLBACK PREPARED 'it''s open'"),
    ];
    for (cause, _) in obstacles {
        admin.batch_execute(cause).await.unwrap();
    }
    let remedies = obstacles.map(|(_, remedy)| remedy);
    assert_refused(
        fork.instance.prepare_upgrade(&new, Refuse).await,
        &[&remedies[..], &["vacuum_defer_cleanup_age"]].concat(),
    );
    for remedy in remedies {
        admin.batch_execute(remedy).await.unwrap();
    }
    fork.instance.set_config(valid);

    // Only the whole run finds this view.
    admin.batch_execute("CREATE VIEW checkpoints AS SELECT checkpoints_timed FROM pg_stat_bgwriter").await.unwrap();
    fork.instance.prepare_upgrade(&new, Refuse).await.unwrap();
    assert_refused(
        fork.instance.convert(&new, None, &[]).await,
        &["VIEW checkpoints in database \"app\"", "checkpoints_timed"],
    );
    assert!(matches!(fork.instance.convert(&new, None, &[]).await, Err(UpgradeError::Interrupted)));

    let other = on_version(cluster.member(2).await, "15.18");
    cluster.begin(&other, &[], 0).await;
    other.app().await.unwrap().batch_execute("CREATE TABLE handlers (handler regproc)").await.unwrap();
    other.instance.prepare_upgrade(&new, Refuse).await.unwrap();
    assert_refused(other.instance.convert(&new, None, &[]).await, &["public.handlers.handler"]);
}

#[tokio::test]
async fn a_cancelled_conversion_to_a_newer_postgres_leaves_nothing_behind() {
    let (cluster, new) = (Cluster::new(), pinned("17.10"));
    let fork = on_version(cluster.member(1).await, "15.18");
    cluster.begin(&fork, &[], 0).await;
    fork.instance.prepare_upgrade(&new, Refuse).await.unwrap();
    let staging = fork.instance.config().data_dir.with_extension("staging");
    let runs = async || Some(proc::postgres_in(&staging).unwrap()).filter(|found| found.len() > 1);
    let processes = tokio::select! {
        done = fork.instance.convert(&new, None, &[]) => panic!("no server of pg_upgrade was seen: {done:?}"),
        processes = until("pg_upgrade has started the new version", runs) => processes,
    };
    assert!(fork.reopened().await.instance.discard_partial().await.unwrap());
    assert!(!staging.exists());
    until("its server has exited", async || processes.iter().all(|process| !process.id().is_alive()).then_some(()))
        .await;
}

/// The pinned Postgres 15 has no ICU, so this test uses Debian's two builds, whose versions of ICU differ.
#[tokio::test]
async fn a_changed_collation_of_a_newer_postgres_is_refused_or_reindexed() {
    let (cluster, new) = (Cluster::new(), NewVersion { bin_dir: newer_postgres(), major: 17, image: None });
    let fork = cluster.leader(1, &[], 0).await;
    fork.instance.ensure_internal_roles().await.unwrap();
    let objects = "CREATE EXTENSION amcheck; CREATE TABLE words (word text COLLATE \"und-x-icu\" PRIMARY KEY); \
        INSERT INTO words SELECT chr(n) FROM generate_series(8192, 12799) n";
    let needs_search_path = "CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n'; \
        CREATE FUNCTION wrapped(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN twice(n); END'; \
        CREATE TABLE numbers AS SELECT 1 AS n; CREATE INDEX ON numbers (wrapped(n))";
    fork.login_locally("app").await.batch_execute(objects).await.unwrap();
    let admin = fork.admin().await;
    admin.batch_execute(needs_search_path).await.unwrap();
    // None of these may disturb the upgrade.
    admin
        .batch_execute("CREATE DATABASE \"it's \"\"a\"\" = \\\" TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
        .await
        .unwrap();
    let latin = "it's \"a\" = \\";
    let names = "CREATE TABLE names AS SELECT 'Jörg' AS name FROM generate_series(1, 9); ANALYZE names";
    fork.login_locally(latin).await.batch_execute(names).await.unwrap();
    admin
        .batch_execute("ALTER DATABASE app SET default_transaction_read_only = on; ALTER ROLE postgres NOLOGIN")
        .await
        .unwrap();

    assert_refused(fork.instance.prepare_upgrade(&new, Refuse).await, &["und-x-icu", "--reindex"]);
    assert_eq!(fork.instance.prepare_upgrade(&new, Reindex).await.unwrap().reindex, ["app"]);
    fork.instance.convert(&new, None, &[]).await.unwrap();
    lead_upgraded(&fork, &[]).await;
    let admin = fork.login_locally_as("pgstead_superuser", "app").await;
    assert_eq!(value(&admin, "SELECT rolcanlogin FROM pg_roles WHERE oid = 10").await, "f");
    let common = "SELECT most_common_vals FROM pg_stats WHERE tablename = 'names'";
    assert_eq!(value(&fork.login_locally_as("pgstead_superuser", latin).await, common).await, "{Jörg}");
    let check = "SELECT bt_index_check('words_pkey', true)";
    assert!(admin.batch_execute(check).await.is_err(), "the index is out of order under the new ICU");
    fork.instance.finish_upgrade(&[]).await.unwrap();
    admin.batch_execute(check).await.unwrap();
    let failures = fork.instance.analyze_upgraded().await.unwrap();
    assert_refused::<()>(Err(UpgradeError::Obstacles(failures)), &["ANALYZE public.numbers", "SET search_path"]);
}
