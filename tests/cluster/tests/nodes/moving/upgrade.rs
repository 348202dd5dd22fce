//! Tests major upgrades while clients write: the rehearsal with its obstacles, the upgrade, logical replication across it, and the undo.

use super::upgrade_bed::{
    TO_17, answers, bed_with, contents, is_stopped, on_15, only_app_is_left, reaches, refused, runs_major, upgraded,
};
use crate::support::{Bed, LATER, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::check;
use pgstead_cluster_tests::fixtures::{Contents, Pinned, awkward};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::upgrades::UpgradeStage;
use std::path::Path;

fn keeps_copy(bed: &Bed, node: usize, major: u16) -> bool {
    let mut copies = std::fs::read_dir(bed.node(node).data_dir().join("installations")).into_iter().flatten().flatten();
    copies.any(|copy| copy.file_name().to_string_lossy().starts_with(&format!("{major}.")))
}

async fn upgrade_and_undo(newer: Pinned, major: u16) -> anyhow::Result<()> {
    let mut spec = on_15(3);
    spec.gateway.switchover_patience.0 = std::time::Duration::from_secs(300);
    let bed = bed_with(spec, newer).await?;
    let app = bed.read_write("app").await?;
    session(&app).await?.batch_execute(awkward::PHYSICAL_ONLY).await?;
    session(&app).await?.batch_execute("CREATE TABLE last_commit AS SELECT 'old' AS word").await?;
    let writers = bed.writers().await?;
    bed.crash_leader("app").await?;
    bed.wait_healthy("app", LATER).await?;

    let idle = session(&app).await?;
    let options = format!("--to {major} --yes --max-pause 10m");
    upgraded(&bed, &format!("{options} --no-wait")).await?;
    let frozen = bed.pgstead(&["cluster", "delete", "app", "--now", "--yes"]).await?;
    ensure!(!frozen.succeeded() && frozen.stderr.contains("upgrade app --cancel"), "{frozen:?}");
    // The seal waits for this transaction. One standby of the copy stops replaying before it commits.
    let before = contents(&bed, "app").await?.without("last_commit");
    let open = session(&app).await?;
    open.batch_execute("BEGIN; UPDATE last_commit SET word = 'new'").await?;
    let held_back = bed.standbys("app").await?[0];
    let preparing = reaches(&bed, UpgradeStage::Preparing).await?;
    ensure!(preparing.failure.is_none(), "{preparing:?}");
    ensure!(!(1..=3).any(|node| keeps_copy(&bed, node, major)), "a copy of the new version may lengthen the pause");
    bed.superuser_on("app-upgrade", held_back, "app").await?.batch_execute("SELECT pg_wal_replay_pause()").await?;
    open.batch_execute("COMMIT").await?;
    let before_pause = Tick::now();

    // The same command again watches the upgrade, as after Ctrl-C.
    let said = upgraded(&bed, &options).await?;
    ensure!(
        ["expected pause", "writes paused", "app-15, stopped", "depot.scratch"].iter().all(|text| said.contains(text)),
        "{said}"
    );
    ensure!(idle.batch_execute("SELECT").await.is_err(), "a session has moved to another cluster");
    let view = bed.client()?.last_upgrade("app").await?;
    let rebuilt = bed.member_on("app", held_back).await?.name;
    let as_expected = view.standbys.iter().filter(|one| one.delta_bytes.is_none() == (one.member == rebuilt));
    ensure!(as_expected.count() == 2, "{view:?}");
    runs_major(&bed, "app", major).await?;
    is_stopped(&bed, "app-15").await?;
    bed.wait_healthy("app", LATER).await?;
    for node in 1..=3 {
        let member = bed.superuser_on("app", node, "app").await?;
        before.ensure_kept(&Contents::read(&member).await?.without_writers().without("last_commit"))?;
        member.query_one("SELECT FROM last_commit WHERE word = 'new'", &[]).await.context("the last commit")?;
        let data_dir: String = member.query_one("SHOW data_directory", &[]).await?.get(0);
        let staging = format!("{data_dir}.staging");
        // A node on tmpfs copies no installation at all.
        let lacks_copy = || keeps_copy(&bed, node, 15) && !keeps_copy(&bed, node, major);
        let is_tidy = async || match (Path::new(&staging).exists(), lacks_copy()) {
            (false, false) => Ok(()),
            found => Err(format!("has old catalogs, lacks a copy of Postgres: {found:?}")),
        };
        bed.wait_for(&format!("node {node} has done the work that the pause put off"), LATER, is_tidy).await?;
        let log = std::fs::read_to_string(bed.node(node).log())?;
        ensure!(!log.contains("at the pace of pg_ctl"), "the scripts for pg_upgrade do not run on node {node}");
    }
    bed.crash_leader("app").await?;
    writers.all_write_again(Tick::now(), LATER).await?;
    let mut written = writers.stop().await.acknowledged;
    ensure!(check(&app, &written).await?.lost.is_empty(), "the upgrade has lost commits");

    let started = bed.pgstead(&["cluster", "undelete", "app-15"]).await?;
    ensure!(!started.succeeded() && started.stderr.contains("--undo"), "{started:?}");
    bed.run_command("cluster fork app-15 old").await?;
    bed.superuser("old", "app").await?.query_one("SELECT FROM last_commit WHERE word = 'new'", &[]).await?;
    bed.run_command("cluster delete old --now --yes").await?;
    refused(&bed, "--undo", &["--accept-loss"]).await?;
    upgraded(&bed, "--undo --accept-loss --max-pause 10m").await?;
    runs_major(&bed, "app", 15).await?;
    is_stopped(&bed, &format!("app-{major}")).await?;
    before.ensure_kept(&contents(&bed, "app").await?.without("last_commit"))?;
    let later = written.extract_if(.., |row| row.at >= before_pause).collect::<Vec<_>>();
    ensure!(check(&app, &written).await?.lost.is_empty(), "the kept cluster lacks commits from before the pause");
    ensure!(!check(&app, &later).await?.lost.is_empty(), "clients still see the upgraded cluster");

    refused(&bed, "--undo --accept-loss", &["second undo", "--yes"]).await?;
    upgraded(&bed, "--undo --accept-loss --yes --max-pause 10m").await?;
    ensure!(check(&app, &later).await?.lost.is_empty(), "the undo has destroyed the upgraded cluster's commits");
    bed.wait_healthy("app", LATER).await?;

    // The drain of a host ends although the kept cluster's member stays on it.
    bed.run_command("cluster update app --members 2").await?;
    let mut emptied = bed.client()?.nodes().await?;
    emptied.retain(|node| node.members.iter().all(|held| held.cluster.name == "app-15"));
    let drain =
        format!("node drain {} --timeout 60s", emptied.first().context("no node is left to the kept cluster")?.name);
    bed.expect_output(&drain, &["no running members"]).await
}

/// Subscribes `to` to a table of `from`, through the gateway.
async fn subscribe(bed: &Bed, from: &str, to: &str, table: &str) -> anyhow::Result<()> {
    let consumer = bed.connection(from).await?.consumer.context("no role for consumers")?;
    answers(
        bed,
        from,
        &format!("SELECT rolpassword IS NOT NULL FROM pg_authid WHERE rolname = '{}'", consumer.user),
        "true",
    )
    .await?;
    let publish = format!("CREATE PUBLICATION out FOR TABLE {table}; GRANT SELECT ON {table} TO PUBLIC");
    bed.superuser(from, "app").await?.batch_execute(&publish).await?;
    let (host, port) = (&bed.node(1).host, bed.client()?.cluster(from).await?.ports.read_write);
    let conninfo = format!(
        "host={host} port={port} dbname=app sslmode=require user={} password={}",
        consumer.user, consumer.password
    );
    let statement = format!("CREATE SUBSCRIPTION from_{from} CONNECTION '{conninfo}' PUBLICATION out");
    bed.superuser(to, "app").await?.batch_execute(&statement).await?;
    answers(bed, to, "SELECT srsubstate FROM pg_subscription_rel", "r").await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_cluster_is_upgraded_after_a_failover_with_one_standby_held_back_and_undone() -> anyhow::Result<()> {
        upgrade_and_undo(Pinned::V17, 17).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn obstacles_are_named_without_a_pause_and_a_rehearsal_keeps_its_fork() -> anyhow::Result<()> {
        let bed = bed_with(on_15(1), Pinned::V17).await?;
        let writers = bed.writers().await?;
        for (options, text) in [
            ("", "no upgrade"),
            ("--rehearse", "--to 17"),
            ("--to 17", "--yes"),
            ("--to 15", "newer version"),
            ("--to 17.10", "--minor"),
            ("--to 16 --yes", "Postgres 16 is missing"),
            ("--to 99 --yes", "does not know Postgres 99"),
            ("--to 17 --yes --in-window", "no maintenance window"),
            ("--undo --accept-loss", "nothing to undo"),
            ("--cancel", "no upgrade"),
        ] {
            refused(&bed, options, &[text]).await?;
        }
        let saved = bed.folder().join("follower").display().to_string();
        bed.pgstead(&["follower", "add", "app", "faraway", "--save", &saved]).await?.output()?;
        refused(&bed, TO_17, &["faraway", "follower remove"]).await?;
        bed.pgstead(&["follower", "remove", "app", "faraway"]).await?.output()?;
        // Any pause would end this session.
        let inside = bed.superuser("app", "app").await?;
        inside.batch_execute("ALTER ROLE couriers SET force_parallel_mode = on").await?;
        refused(&bed, TO_17, &["force_parallel_mode", "remedy", "stays on Postgres 15"]).await?;
        inside
            .batch_execute(
                "ALTER ROLE couriers RESET ALL; CREATE VIEW timed AS SELECT checkpoints_timed FROM pg_stat_bgwriter",
            )
            .await?;
        refused(&bed, TO_17, &["checkpoints_timed", "remedy"]).await?;
        inside.batch_execute("DROP VIEW timed").await?;
        upgraded(&bed, &format!("{TO_17} --no-wait")).await?;
        upgraded(&bed, "--cancel").await?;
        only_app_is_left(&bed).await?;

        let said = upgraded(&bed, "--to 17 --rehearse").await?;
        ensure!(said.contains("expected pause") && said.contains("app-rehearsal runs Postgres 17"), "{said}");
        runs_major(&bed, "app-rehearsal", 17).await?;
        session(&bed.read_write("app-rehearsal").await?).await?.batch_execute("SELECT FROM depot.parcels").await?;
        // A fork has passwords of its own.
        let fork = contents(&bed, "app-rehearsal").await?.without("password");
        Contents::read(&inside).await?.without_writers().without("password").ensure_kept(&fork)?;
        runs_major(&bed, "app", 15).await?;
        bed.nothing_is_lost(writers).await.map(drop)
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "runs two upgrades"]
    async fn an_asynchronous_cluster_reopens_after_a_cancel_in_the_pause_and_is_upgraded_then() -> anyhow::Result<()> {
        let durability = pgstead_types::spec::Durability::Asynchronous;
        let bed = bed_with(ClusterSpec { durability, ..on_15(2) }, Pinned::V17).await?;
        let (writers, before) = (bed.writers().await?, contents(&bed, "app").await?);
        upgraded(&bed, &format!("{TO_17} --no-wait")).await?;
        reaches(&bed, UpgradeStage::Sealed).await?;
        bed.client()?.cancel_upgrade("app").await?;
        writers.all_write_again(Tick::now(), LATER).await?;
        runs_major(&bed, "app", 15).await?;
        only_app_is_left(&bed).await?;
        let said = upgraded(&bed, TO_17).await?;
        ensure!(upgraded(&bed, TO_17).await? == said, "a repeated command must show the same result");
        runs_major(&bed, "app", 17).await?;
        before.ensure_kept(&contents(&bed, "app").await?)?;
        bed.nothing_is_lost(writers).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "runs a whole upgrade"]
    async fn a_changed_collation_is_refused_unless_its_indexes_are_rebuilt() -> anyhow::Result<()> {
        // The pinned build of 15 has no ICU.
        let bed = bed_with(ClusterSpec { postgres: Some(17), ..on_15(1) }, Pinned::V18).await?;
        let inside = bed.superuser("app", "app").await?;
        let outdated = "CREATE COLLATION aged (provider = icu, locale = 'en', version = '1.0');
            CREATE TABLE words (word text COLLATE aged PRIMARY KEY); INSERT INTO words VALUES ('a'), ('B')";
        inside.batch_execute(outdated).await?;
        let file: u32 = inside.query_one("SELECT pg_relation_filenode('words_pkey')", &[]).await?.get(0);
        refused(&bed, "--to 18 --yes", &["aged", "--reindex"]).await?;
        ensure!(upgraded(&bed, "--to 18 --yes --max-pause 10m --reindex").await?.contains("reindexed"));
        answers(&bed, "app", &format!("pg_relation_filenode('words_pkey') <> {file}"), "true").await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Postgres 18"]
    async fn a_cluster_is_upgraded_to_18_and_undone() -> anyhow::Result<()> {
        upgrade_and_undo(Pinned::V18, 18).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "runs three rehearsals"]
    async fn a_failing_analyze_a_long_pause_and_a_closed_window_leave_the_cluster_alone() -> anyhow::Result<()> {
        let hour = (pgstead_types::WallTime::now().0 / 3_600_000 + 12) % 24;
        let maintenance_window = Some(format!("daily {hour:02}:00-{hour:02}:30"));
        let bed = bed_with(ClusterSpec { maintenance_window, ..on_15(1) }, Pinned::V17).await?;
        let inside = bed.superuser("app", "app").await?;
        let needs_search_path = "CREATE FUNCTION inner_one(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
            CREATE FUNCTION outer_one(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN inner_one($1); END';
            CREATE TABLE indexed AS SELECT 1 AS id; CREATE INDEX ON indexed (outer_one(id))";
        inside.batch_execute(needs_search_path).await?;
        refused(&bed, TO_17, &["ANALYZE", "SET search_path"]).await?;
        inside.batch_execute("ALTER FUNCTION outer_one SET search_path = public").await?;
        refused(&bed, "--to 17 --yes --max-pause 1ms", &["expected pause", "--max-pause"]).await?;
        upgraded(&bed, &format!("{TO_17} --in-window --no-wait")).await?;
        let waiting = reaches(&bed, UpgradeStage::Following).await?;
        ensure!(waiting.progress.as_ref().is_some_and(|text| text.contains("maintenance window")), "{waiting:?}");
        upgraded(&bed, "--cancel").await?;
        only_app_is_left(&bed).await?;
        inside.batch_execute("SELECT").await.context("the cluster has paused")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs a second cluster"]
    async fn a_subscription_and_a_slot_go_on_with_each_row_once() -> anyhow::Result<()> {
        let spec = ClusterSpec { logical_replication: true, ..on_15(2) };
        let bed = bed_with(spec.clone(), Pinned::V17).await?;
        bed.create_cluster(&ClusterSpec { name: "peer".into(), members: 1, ..spec }).await?;
        let writers = [bed.writers().await?, bed.writers_on("peer").await?];
        // Each side copies its rows into a table without a key, in which a repeated row would show.
        for side in ["app", "peer"] {
            let tables = format!(
                "CREATE TABLE of_app (id bigint); CREATE TABLE of_peer (id bigint);
                 CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO of_{side} VALUES (NEW.id); RETURN NULL; END';
                 CREATE TRIGGER note AFTER INSERT ON written FOR EACH ROW EXECUTE FUNCTION note()"
            );
            session(&bed.read_write(side).await?).await?.batch_execute(&tables).await?;
        }
        subscribe(&bed, "app", "peer", "of_app").await?;
        subscribe(&bed, "peer", "app", "of_peer").await?;
        upgraded(&bed, TO_17).await?;
        for ((from, to), writers) in [("app", "peer"), ("peer", "app")].into_iter().zip(writers) {
            bed.nothing_is_lost_of(from, writers).await?;
            let rows = format!("SELECT count(*) || ' ' || sum(id) FROM of_{from}");
            let sent: String = bed.superuser(from, "app").await?.query_one(&rows, &[]).await?.get(0);
            answers(&bed, to, &rows, &sent).await?;
        }
        Ok(())
    }
}
