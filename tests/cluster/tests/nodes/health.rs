//! Tests that a cluster reports "healthy" and "RPO 0" only while that is true: under `ALTER SYSTEM`, failing logins, paused replay
//! and near a wraparound.

use crate::support::{Bed, LATER, SOON, packaged_postgres, session};
use anyhow::{Context, ensure};
use pgstead_api::view::{Health, RpoState};
use pgstead_cluster_tests::{Setup, packaged_bin, run_postgres, wait_until_gone};
use pgstead_types::spec::ClusterSpec;
use rustix::process::Signal;
use std::time::Duration;
use tokio_postgres::{Client, NoTls};

/// Connects as the superuser through a member's Unix socket. The session's commits wait for no standby.
async fn superuser(bed: &Bed, node: usize, database: &str) -> anyhow::Result<Client> {
    let socket = bed.node(node).data_dir().join("run").join(bed.member_on("app", node).await?.id.short());
    let mut options = tokio_postgres::Config::new();
    options.host_path(socket).port(bed.connection("app").await?.direct.port).user("postgres").dbname(database);
    let (client, connection) = options.options("-c synchronous_commit=local").connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Waits until one of `nodes` exports a metric line that starts with `series`. Only the controller exports the cluster's metrics.
async fn metric(bed: &Bed, nodes: &[usize], series: &str) -> anyhow::Result<String> {
    let found = async || {
        let mut all = String::new();
        for node in nodes {
            let answer = crate::https::send(bed, *node, None, "GET /metrics HTTP/1.1", b"").await;
            all.push_str(&answer.map_err(|error| error.to_string())?.text);
        }
        all.lines().find(|line| line.starts_with(series)).map(str::to_string).ok_or(all)
    };
    bed.wait_for(&format!("the metrics have {series}"), SOON, found).await
}

async fn event(bed: &Bed, kind: &str, naming: &str) -> anyhow::Result<()> {
    let client = bed.client()?;
    let found = async || {
        let events = client.events(Some(0), Some("app"), Duration::ZERO).await.map_err(|error| error.to_string())?;
        let is_there = events.events.iter().any(|event| event.kind == kind && event.message.contains(naming));
        if is_there { Ok(()) } else { Err(format!("{events:?}")) }
    };
    bed.wait_for(&format!("an event {kind} names {naming}"), SOON, found).await
}

async fn shows(bed: &Bed, client: &Client, setting: &str, is_wanted: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let shown = async || {
        let row = client.query_one(&format!("SHOW {setting}"), &[]).await.map_err(|error| error.to_string())?;
        let value: String = row.get(0);
        if is_wanted(&value) { Ok(()) } else { Err(value) }
    };
    bed.wait_for(&format!("{setting} is as wanted"), SOON, shown).await
}

/// Runs `ALTER SYSTEM` and reloads. Returns false on Postgres 17 and later, where pgstead disables the statement.
async fn alter_system(root: &Client, change: &str) -> anyhow::Result<bool> {
    let altered = root.batch_execute(&format!("ALTER SYSTEM SET {change}")).await;
    if altered.as_ref().is_err_and(|error| error.as_db_error().is_some_and(|db| db.message().contains("not allowed"))) {
        return Ok(false);
    }
    altered?;
    root.batch_execute("SELECT pg_reload_conf()").await?;
    Ok(true)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alter_system_is_undone_and_no_failover_loses_the_commits_made_under_it() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let leader = bed.leader_node("app").await?;
    let root = superuser(&bed, leader, "app").await?;
    root.batch_execute("CREATE TABLE t (n int); GRANT SELECT ON t TO PUBLIC").await?;
    if !alter_system(&root, "work_mem = '77MB'").await? {
        return Ok(());
    }
    event(&bed, "settings_overridden", "work_mem").await?;
    shows(&bed, &root, "work_mem", |value| value != "77MB").await?;
    let source = root.query_one("SELECT source FROM pg_settings WHERE name = 'fsync'", &[]).await?;
    ensure!(source.get::<_, &str>(0) == "command line", "a file could turn fsync off");

    // Empty `synchronous_standby_names` with `ALTER SYSTEM`. While the standbys are healthy, pgstead must restore the setting by itself and
    // report RPO 0 again.
    alter_system(&root, "synchronous_standby_names = ''").await?;
    event(&bed, "durability_restored", "a commit needs 1").await?;
    shows(&bed, &root, "synchronous_standby_names", |value| value.starts_with("ANY 1")).await?;
    let before = bed.wait_healthy("app", SOON).await?;
    ensure!(before.rpo.state == RpoState::Zero, "{:?}", before.rpo);

    let senders: Vec<_> = bed.processes(leader).into_iter().filter(|process| process.role() == "walsender").collect();
    ensure!(senders.len() >= 2 && senders.iter().all(|sender| sender.signal(Signal::STOP)), "{senders:?}");
    alter_system(&root, "synchronous_standby_names = ''").await?;
    // This superuser session's commits never wait for a standby. So the inserted row is only on the leader, however quickly pgstead
    // restores `synchronous_standby_names`.
    root.batch_execute("INSERT INTO t VALUES (1)").await?;
    bed.finding("app", "commits_at_risk").await?;
    let view = bed.client()?.cluster("app").await?;
    ensure!(view.rpo.state == RpoState::Unbounded && view.health != Health::Healthy, "{:?} {}", view.rpo, view.why);
    metric(&bed, &[1, 2, 3], "pgstead_cluster_rpo_zero{cluster=\"app\"} 0").await?;

    bed.kill_node(leader)?;
    let missing = bed.finding("app", "promise_missing").await?;
    ensure!(missing.contains("knows which commits were acknowledged"), "{missing}");
    ensure!(bed.client()?.cluster("app").await?.epoch == before.epoch, "an election has begun without the leader");
    metric(&bed, &bed.others(leader), "pgstead_cluster_writable{cluster=\"app\"} 0").await?;

    bed.start_daemon(leader)?;
    bed.leader_after("app", before.epoch).await?;
    let after = bed.wait_healthy("app", LATER).await?;
    ensure!(after.rpo.state == RpoState::Zero, "{:?}", after.rpo);
    bed.standby_has_one_row("t").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_replay_and_a_dead_former_leader_show_in_findings_and_metrics() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let leader = bed.leader_node("app").await?;
    let standby = bed.others(leader)[0];
    let name = bed.member_on("app", standby).await?.name;
    let paused = superuser(&bed, standby, "postgres").await?;
    paused.batch_execute("SELECT pg_wal_replay_pause()").await?;
    let writer = session(&bed.read_write("app").await?).await?;
    writer.batch_execute("CREATE TABLE filler AS SELECT generate_series(1, 10000)").await?;
    let stalled = bed.finding_on("app", standby, "replay_stalled").await?;
    ensure!(stalled.contains("pg_wal_replay_resume"), "{stalled}");
    bed.health("app", Health::Degraded).await?;
    let all = [1, 2, 3];
    let lag =
        metric(&bed, &all, &format!("pgstead_member_replay_lag_bytes{{cluster=\"app\",member=\"{name}\"}}")).await?;
    ensure!(lag.rsplit(' ').next().context("no value")?.parse::<u64>()? > 100_000, "{lag}");
    metric(&bed, &all, "pgstead_finding{cluster=\"app\",code=\"replay_stalled\",severity=\"warning\"} 1").await?;
    metric(&bed, &all, "pgstead_cluster_health{cluster=\"app\",health=\"degraded\"} 1").await?;
    paused.batch_execute("SELECT pg_wal_replay_resume()").await?;
    bed.wait_healthy("app", SOON).await?;

    let former = bed.member_on("app", leader).await?.name;
    bed.kill_node(leader)?;
    bed.leader_leaves("app", leader).await?;
    let series = format!("pgstead_member_streaming{{cluster=\"app\",member=\"{former}\"}} 0");
    metric(&bed, &bed.others(leader), &series).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_that_lock_clients_out_are_refused_and_a_failing_login_is_not_healthy() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(1).await?;
    let update = async |args: &[&str]| bed.pgstead(&[&["cluster", "update", "app"], args].concat()).await;
    let before = bed.client()?.cluster("app").await?.spec.settings;
    for (setting, said) in [
        ("session_preload_libraries=auto_explian", "auto_explian"),
        ("client_encoding=MULE_INTERNAL", "no conversion"),
        ("local_preload_libraries=auto_explain", "plugins/auto_explain"),
        ("default_table_access_method=haep", "haep"),
        ("default_text_search_config=pg_catalog.englsh", "englsh"),
        ("ssl_crl_file=/nope", "revocation list"),
        ("ssl_max_protocol_version=TLSv1.1", "protocol version"),
        ("recovery_min_apply_delay=1h", "cannot be set"),
    ] {
        let refused = update(&["--set", setting]).await?;
        ensure!(refused.code != Some(0) && refused.stderr.contains(said), "{setting}: {refused:?}");
    }
    ensure!(bed.client()?.cluster("app").await?.spec.settings == before, "something was recorded");

    let library = ["--set", "session_preload_libraries=auto_explain", "--set", "auto_explain.log_analyze=on"];
    let done = update(&library).await?.output()?;
    ensure!(!done.contains("restart"), "{done}");
    let dry = update(&["--memory", "1234MB", "--dry-run"]).await?.output()?;
    ensure!(dry.contains("-> 308MB (derived) (needs a restart)"), "{dry}");

    let root = superuser(&bed, 1, "postgres").await?;
    let version: String = root.query_one("SHOW server_version", &[]).await?.get(0);
    let version = version.split(' ').next().context("no version")?;
    let labels = format!("cluster=\"app\",member=\"app-1\",running=\"{version}\",installed=\"{version}\"");
    metric(&bed, &[1], &format!("pgstead_member_postgres_info{{{labels}}} 1")).await?;

    // Break a setting of the database owner's role. pgstead can detect that only by logging in as that role.
    root.batch_execute("ALTER ROLE app SET session_preload_libraries = 'auto_explian'").await?;
    // Change any setting to make Postgres reload. After a reload, the daemon at once tests whether the database owner can log in.
    update(&["--unset", "auto_explain.log_analyze"]).await?.output()?;
    let fails = bed.finding("app", "login_fails").await?;
    ensure!(fails.contains("auto_explian"), "{fails}");
    root.batch_execute("ALTER DATABASE app RENAME TO app_old; ALTER ROLE app RESET ALL").await?;
    let client = bed.client()?;
    let names_the_database = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let is_so = view.health == Health::WritesWait && view.why.contains("\"app\" does not exist");
        if is_so { Ok(()) } else { Err(view.why) }
    };
    bed.wait_for("the health names the missing database", SOON, names_the_database).await?;
    let listed = bed.pgstead(&["cluster", "list"]).await?.output()?;
    ensure!(listed.contains("login_fails"), "{listed}");
    root.batch_execute("ALTER DATABASE app_old RENAME TO app").await?;
    bed.wait_healthy("app", SOON).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_near_wraparound_is_not_healthy_and_each_limit_is_named_with_its_remedy() -> anyhow::Result<()> {
    // The pinned builds cannot choose the size of huge pages.
    let mut bed = Bed::start_with(Setup { nodes: 1, config: packaged_postgres()?, ..Setup::default() }).await?;
    let mut spec = ClusterSpec { members: 1, logical_replication: true, ..ClusterSpec::named("app") };
    // No host of a test has free pages of 1 GB.
    let settings = [
        ("max_prepared_transactions", "2"),
        ("autovacuum_naptime", "5s"),
        ("shared_buffers", "128MB"),
        ("huge_pages", "try"),
        ("huge_page_size", "1GB"),
    ];
    spec.settings.extend(settings.map(|(name, value)| (name.to_string(), value.to_string())));
    bed.create_cluster(&spec).await?;
    let root = superuser(&bed, 1, "app").await?;
    root.batch_execute("CREATE TABLE orders (id serial, n int); INSERT INTO orders (n) VALUES (1), (1)").await?;
    root.batch_execute("SELECT setval('orders_id_seq', 1700000000)").await?;
    ensure!(root.batch_execute("CREATE UNIQUE INDEX CONCURRENTLY failed ON orders (n)").await.is_err());
    // The slot keeps the forced autovacuum from curing the age.
    root.batch_execute("SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')").await?;
    let data: String = root.query_one("SHOW data_directory", &[]).await?.get(0);
    let config: String = root.query_one("SHOW config_file", &[]).await?.get(0);

    let postmaster = bed.postmaster("app", 1).await?;
    bed.kill_daemon(1)?;
    ensure!(postmaster.signal(Signal::INT) && wait_until_gone(&[postmaster], SOON).is_empty());
    // This number begins a file of `pg_xact`, which Postgres then makes. No standby starts after `pg_resetwal` until a primary has run.
    let bin = packaged_bin()?.display().to_string();
    run_postgres(&format!("{bin}/pg_resetwal"), &["-x", &(1621_u32 << 20).to_string(), "-D", &data]).await?;
    run_postgres(
        &format!("{bin}/postgres"),
        &["--single", "-D", &data, "-c", &format!("config_file={config}"), "postgres"],
    )
    .await?;
    bed.start_daemon(1)?;

    let said = bed.finding("app", "xid_age_high").await?;
    ensure!(said.contains("age of 1699 million") && said.contains("pg_drop_replication_slot('forgotten')"), "{said}");
    let view = bed.health("app", Health::Degraded).await?;
    ensure!(view.why.contains("a wraparound is near"), "{}", view.why);
    let root = superuser(&bed, 1, "app").await?;
    root.batch_execute("BEGIN; SELECT txid_current(), 'a secret'; PREPARE TRANSACTION 'order-1'").await?;
    bed.run_upkeep("app", 1, "ages").await?;
    for (code, part) in [
        ("sequence_near_end", "Sequence public.orders_id_seq in database app has used 79 %"),
        ("invalid_indexes", "public.failed in database app"),
        ("huge_pages_missing", "Pages of 1048576 kB that it needs: 1."),
        ("xid_age_high", "ROLLBACK PREPARED 'order-1'"),
        ("xid_age_high", "at the present rate"),
    ] {
        let is_said = async || {
            let said = bed.finding("app", code).await.map_err(|error| error.to_string())?;
            if said.contains(part) && !said.contains("a secret") { Ok(()) } else { Err(said) }
        };
        bed.wait_for(&format!("{code} says {part}"), SOON, is_said).await?;
    }
    for series in ["xid_age{cluster=\"app\"} 16997", "xid_left_seconds{", "sequence_used_ratio{cluster=\"app\"} 0.79"] {
        metric(&bed, &[1], &format!("pgstead_cluster_{series}")).await?;
    }
    let shown = bed.pgstead(&["cluster", "show", "app"]).await?.output()?;
    ensure!(shown.contains("79 % of transaction IDs"), "{shown}");

    root.batch_execute("ROLLBACK PREPARED 'order-1'").await?;
    root.batch_execute("SELECT pg_drop_replication_slot('forgotten')").await?;
    bed.health("app", Health::Healthy).await.map(drop)
}
