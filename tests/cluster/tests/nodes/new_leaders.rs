//! Tests that a new leader is as good as the old one: its cache is warm, autovacuum goes on, and a series of crashes has a cause.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use rustix::process::Signal;

async fn shows(bed: &Bed, what: &str, query: &str) -> anyhow::Result<()> {
    let is_true = async || match bed.sql("app", query).await {
        Ok(answer) if answer == "t" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(what, SOON, is_true).await
}

/// Autovacuum sleeps for an hour on the old leader.
#[tokio::test]
async fn tables_that_were_due_get_their_maintenance_and_no_other_is_touched() -> anyhow::Result<()> {
    let bed = Bed::start(3).await?;
    bed.create("app", "--set autovacuum_naptime=1h").await?;
    let client = session(&bed.read_write("app").await?).await?;
    for name in ["emptied", "thinned", "grown", "resting", "exempt", "locked"] {
        client.batch_execute(&format!("create table {name} as select generate_series(1, 100000) id")).await?;
    }
    client.batch_execute("vacuum analyze emptied, thinned, resting").await?;
    client.batch_execute("delete from thinned where id % 4 = 0").await?;
    client
        .batch_execute("delete from emptied where id > 10000; alter table exempt set (autovacuum_enabled = off)")
        .await?;
    bed.run_command("cluster switchover app").await?;
    let leader = bed.leader_node("app").await?;
    let state = "select string_agg(concat_ws(' ', relname, analyze_count, vacuum_count, n_dead_tup), ', ' order by relname) \
                 from pg_stat_user_tables where relname in ('emptied', 'thinned', 'grown', 'resting', 'exempt', 'locked')";

    let holder = session(&bed.read_write("app").await?).await?;
    holder.batch_execute("begin; lock table locked").await?;
    let release = async {
        shows(
            &bed,
            "the walk has come to the locked table",
            "select vacuum_count = 1 from pg_stat_user_tables where relname = 'grown'",
        )
        .await?;
        Ok(holder.batch_execute("commit").await?)
    };
    tokio::try_join!(bed.run_upkeep("app", leader, "lost_counters"), release)?;
    shows(&bed, "the walk is done", "select vacuum_count = 1 from pg_stat_user_tables where relname = 'locked'")
        .await?;
    let found = bed.sql("app", state).await?;
    ensure!(
        found == "emptied 2 1 0, exempt 0 0 0, grown 1 1 0, locked 1 1 0, resting 0 0 0, thinned 1 0 25000",
        "{found}"
    );
    ensure!(bed.sql("app", "select reltuples from pg_class where relname = 'emptied'").await? == "10000");

    bed.run_command("cluster update app --set autovacuum_naptime=1s").await?;
    let is_vacuumed = "select autovacuum_count > 0 from pg_stat_user_tables where relname = 'thinned'";
    shows(&bed, "autovacuum takes the table", is_vacuumed).await
}

/// A former leader keeps its counters through a clean stop, though they know nothing of its successor's changes.
#[tokio::test]
async fn a_returning_leader_counts_again_and_vacuums_toast_and_trusts_no_temporary_type() -> anyhow::Result<()> {
    let bed = Bed::start(3).await?;
    bed.create("app", "--set autovacuum_naptime=1h").await?;
    let (first, client) = (bed.leader_node("app").await?, session(&bed.read_write("app").await?).await?);
    // `ANALYZE` runs the function of the index. The walk would then run the check of the domain as the superuser.
    let tables = "create table planting as select 1 id; \
        create function public.plant() returns void language plpgsql as $$ begin \
          if exists (select from pg_stat_progress_analyze where pid = pg_backend_pid()) then \
            create domain pg_temp.float8 as pg_catalog.float8 check (false); end if; \
          exception when duplicate_object then null; end $$; \
        create function public.plants(id int) returns int immutable language plpgsql as 'begin perform public.plant(); return id; end'; \
        create index on planting (public.plants(id)); \
        create table wide (id int, body text); alter table wide alter body set storage external; \
        insert into wide select id, repeat('x', case when id <= 100 then 50000 else 100 end) from generate_series(1, 20000) id; \
        create table appended (id int) with (autovacuum_vacuum_insert_threshold = -1); insert into appended values (1)";
    client.batch_execute(tables).await?;
    client.batch_execute("vacuum analyze wide").await?;
    bed.run_command("cluster switchover app").await?;
    bed.sql("app", "update wide set body = body || 'y' where id <= 100").await?;
    bed.lead_from(first).await?;
    bed.run_upkeep("app", first, "lost_counters").await?;
    let state = "select string_agg(concat_ws(' ', c.relname, own.analyze_count, own.vacuum_count, toast.vacuum_count), ', ' order by c.relname) \
        from pg_class c join pg_stat_user_tables own on own.relid = c.oid left join pg_stat_all_tables toast on toast.relid = reltoastrelid";
    shows(&bed, "the walk is done", &format!("select ({state}) = 'appended 1 0, planting 1 1, wide 2 1 2'")).await
}

/// The index makes `ANALYZE` take minutes, as a large table would.
#[tokio::test]
async fn the_maintenance_after_a_promotion_gives_way_to_a_change_of_the_table() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    let slow = "create table slow as select generate_series(1, 40) id; alter table slow set (autovacuum_analyze_threshold = 1000); \
        create function slowly(id int) returns int immutable language plpgsql \
        as 'begin perform pg_sleep(10) from pg_stat_progress_analyze where pid = pg_backend_pid(); return id; end'; \
        create index on slow (public.slowly(id))";
    bed.sql("app", slow).await?;
    bed.run_command("cluster switchover app").await?;
    let leader = bed.leader_node("app").await?;
    let change = async {
        let is_locked =
            "select count(*) > 0 from pg_locks where relation = 'slow'::regclass and mode = 'ShareUpdateExclusiveLock'";
        shows(&bed, "the table is being analyzed", is_locked).await?;
        bed.sql("app", "set lock_timeout = '30s'; drop table slow").await
    };
    tokio::try_join!(bed.run_upkeep("app", leader, "lost_counters"), change).map(drop)
}

/// The bytes of the last load of this kind, from the daemon's log.
fn loaded(bed: &Bed, node: usize, whose: &str) -> Result<u64, String> {
    let log = std::fs::read_to_string(bed.node(node).log()).map_err(|error| error.to_string())?;
    let line =
        log.lines().rfind(|line| line.contains(&format!("loaded {whose} hot blocks"))).ok_or("it has loaded none")?;
    let bytes = line.split("bytes=").nth(1).and_then(|rest| rest.split(' ').next()?.parse().ok());
    bytes.ok_or(line.to_string())
}

#[tokio::test]
async fn every_standby_loads_the_leaders_hot_blocks_and_a_restarted_leader_its_own() -> anyhow::Result<()> {
    const TABLE_BYTES: u64 = 24 << 20;
    let bed = Bed::with_cluster(3).await?;
    let (leader, standbys) = (bed.leader_node("app").await?, bed.standbys("app").await?);
    bed.run_upkeep("app", standbys[0], "warm_cache").await?;
    ensure!(loaded(&bed, standbys[0], "the leader's").is_err(), "a leader that has read little is not listed");

    // Each row takes a page. A restart empties the buffers, and the small table is then read into them.
    bed.sql("app", "create table hot with (fillfactor = 10) as select repeat('x', 500) from generate_series(1, 3200)")
        .await?;
    bed.run_command("cluster restart app").await?;
    bed.lead_from(leader).await?;
    shows(&bed, "the leader has read the table", "select count(*) = 3200 from hot").await?;
    let is_counted = "select blks_read > 3200 from pg_stat_database where datname = current_database()";
    shows(&bed, "the reads are counted", is_counted).await?;
    for node in [standbys[0], standbys[1], leader] {
        // The first round after a start may load only a saved list.
        bed.run_upkeep("app", node, "warm_cache").await?;
        bed.run_upkeep("app", node, "warm_cache").await?;
        ensure!(node == leader || loaded(&bed, node, "the leader's").is_ok_and(|bytes| bytes > TABLE_BYTES));
    }
    bed.kill_postmaster("app", leader).await?;
    let is_restored = async || {
        loaded(&bed, leader, "the saved")
            .and_then(|bytes| (bytes > TABLE_BYTES).then_some(()).ok_or(format!("{bytes} bytes")))
    };
    bed.wait_for("the old leader has its blocks again", SOON, is_restored).await
}

#[tokio::test]
async fn five_killed_backends_leave_a_finding_that_names_the_signal() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    for _ in 0..5 {
        let epoch = bed.wait_healthy("app", LATER).await?.epoch;
        let client = session(&bed.direct("app").await?).await?;
        let pid: i32 = client.query_one("select pg_backend_pid()", &[]).await?.get(0);
        let backend = bed.processes(bed.leader_node("app").await?).into_iter().find(|process| process.pid == pid);
        ensure!(backend.context("the session has no backend on the leader's node")?.signal(Signal::KILL));
        bed.leader_after("app", epoch).await?;
    }
    bed.wait_healthy("app", LATER).await?;
    let message = bed.finding("app", "leaders_lost_repeatedly").await?;
    ensure!(message.contains("5 because a process of Postgres got signal 9"), "{message}");
    bed.expect_output("events --after 0 --kinds epoch_began", &["ended after signal 9"]).await
}

#[tokio::test]
async fn a_deleted_cluster_that_is_kept_has_no_process_and_comes_back() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    bed.sql("app", "create table kept ()").await?;
    bed.run_command("cluster delete app --yes").await?;
    let has_no_guard = async || {
        let guards = (1..=3).flat_map(|node| bed.processes(node)).filter(|process| process.role() == "guard").count();
        if guards == 0 { Ok(()) } else { Err(format!("{guards} run")) }
    };
    bed.wait_for("the guards have ended", SOON, has_no_guard).await?;
    bed.run_command("cluster undelete app").await?;
    shows(&bed, "the table is back", "select count(*) = 0 from kept").await
}
