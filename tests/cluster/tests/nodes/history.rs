//! Tests that series and logs outlive a host and a cluster, and that a real node serves every metric of the Grafana dashboard.

use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::client::{Client, LogQuery, SeriesQuery};
use pgstead_api::view::ServerLogView;
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;
use serde_json::Value;
use std::collections::BTreeSet;

const DASHBOARD: &str = include_str!("../../../../packaging/grafana/pgstead.json");

fn sampling_every(ms: u32) -> Setup {
    let env = vec![("PGSTEAD_TEST_SAMPLE_MS".to_string(), ms.to_string())];
    Setup { nodes: 3, env, ..Setup::default() }
}

async fn metrics(bed: &Bed, nodes: &[usize]) -> Result<String, String> {
    let mut all = String::new();
    for node in nodes {
        let answer = crate::https::send(bed, *node, None, "GET /metrics HTTP/1.1", b"").await;
        all.push_str(&answer.map_err(|error| error.to_string())?.text);
    }
    Ok(all)
}

/// The metrics and labels that the dashboard's queries use, and that `served` lacks.
fn unserved(served: &str) -> BTreeSet<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("the dashboard is JSON");
    let panels = dashboard["panels"].as_array().into_iter().flatten();
    let queries: Vec<&Value> = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten()).collect();
    assert!(queries.len() > 30, "{}", queries.len());
    let mut missing = BTreeSet::new();
    for query in queries {
        let text = format!("{} {}", query["expr"], query["legendFormat"]);
        let words: Vec<&str> = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').collect();
        // A test's directory may be on a file system without a block device.
        if words.contains(&"pgstead_postgres_disk_busy_percent") {
            continue;
        }
        let mut lines = Vec::new();
        for metric in words.iter().filter(|word| word.starts_with("pgstead_")) {
            match served.lines().find(|line| line.starts_with(&format!("{metric}{{"))) {
                Some(line) => lines.push(line.replace('{', ",")),
                None => drop(missing.insert(metric.to_string())),
            }
        }
        let labels =
            ["cluster", "member", "node", "node_name", "role", "pool", "code", "severity", "health", "repository"];
        for label in labels.into_iter().filter(|label| words.contains(label)) {
            if !lines.iter().any(|line| line.contains(&format!(",{label}="))) {
                missing.insert(format!("{label} in {text}"));
            }
        }
    }
    missing
}

async fn log_with(client: &Client, member: &str, text: &str) -> Result<ServerLogView, String> {
    let query = LogQuery { member: Some(member), tail: Some(1000), ..LogQuery::default() };
    match client.logs("app", query).await {
        Ok(view) if view.lines.iter().any(|line| line.text.contains(text)) => Ok(view),
        other => Err(format!("{other:?}")),
    }
}

/// Succeeds if the member was sampled with one streaming standby or more.
async fn has_led(client: &Client, member: Option<&str>) -> Result<(), String> {
    let names = ["standbys".to_string()];
    let query = SeriesQuery { names: &names, member, ..SeriesQuery::default() };
    let view = client.series("app", query).await.map_err(|error| error.to_string())?;
    let values = &view.series[0].values;
    (values[0].is_none() && values.iter().flatten().any(|count| *count >= 1.0)).then_some(()).ok_or(format!("{view:?}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn series_and_logs_outlive_the_leaders_host_and_the_cluster() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(sampling_every(500)).await?;
    let url = bed.folder().join("repository").display().to_string();
    let key = bed.folder().join("recovery.key").display().to_string();
    std::fs::write(&key, bed.pgstead(&["repository", "new-key"]).await?.output()?)?;
    bed.pgstead(&["repository", "add", "near", "--url", &url, "--recovery-key-file", &key]).await?.output()?;
    let spec = ClusterSpec { repositories: ["near".to_string()].into(), ..ClusterSpec::named("app") };
    let cluster = bed.create_cluster(&spec).await?;
    let old = bed.leader_node("app").await?;
    let (member, others) = (bed.member_on("app", old).await?, bed.others(old));
    let client = bed.client_of_any(&others)?;
    let gateway = bed.read_write("app").await?;
    let (writer, holder) = (session(&gateway).await?, session(&gateway).await?);
    writer.batch_execute("CREATE TABLE orders (id int)").await?;
    holder.batch_execute("BEGIN; SELECT 'held open'").await?;
    ensure!(writer.batch_execute("SELECT \"last words \u{1b}[2J\"; ALTER ROLE app PASSWORD 'hunter2'").await.is_err());

    let mut served = String::new();
    let commits = async || {
        writer.batch_execute("INSERT INTO orders VALUES (1)").await.map_err(|error| error.to_string())?;
        served = metrics(&bed, &[1, 2, 3]).await?;
        let rate = served.lines().filter(|line| line.starts_with("pgstead_postgres_commits_per_second{"));
        let is_busy = rate.filter(|line| line.contains("role=\"leader\"")).any(|line| !line.ends_with(" 0"));
        let mut missing = unserved(&served);
        missing.retain(|one| !one.contains("pgstead_finding"));
        if is_busy && missing.is_empty() { Ok(()) } else { Err(format!("busy: {is_busy}, missing: {missing:?}")) }
    };
    bed.wait_for("the metrics show commits", SOON, commits).await?;
    bed.wait_for("the leader has a series", SOON, async || has_led(&client, None).await).await?;
    let own = async || {
        log_with(&client, &member.name, "last words").await.and_then(|view| match view.copy {
            true => Err("only a copy has answered".to_string()),
            false => Ok(view),
        })
    };
    let own = bed.wait_for("the log has the error", SOON, own).await?;
    ensure!(own.lines.iter().any(|line| line.severity.as_deref() == Some("ERROR") && line.at.is_some()), "{own:?}");

    // The probe does not read this view. Its lock stops the samples, and the leader stays.
    let mut socket = tokio_postgres::Config::new();
    socket.host_path(bed.node(old).data_dir().join("run").join(member.id.short())).port(cluster.ports.postgres);
    let (admin, connection) = socket.user("postgres").dbname("postgres").connect(tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    let epoch = client.cluster("app").await?.epoch;
    admin.batch_execute("BEGIN; ALTER VIEW pg_stat_database RENAME TO locked").await?;
    let is_sampled = async |wanted: bool| {
        let is = metrics(&bed, &[old]).await?.contains("pgstead_postgres_sessions{");
        if is == wanted { Ok(()) } else { Err(format!("sampled: {is}")) }
    };
    bed.wait_for("a sample fails", SOON, async || is_sampled(false).await).await?;
    admin.batch_execute("ROLLBACK").await?;
    bed.wait_for("samples succeed again", SOON, async || is_sampled(true).await).await?;
    ensure!(client.cluster("app").await?.epoch == epoch);

    let copy_has = |node: usize, file: &str, text: &str| {
        let path = bed.node(node).data_dir().join("history").join(member.id.to_string()).join(file);
        std::fs::read_to_string(path).is_ok_and(|content| content.contains(text))
    };
    let is_copied = async || {
        // A parcel that is lost is not sent again.
        let _refused = writer.batch_execute("SELECT \"last words \u{1b}[2J\"; ALTER ROLE app PASSWORD 'hunter2'").await;
        let has_all =
            |node: &usize| copy_has(*node, "copied.jsonl", "STATEMENT") && copy_has(*node, "last.json", "held open");
        others.iter().all(has_all).then_some(()).ok_or("a copy is incomplete".to_string())
    };
    bed.wait_for("both standbys' nodes have a copy", SOON, is_copied).await?;
    bed.kill_node(old)?;

    let printed = bed.pgstead(&["logs", "app", "--member", &member.name]).await?;
    ensure!(printed.stderr.contains("this is the copy on"), "{printed:?}");
    let printed = printed.output()?;
    ensure!(printed.contains("last words \\u{1b}[2J") && printed.contains("PASSWORD [masked]"), "{printed}");
    let oldest = client.oldest_sessions("app", Some(&member.name)).await?;
    ensure!(oldest.copy && oldest.sessions.iter().any(|one| one.query.contains("held open")), "{oldest:?}");
    bed.wait_for("a copy has the series", SOON, async || has_led(&client, Some(&member.name)).await).await?;
    let has_findings = async || {
        let missing = unserved(&format!("{served}{}", metrics(&bed, &others).await?));
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
    };
    bed.wait_for("every query of the dashboard has its metrics", SOON, has_findings).await?;

    bed.wait_for_another_leader("app", old, SOON).await?;
    bed.start_daemon(old)?;
    let delete = async || client.delete_cluster("app", None).await.map_err(|error| error.to_string());
    bed.wait_for("the deletion begins", SOON, delete).await?;
    let is_kept = async || match log_with(&client, &member.name, "last words").await? {
        view if view.deleted && !view.copy && view.members.len() == 3 => Ok(()),
        view => Err(format!("deleted: {}, copy: {}, {:?}", view.deleted, view.copy, view.members)),
    };
    bed.wait_for("the deleted cluster's own log is read by name", SOON, is_kept).await?;
    bed.wait_for("its series is read by name", SOON, async || has_led(&client, None).await).await?;
    let summary = bed.pgstead(&["series", "app"]).await?.output()?;
    summary.lines().find(|line| line.starts_with("commits_per_second")).context("the summary has commits")?;
    Ok(())
}

mod long {
    use super::*;
    use std::time::Duration;

    const TIME: Duration = Duration::from_secs(30);
    const OFTEN_MS: u32 = 100;

    /// The processor time of the daemons and of all other processes, with their ended children, in ms.
    fn cpu_ms(bed: &Bed) -> [f64; 2] {
        let mut sums = [0.0; 2];
        for process in (1..=3).flat_map(|node| bed.processes(node)) {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.pid)).unwrap_or_default();
            let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
            let ticks: f64 = fields.skip(11).take(4).filter_map(|ticks| ticks.parse::<f64>().ok()).sum();
            sums[usize::from(process.role() != "daemon")] += ticks * 10.0;
        }
        sums
    }

    /// Compares a deployment that samples very often with one that does not sample.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "measures for a minute"]
    async fn the_cost_of_a_sample_is_printed() -> anyhow::Result<()> {
        let mut used = Vec::new();
        for period_ms in [u32::MAX, OFTEN_MS] {
            let bed = Bed::start_with(sampling_every(period_ms)).await?;
            bed.create_cluster(&ClusterSpec::named("app")).await?;
            let before = cpu_ms(&bed);
            tokio::time::sleep(TIME).await;
            let after = cpu_ms(&bed);
            used.push([after[0] - before[0], after[1] - before[1]]);
            ensure!(has_led(&bed.client()?, None).await.is_ok() == (period_ms == OFTEN_MS));
        }
        let samples = 3.0 * TIME.as_millis() as f64 / f64::from(OFTEN_MS);
        let [daemon, postgres] = [0, 1].map(|part| (used[1][part] - used[0][part]) / samples);
        let percent = (daemon + postgres) / 100.0;
        println!(
            "a sample takes {daemon:.1} ms in the daemons and {postgres:.1} ms in Postgres: {percent:.3} % of a core"
        );
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn samples_and_probes_need_neither_a_login_nor_a_plan_each() -> anyhow::Result<()> {
    let bed = Bed::start_with(Setup { nodes: 2, ..sampling_every(700) }).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let (leader, standby) = (bed.leader_node("app").await?, bed.standbys("app").await?[0]);
    // Only a session that has run a query before can execute it without preparing it.
    let repeated = "SELECT FROM pg_stat_activity WHERE application_name = 'pgstead' AND query !~ 'PREPARE' \
                    AND query ~ ('EXECUTE .[0-9]+: ' || $1)";
    for (node, probe) in [(leader, "query the status of a primary"), (standby, "query the status of a standby")] {
        let postgres = bed.superuser_on("app", node, "postgres").await?;
        for doing in [probe, "read the statistics"] {
            let is_repeated = async || match postgres.query(repeated, &[&doing]).await {
                Ok(rows) if !rows.is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            };
            bed.wait_for(doing, SOON, is_repeated).await?;
        }
    }
    Ok(())
}
