//! Tests sleep and wake: who wakes a cluster, what keeps it awake, faults on the way, and what many wakes leave behind.

use crate::support::{Bed, LATER, session};
use anyhow::{Context, ensure};
use pgstead_api::view::{ClusterView, Health, Mode, Phase};
use pgstead_cluster_tests::{Setup, Target};
use pgstead_types::sleep::TIMELINES_KEPT;
use pgstead_types::{Severity, Tick, WallTime};
use rustix::process::Signal;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

async fn until_view(bed: &Bed, what: &str, holds: impl Fn(&ClusterView) -> bool) -> anyhow::Result<ClusterView> {
    let client = bed.client()?;
    let is_so = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        if holds(&view) { Ok(view) } else { Err(format!("{}; {:?}", view.why, view.sleep)) }
    };
    bed.wait_for(what, LATER, is_so).await
}

async fn until_no_process(bed: &Bed) -> anyhow::Result<()> {
    let none_is_left = async || {
        let mut all = bed.nodes().iter().flat_map(|node| bed.processes(node.number));
        all.find(|one| one.program == "postgres" || one.role() == "guard")
            .map_or(Ok(()), |one| Err(format!("{one} runs")))
    };
    bed.wait_for("the cluster has no process", LATER, none_is_left).await
}

/// A vacuum, a backup or a standby that is still starting may refuse the first attempt.
async fn put_to_sleep(bed: &Bed) -> anyhow::Result<()> {
    let client = bed.client()?;
    let sleeps = async || client.sleep_cluster("app").await.map_err(|error| error.to_string());
    bed.wait_for("the cluster is asleep", LATER, sleeps).await?;
    until_no_process(bed).await
}

async fn start(nodes: usize, options: &str) -> anyhow::Result<Bed> {
    let bed = Bed::start_with(Setup { nodes, ..Setup::default() }.with_short_waits()).await?;
    bed.create("app", &format!("--members {nodes} {options}")).await?;
    bed.sql("app", "create table if not exists t (id int primary key)").await?;
    bed.insert(1).await?;
    Ok(bed)
}

/// Connects once and to one gateway, so the client must be held and not refused.
async fn count_rows(target: &Target) -> anyhow::Result<i64> {
    Ok(target.only(0).connect().await?.query_one("select count(*) from t", &[]).await?.get(0))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_sleeps_without_a_process_or_an_alert_and_only_a_login_wakes_it() -> anyhow::Result<()> {
    let bed = Bed::with_backups(3, "", "").await?;
    bed.expect_refusal("cluster update app --sleep-after 5s", "at least 10s").await?;
    bed.run_command("cluster update app --sleep-after 10s").await?;
    let (read_write, read_only) = (bed.read_write("app").await?, bed.read_only("app").await?);
    // A session that is too short for any sample to see starts the idle time again.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let last_login = Tick::now();
    bed.insert(1).await?;
    let names_session = |view: &ClusterView| view.sleep.as_ref().is_some_and(|sleep| sleep.last_session.is_some());
    until_view(&bed, "the view has the time of the last session", names_session).await?;
    let asleep = until_view(&bed, "the cluster sleeps", |view| view.mode == Some(Mode::Asleep)).await?;
    ensure!(Tick::now().since(last_login) >= Duration::from_secs(10), "the short session was missed");
    until_no_process(&bed).await?;

    let mut check = tokio::net::TcpStream::connect((bed.node(1).host.as_str(), asleep.ports.read_write)).await?;
    check.shutdown().await?;
    check.read_to_end(&mut Vec::new()).await?;
    bed.expect_output("status", &["(asleep)"]).await?;
    ensure!(bed.client()?.status().await?.verdict.writes == "No cluster is awake.");
    bed.expect_output("cluster show app", &["asleep since", "got the last commit"]).await?;
    bed.run_command("backup list app").await?;
    let is_calm = |view: &ClusterView| {
        view.health == Health::Healthy && view.findings.iter().all(|one| one.severity == Severity::Info)
    };
    let view = until_view(&bed, "the sleeping cluster has no finding", is_calm).await?;
    ensure!((view.mode, view.revision) == (Some(Mode::Asleep), asleep.revision), "{view:?}");

    ensure!(count_rows(&read_only).await? == 1);
    bed.run_command("cluster update app --sleep-after off").await?;
    // A pooled session has no backend between its transactions, and outlives the sleep.
    let pooled = session(&read_write.clone().with_options("-c pgstead.pool=transaction")).await?;
    pooled.batch_execute("insert into t values (2)").await?;
    put_to_sleep(&bed).await?;
    pooled.batch_execute("insert into t values (3)").await?;
    put_to_sleep(&bed).await?;
    let revision = bed.client()?.cluster("app").await?.revision;
    bed.run_command(&format!("cluster restore app then --at {} --dry-run", WallTime::now())).await?;
    bed.restores("--members 1", "1 2 3").await?;
    ensure!(bed.client()?.cluster("app").await?.revision == revision, "a restore has woken the cluster");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_reason_keeps_the_cluster_awake_and_ends_no_session() -> anyhow::Result<()> {
    let bed = start(1, "--logical-replication --set max_prepared_transactions=2").await?;
    let epoch = bed.wait_healthy("app", LATER).await?.epoch;
    let direct = session(&bed.direct("app").await?).await?;
    bed.expect_refusal("cluster sleep app", "open sessions").await?;
    direct.batch_execute("insert into t values (2)").await?;
    drop(direct);
    let run = async |text: &str| anyhow::Ok(bed.superuser("app", "postgres").await?.batch_execute(text).await?);
    let subscribe = format!(
        "create subscription s connection 'host={}' publication p with (connect = false); alter subscription s enable",
        bed.folder().display()
    );
    for (begin, why, end) in [
        (
            "select pg_create_logical_replication_slot('s', 'pgoutput')",
            "logical replication slots",
            "select pg_drop_replication_slot('s')",
        ),
        (subscribe.as_str(), "subscriptions", "alter subscription s disable"),
        ("begin; prepare transaction 'p'", "prepared transactions", "commit prepared 'p'"),
        ("create unlogged sequence q; select nextval('q')", "unlogged sequences", "alter sequence q set logged"),
        ("create unlogged table u as select 1", "unlogged tables", "table u"),
    ] {
        run(begin).await?;
        bed.expect_refusal("cluster sleep app", why).await?;
        run(end).await?;
    }
    bed.run_command("cluster update app --sleep-after 10s").await?;
    let says_why = |view: &ClusterView| {
        view.sleep.iter().flat_map(|sleep| &sleep.stays_awake_because).any(|why| why.contains("unlogged"))
    };
    ensure!(until_view(&bed, "the view names the unlogged rows", says_why).await?.epoch == epoch);
    bed.expect_output("cluster show app", &["stays awake, because", "unlogged"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_during_the_last_step_is_held_and_a_lost_host_wakes_the_cluster() -> anyhow::Result<()> {
    let mut bed = start(3, "").await?;
    let epoch = bed.wait_healthy("app", LATER).await?.epoch;
    let (target, client, leader) = (bed.read_write("app").await?, bed.client()?, bed.leader_node("app").await?);
    // The leader's shutdown waits for this process.
    let launcher = bed.processes(leader).into_iter().find(|one| one.role() == "logical replication launcher");
    let launcher = launcher.context("the leader has no launcher")?;
    launcher.signal(Signal::STOP);
    let arrives = async {
        let stops = |view: &ClusterView| view.members.iter().flat_map(|one| &one.observed).any(|seen| seen.asleep);
        until_view(&bed, "the leader is stopping", stops).await?;
        let resumes = async {
            let woken = until_view(&bed, "the wake is recorded", |view| view.epoch > epoch).await;
            launcher.signal(Signal::CONT);
            woken
        };
        tokio::try_join!(count_rows(&target), resumes)
    };
    let (slept, arrived) = tokio::join!(client.sleep_cluster("app"), arrives);
    ensure!(slept.as_ref().is_err_and(|why| why.to_string().contains("a client has connected")), "{slept:?}");
    ensure!(arrived?.0 == 1);

    bed.insert(2).await?;
    let leader = bed.leader_node("app").await?;
    put_to_sleep(&bed).await?;
    bed.kill_node(leader)?;
    until_view(&bed, "a standby leads without any client", |view| view.phase == Phase::Confirmed).await?;
    bed.has_rows("app", "1 2").await?;
    bed.expect_refusal("cluster sleep app", "stays awake").await?;
    bed.start_daemon(leader)?;
    bed.wait_healthy("app", LATER).await?;
    put_to_sleep(&bed).await?;
    bed.run_command("cluster switchover app").await?;
    bed.has_rows("app", "1 2").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_need_postgres_wake_the_cluster() -> anyhow::Result<()> {
    let bed = start(1, "").await?;
    let node = &bed.node(1).name;
    let (drain, uncordon) = (format!("node drain {node} --no-wait"), format!("node uncordon {node}"));
    for (wakes, afterwards) in [
        ("role create app reader", None),
        ("cluster update app --set work_mem=8MB", None),
        ("cluster fork app twin", Some("cluster delete twin --now --yes")),
        (drain.as_str(), Some(uncordon.as_str())),
        ("ca rotate --cluster app", None),
    ] {
        put_to_sleep(&bed).await?;
        bed.run_command(wakes).await?;
        until_view(&bed, wakes, |view| view.phase == Phase::Confirmed).await?;
        if let Some(line) = afterwards {
            bed.run_command(line).await?;
        }
    }
    bed.expect_refusal("cluster sleep app", "its CA is being rotated").await
}

/// The wakes between the last backup and the restore. A restore needs 32 MB for each, which would be 64 GB for 2,000.
const WAKES_RESTORED: u32 = TIMELINES_KEPT + 3;

async fn wakes_leave_a_bounded_history(wakes: u32) -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "--set wal_keep_size=32MB").await?;
    let target = bed.read_write("app").await?;
    for id in 1..=wakes {
        put_to_sleep(&bed).await?;
        target.connect().await?.batch_execute(&format!("insert into t values ({id})")).await?;
        if id + WAKES_RESTORED == wakes {
            bed.run_command("backup create app").await?;
        }
    }
    let most = TIMELINES_KEPT + 1;
    ensure!(bed.client()?.cluster("app").await?.history.len() <= most as usize);
    let count = "select count(*) filter (where name ~ 'history'), count(*) filter (where name !~ 'history') from pg_ls_waldir()";
    let files = bed.superuser("app", "postgres").await?.query_one(count, &[]).await?;
    let (histories, segments): (i64, i64) = (files.get(0), files.get(1));
    ensure!(histories <= i64::from(most) && segments <= 24, "{histories} history files and {segments} segments");
    let all: Vec<String> = (1..=wakes).map(|id| id.to_string()).collect();
    bed.restores("", &all.join(" ")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_wakes_than_kept_timelines_leave_a_bounded_history() -> anyhow::Result<()> {
    wakes_leave_a_bounded_history(WAKES_RESTORED + 2).await
}

mod long {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it wakes a cluster 2,000 times"]
    async fn two_thousand_wakes_leave_a_bounded_history() -> anyhow::Result<()> {
        super::wakes_leave_a_bounded_history(2000).await
    }
}
