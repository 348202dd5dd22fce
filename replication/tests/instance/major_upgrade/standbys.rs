//! The head converts an awkward database, and only a standby that has stopped at the seal takes its delta.

use super::*;
use crate::wal_volume::{wal_directories, with_wal_volume};
use pgstead_replication::instance::ChangedCollations;
use pgstead_types::Tick;
use pgstead_types::report::DataSeen;
use std::os::unix::fs::MetadataExt;

const OBJECTS: &str = include_str!("../../../../tests/cluster/src/fixtures/awkward_objects.sql");
const ROLES: &str = include_str!("../../../../tests/cluster/src/fixtures/awkward_roles.sql");
const CONTENTS: &str = include_str!("../../../../tests/cluster/src/fixtures/contents.sql");

/// The statistics of all columns but the composite one, and the sizes of the analyzed tables.
const STATISTICS: &str = "SELECT tablename, attname, inherited, null_frac, avg_width, n_distinct, most_common_vals, most_common_freqs, \
    histogram_bounds, correlation, most_common_elems FROM pg_stats WHERE schemaname = 'depot' AND attname <> 'size'; \
    SELECT relname, reltuples, relpages FROM pg_class WHERE relname IN ('parcels', 'scans_2020')";

/// The domain's check fails if the statistics of these columns are read by the superuser, as their types' input would do.
const MORE: &str = "CREATE UNLOGGED TABLE depot.scratch (id int PRIMARY KEY, body text); INSERT INTO depot.scratch VALUES (1); \
    CREATE DOMAIN owners AS int CHECK (current_user = 'app'); CREATE TABLE guarded AS \
    SELECT 1::owners AS one, ARRAY[1::owners] AS many FROM generate_series(1, 9); ANALYZE guarded";

async fn estimates(client: &Client) -> Vec<String> {
    let mut found = Vec::new();
    for condition in ["state <> 'packed'", "weight < 3", "tags @> '{tag 1}'", "lower(label) > 'h'", "words @@ 'box1'"] {
        let plan = value(client, &format!("EXPLAIN SELECT id FROM depot.parcels WHERE {condition}")).await;
        found.push(plan.split_once("rows=").unwrap().1.to_string());
    }
    found
}

async fn upgrade_with_standbys(old: &str, new: &str) {
    let (cluster, new) = (Cluster::new(), pinned(new));
    let (leader, behind) = (on_version(cluster.member(1).await, old), on_version(cluster.member(4).await, old));
    let (head, standby) =
        (on_version(with_wal_volume(&cluster, 2).await, old), on_version(with_wal_volume(&cluster, 3).await, old));
    cluster.begin(&leader, &[&head, &standby, &behind], 1).await;
    for member in [&head, &standby, &behind] {
        cluster.join(&leader, member, 1).await;
    }
    let app = leader.app().await.unwrap();
    app.batch_execute(&format!("{OBJECTS}{MORE}")).await.unwrap();
    app.batch_execute("VACUUM depot.parcels").await.unwrap();
    leader.login_locally("app").await.batch_execute(ROLES).await.unwrap();
    let filled = lsn(&app, "pg_current_wal_flush_lsn()").await;
    head.until_replayed(filled).await;
    let survey = head.instance.prepare_upgrade(&new, ChangedCollations::Refuse).await.unwrap();
    assert_eq!(survey.unlogged, ["depot.scratch, in database app"]);
    assert_eq!(survey.to_do, ["ALTER EXTENSION ltree UPDATE, in database app"]);

    // This standby misses one commit, which changes the size of no file.
    behind.until_replayed(filled).await;
    behind.stop().await;
    app.batch_execute("UPDATE depot.notes SET body = 'knock'").await.unwrap();
    head.until_replayed(lsn(&app, "pg_current_wal_flush_lsn()").await).await;
    let reader = head.login_locally("app").await;
    let (contents, statistics, estimated) =
        (rows(&reader, CONTENTS).await, rows(&reader, STATISTICS).await, estimates(&reader).await);
    let table =
        standby.instance.config().data_dir.join(value(&app, "SELECT pg_relation_filepath('depot.parcels')").await);
    standby.until_replayed(filled).await;
    let inode = table.metadata().unwrap().ino();
    let (seal, begun) = (seal(&leader).await, Tick::now());
    let converted = head.instance.convert(&new, Some(seal), &[]).await.unwrap();
    println!("converted in {:?}, with a delta of {} bytes", Tick::now().since(begun), converted.delta_bytes);
    assert_eq!(head.reopened().await.instance.convert(&new, Some(seal), &[]).await.unwrap(), converted);

    let (delta, sha256) = (head.instance.config().delta_path(), &converted.delta_sha256);
    let refused = behind.instance.apply_delta(&new, &delta, sha256).await;
    assert!(matches!(refused, Err(UpgradeError::NotAtSeal { .. })), "{refused:?}");
    assert!(
        matches!(behind.instance.data_seen(None).await, DataSeen::Present(_)) && behind.instance.converted().is_none()
    );
    let refused = standby.instance.apply_delta(&new, &delta, "0123").await;
    assert!(matches!(refused, Err(UpgradeError::BadDelta { .. })), "{refused:?}");
    for _ in 0..2 {
        assert_eq!(standby.instance.apply_delta(&new, &delta, sha256).await.unwrap(), converted);
    }
    assert_eq!(table.metadata().unwrap().ino(), inode, "the table was linked, not copied");

    lead_upgraded(&head, &[&standby]).await;
    standby.start().await;
    standby.instance.follow(&cluster.source(&head, &standby, 5)).await.unwrap();
    for member in [&head, &standby] {
        let reader = member.login_locally("app").await;
        assert_eq!(rows(&reader, CONTENTS).await, contents);
        assert_eq!(rows(&reader, STATISTICS).await, statistics);
        assert_eq!(estimates(&reader).await, estimated);
        member.instance.remove_upgrade_files().await.unwrap();
        assert_eq!(wal_directories(member).len(), 1);
    }
    assert_eq!((table.metadata().unwrap().nlink(), delta.exists()), (1, false));
    head.instance.finish_upgrade(&[]).await.unwrap();
    head.instance.open_clients().await.unwrap();
    assert_eq!(head.instance.analyze_upgraded().await.unwrap(), []);
    fails_over_with_intact_tables(&head, &standby).await;
}

async fn fails_over_with_intact_tables(head: &Member, standby: &Member) {
    let app = head.app().await.unwrap();
    assert_eq!(value(&app, "SELECT count(*) FROM pg_stats_ext").await, "1");
    app.batch_execute("UPDATE depot.parcels SET weight = 99 WHERE id % 2 = 0").await.unwrap();
    let contents = rows(&app, CONTENTS).await;
    standby.until_replayed(lsn(&app, "pg_current_wal_flush_lsn()").await).await;
    head.instance.fence().await.unwrap();
    standby.instance.fence().await.unwrap();
    standby.start().await;
    standby.lead(6, 3, &[], 0).await;
    let admin = standby.login_locally("app").await;
    assert_eq!(rows(&admin, CONTENTS).await, contents);
    let checks = "INSERT INTO depot.scratch VALUES (1); CREATE EXTENSION amcheck; SELECT bt_index_parent_check('depot.parcels_pkey', true)";
    admin.batch_execute(checks).await.unwrap();
    assert_eq!(value(&admin, "SELECT count(*) FROM verify_heapam('depot.parcels', check_toast => true)").await, "0");
}

#[tokio::test]
async fn only_a_standby_at_the_seal_follows_to_a_newer_postgres() {
    upgrade_with_standbys("15.18", "17.10").await;
}

mod long {
    #[tokio::test]
    #[ignore = "needs Postgres 18"]
    async fn only_a_standby_at_the_seal_follows_to_18() {
        super::upgrade_with_standbys("15.18", "18.6").await;
    }
}
