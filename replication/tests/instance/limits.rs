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

mod long {
    use crate::support::*;
    use pgstead_types::Tick;
    use std::cell::Cell;
    use std::time::Duration;

    /// Half of the time after which the daemon gives a reading up.
    const READING_TIME_MAX: Duration = Duration::from_secs(1);
    /// One transaction's tables fit into the lock table.
    const TABLES_AT_ONCE: u32 = 200;

    /// Reads what the daemon reads in one pass, and prints the times. Returns where each page begins.
    async fn timed_pass(leader: &Member, tables: u32, what: &str) -> Vec<u32> {
        let begun = Tick::now();
        retry_if_slow(async || leader.instance.ages().await).await;
        let ages = Tick::now().since(begun);
        let (mut starts, mut times, mut found, mut next) = (Vec::new(), Vec::new(), Vec::new(), Some(0));
        while let Some(after) = next {
            let begun = Tick::now();
            let page = retry_if_slow(async || leader.instance.catalog_page("app", after).await).await;
            times.push(Tick::now().since(begun));
            starts.push(after);
            next = page.more_after;
            found.extend(page.invalid_indexes);
            found.extend(page.sequences.iter().map(|one| format!("{} {}", one.sequence, one.percent)));
        }
        assert_eq!(found, ["public.t1_pkey".to_string(), format!("public.t{tables}_id_seq 97")]);
        let (pages, first, total) = (times.len(), times[0], times.iter().sum::<Duration>());
        times.sort();
        let (median, longest) = (times[pages / 2], times[pages - 1]);
        println!("{what}: ages in {ages:.0?}; {pages} pages in {total:.1?}");
        println!("  the first page, with the indexes: {first:.0?}; median: {median:.0?}; longest: {longest:.0?}");
        assert!(ages.max(longest) < READING_TIME_MAX, "a reading took too long");
        starts
    }

    /// `PGSTEAD_TABLES` sets the number of tables. `TMPDIR=/dev/shm` makes it faster, and 100,000 tables then take 3 GB of memory.
    #[tokio::test]
    #[ignore = "creates 100,000 tables"]
    async fn each_reading_is_short_and_takes_few_locks_with_many_tables() {
        let tables: u32 = std::env::var("PGSTEAD_TABLES").map_or(100_000, |text| text.parse().unwrap());
        assert!(tables >= 1000, "PGSTEAD_TABLES must be at least 1000, for several pages");
        let cluster = Cluster::new();
        let leader = cluster.member(1).await;
        leader.settings(&[("fsync", "off"), ("full_page_writes", "off"), ("shared_buffers", "256MB")]);
        cluster.begin(&leader, &[], 0).await;
        let begun = Tick::now();
        for first in (1..=tables).step_by(TABLES_AT_ONCE as usize) {
            let last = tables.min(first + TABLES_AT_ONCE - 1);
            // Above 16000, each sequence takes the costly branch that looks for narrow columns.
            let create = format!(
                "DO $$ BEGIN FOR n IN {first}..{last} LOOP EXECUTE format('CREATE TABLE t%s (id serial PRIMARY KEY)', n); \
                 PERFORM setval(format('t%s_id_seq', n), 20000); END LOOP; END $$"
            );
            // A session slows down as its caches grow.
            leader.login_locally("app").await.batch_execute(&create).await.unwrap();
        }
        let sql = leader.login_locally("app").await;
        let faults = format!(
            "SELECT setval('t{tables}_id_seq', 2100000000); UPDATE pg_index SET indisvalid = false WHERE indrelid = 't1'::regclass"
        );
        sql.batch_execute(&faults).await.unwrap();
        println!("{tables} tables, each with a sequence and an index, in {:.0?}", Tick::now().since(begun));

        timed_pass(&leader, tables, "with the statistics of an empty database").await;
        let analyze =
            "ANALYZE pg_class, pg_index, pg_sequence, pg_depend, pg_attribute, pg_attrdef, pg_constraint, pg_type";
        sql.batch_execute(analyze).await.unwrap();
        let starts = timed_pass(&leader, tables, "after ANALYZE").await;

        // The samples of the locks would disturb the times, so they have readings of their own.
        let (is_done, mut most) = (Cell::new(false), 0);
        let read = async {
            for after in starts.iter().copied().cycle().take(40) {
                retry_if_slow(async || leader.instance.catalog_page("app", after).await).await;
            }
            is_done.set(true);
        };
        let sample = async {
            let locks = "SELECT count(*) FROM pg_locks WHERE locktype = 'relation' AND pid <> pg_backend_pid()";
            while !is_done.get() {
                most = u32::max(most, value(&sql, locks).await.parse().unwrap());
            }
        };
        tokio::join!(read, sample);
        println!("at most {most} locks at once");
        assert!((250..350).contains(&most), "expected the locks of 250 sequences and of some catalogs");
    }
}
