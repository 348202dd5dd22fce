//! Tests the readings of ages, of what holds vacuum back, of sequences, of invalid indexes and of huge pages.

use crate::support::*;
use pgstead_replication::instance::{CatalogPage, HolderKind};

#[tokio::test]
async fn the_holders_of_vacuum_are_named_oldest_first_and_the_reading_takes_no_transaction_id() {
    let cluster = Cluster::new();
    let leader = cluster.member(1).await;
    leader.settings(&[("max_prepared_transactions", "2"), ("huge_pages", "try"), ("huge_page_size", "1GB")]);
    cluster.begin(&leader, &[], 0).await;
    let (admin, idle) = (leader.admin().await, leader.login_locally("app").await);
    let ages = async || retry_if_slow(async || leader.instance.ages().await).await;
    let before = ages().await;
    assert!(before.holders.is_empty() && before.xids.freeze_max_age == 200_000_000, "{before:?}");
    assert_eq!(ages().await.xids.next, before.xids.next);

    admin.batch_execute("CREATE TABLE t AS SELECT 1 AS n").await.unwrap();
    admin.batch_execute("BEGIN; SELECT FROM t FOR SHARE; PREPARE TRANSACTION 'it''s'").await.unwrap();
    // A second lock on the row makes a multixact.
    admin.batch_execute("SELECT FROM t FOR SHARE").await.unwrap();
    idle.batch_execute("BEGIN; SELECT txid_current(), 'a secret'").await.unwrap();
    let pid: u32 = value(&idle, "SELECT pg_backend_pid()").await.parse().unwrap();
    let both = async || Some(ages().await).filter(|ages| ages.holders.len() == 2);
    let after = until_paced(PATIENCE, "both have lasted long enough", both).await;
    let holders = Vec::from_iter(after.holders.iter().map(|one| (one.kind, one.pid, one.database.as_str())));
    assert_eq!(holders, [(HolderKind::Prepared, 0, "postgres"), (HolderKind::Session, pid, "app")]);
    assert_eq!(after.holders[0].name, b"it's");
    assert!(after.xids.next > before.xids.next && after.multixacts.age > before.multixacts.age, "{after:?}");

    // No host of a test has free pages of 1 GB.
    let missing = retry_if_slow(async || leader.instance.missing_huge_pages().await).await.unwrap();
    assert_eq!((missing.needed, missing.page_kib, missing.is_running), (1, 1 << 20, true));
}

#[tokio::test]
async fn sequences_are_read_in_pages_with_their_columns_and_an_index_under_construction_is_not_invalid() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let (sql, other) = (leader.login_locally("app").await, leader.login_locally("app").await);
    let setup = r#"
        CREATE TABLE keys (id bigserial PRIMARY KEY); CREATE TABLE "Größe" (of int REFERENCES keys); SELECT setval('keys_id_seq', 1700000000);
        CREATE SEQUENCE down AS int INCREMENT -1; SELECT setval('down', -1900000000);
        CREATE SEQUENCE ring MAXVALUE 10 CYCLE; SELECT setval('ring', 10);
        CREATE SEQUENCE locked MAXVALUE 10; SELECT setval('locked', 10);
        CREATE TEMPORARY SEQUENCE brief MAXVALUE 10; SELECT setval('brief', 10);
        DO $$ BEGIN FOR n IN 1..250 LOOP EXECUTE format('CREATE SEQUENCE filler%s', n); END LOOP; END $$;
        CREATE TABLE last (id serial); SELECT setval('last_id_seq', 2100000000);
        CREATE TABLE twice AS SELECT 1 AS n FROM generate_series(1, 2); CREATE TABLE busy (n int)"#;
    sql.batch_execute(setup).await.unwrap();
    sql.batch_execute("CREATE UNIQUE INDEX CONCURRENTLY failed ON twice (n)").await.unwrap_err();
    other.batch_execute("BEGIN; ALTER SEQUENCE locked RESTART; INSERT INTO busy VALUES (1)").await.unwrap();
    let builder = leader.login_locally("app").await;
    let build = tokio::spawn(async move { builder.batch_execute("CREATE INDEX CONCURRENTLY begun ON busy (n)").await });
    let invalid = "SELECT count(*) FROM pg_index WHERE NOT indisvalid";
    until("the build waits", async || (value(&sql, invalid).await == "2").then_some(())).await;

    assert_eq!(retry_if_slow(async || leader.instance.user_databases().await).await, ["app", "postgres"]);
    let page = async |after: u32| retry_if_slow(async || leader.instance.catalog_page("app", after).await).await;
    let shares = |page: &CatalogPage| {
        Vec::from_iter(page.sequences.iter().map(|one| format!("{} {}", one.sequence, one.percent)))
    };
    let first = page(0).await;
    assert_eq!(shares(&first), ["public.down 88", "public.keys_id_seq 79"]);
    assert_eq!(first.sequences[1].column, Some(("public.\"Größe\"".to_string(), "of".to_string())));
    assert!(first.invalid_count == 1 && first.invalid_indexes == ["public.failed"], "{first:?}");
    let second = page(first.more_after.unwrap()).await;
    assert!(shares(&second) == ["public.last_id_seq 97"] && second.more_after.is_none(), "{second:?}");
    other.batch_execute("ROLLBACK").await.unwrap();
    build.await.unwrap().unwrap();
}
