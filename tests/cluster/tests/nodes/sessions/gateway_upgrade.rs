//! A node's gateway is replaced twice while clients connect. Its earlier processes keep their sessions, also through a switchover.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Process, Setup, Target};
use pgstead_types::spec::ClusterSpec;
use rustix::process::Signal;
use std::cell::Cell;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

/// This node has no member, so its daemon can restart and it can be removed without a change of the cluster.
const NODE: usize = 3;

fn running(bed: &Bed, role: &str) -> Vec<Process> {
    bed.processes(NODE).into_iter().filter(|process| process.role() == role).collect()
}

async fn wait_until_running(bed: &Bed, role: &str, count: usize) -> anyhow::Result<()> {
    let run =
        async || if running(bed, role).len() == count { Ok(()) } else { Err(format!("{:?}", running(bed, role))) };
    bed.wait_for(&format!("{count} processes run as {role}"), SOON, run).await
}

/// Waits until the node has exactly these findings about its gateway.
async fn wait_for_findings(bed: &Bed, expected: &[&str]) -> anyhow::Result<()> {
    let client = bed.client()?;
    let has_them = async || {
        let findings = client.node("n3").await.map_err(|error| error.to_string())?.findings;
        let mut codes: Vec<&str> = findings.iter().map(|finding| finding.code.as_str()).collect();
        codes.retain(|code| code.starts_with("gateway_") || *code == "port_taken");
        codes.sort_unstable();
        if codes == expected { Ok(()) } else { Err(format!("{findings:?}")) }
    };
    bed.wait_for(&format!("the findings are {expected:?}"), SOON, has_them).await
}

/// Runs `work` while clients connect, one after the other. None may fail.
async fn under_connects(target: &Target, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let done = Cell::new(false);
    let connect = async {
        while !done.get() {
            target.connect().await.context("a client was refused")?.simple_query("select 1").await?;
        }
        anyhow::Ok(())
    };
    let work = async {
        let worked = work.await;
        done.set(true);
        worked
    };
    let (connected, worked) = tokio::join!(connect, work);
    connected.and(worked)
}

async fn with_setting(target: &Target, value: &str) -> anyhow::Result<Client> {
    let client = session(target).await?;
    client.batch_execute(&format!("set app.process = '{value}'")).await?;
    Ok(client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_is_upgraded_twice_and_its_sessions_are_cancelled_listed_and_moved() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 3, ..Setup::default() }, 2).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    bed.join(NODE).await?;
    bed.wait_reachable(3).await?;
    let (view, host) = (bed.connection("app").await?, bed.node(NODE).host.clone());
    let target = Target::under_name(&view, &host, host.parse()?, view.read_write.port)?;
    let first = with_setting(&target, "first").await?;
    let locking = session(&target).await?;
    locking.batch_execute("select pg_advisory_lock(1)").await?;

    // The daemon starts from another file. That file breaks before the daemon can start a gateway from it.
    let [installed, good, broken] = ["pgstead", "good", "broken"].map(|name| bed.folder().join(name));
    fs::copy(bed.binary(), &installed)?;
    fs::hard_link(&installed, &good)?;
    fs::write(&broken, "#!/bin/sh\nexit 3\n")?;
    fs::set_permissions(&broken, fs::Permissions::from_mode(0o755))?;
    let old = running(&bed, "gateway").pop().context("no gateway runs")?;
    bed.kill_daemon(NODE)?;
    old.signal(Signal::STOP);
    bed.use_binary(&installed);
    bed.start_daemon(NODE)?;
    wait_until_running(&bed, "daemon", 1).await?;
    fs::rename(&broken, &installed)?;
    old.signal(Signal::CONT);
    let upgrade = async {
        wait_for_findings(&bed, &["gateway_of_older_build", "gateway_upgrade_failed"]).await?;
        ensure!(running(&bed, "gateway").iter().map(|process| process.pid).eq([old.pid]));
        fs::rename(&good, &installed)?;
        wait_for_findings(&bed, &["gateway_retiring"]).await
    };
    under_connects(&target, upgrade).await?;
    let second = with_setting(&target, "second").await?;

    // Another setting replaces the gateway too. The first process reconnects to the restarted daemon.
    let config = bed.node(NODE).config();
    fs::write(&config, fs::read_to_string(&config)? + "\n[gateway]\nhold_ms = 30000\n")?;
    bed.kill_daemon(NODE)?;
    bed.start_daemon(NODE)?;
    under_connects(&target, wait_for_findings(&bed, &["gateway_retiring", "gateway_retiring"])).await?;
    let third = with_setting(&target, "third").await?;

    let cancel = async {
        let sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";
        let sleeps = async || match third.query_one(sleeping, &[]).await.map(|row| row.get::<_, i64>(0)) {
            Ok(1) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for("the statement runs", SOON, sleeps).await?;
        anyhow::Ok(target.cancel(&first).await?)
    };
    let (slept, cancelled) = tokio::join!(first.simple_query("select pg_sleep(60)"), cancel);
    cancelled?;
    ensure!(slept.as_ref().is_err_and(|error| error.code() == Some(&SqlState::QUERY_CANCELED)), "{slept:?}");

    let said = bed.pgstead(&["cluster", "switchover", "app", "--dry-run", "--output", "json"]).await?;
    let forecast: serde_json::Value = serde_json::from_str(&said.stdout).with_context(|| format!("{said:?}"))?;
    let ending = forecast["ending"]["sessions"].as_array().context("no sessions")?;
    ensure!(ending.len() == 1 && ending[0]["cannot_move"][0]["code"] == "advisory_locks", "{said:?}");
    bed.pgstead(&["cluster", "sessions", "app", "--end", ending[0]["id"].as_str().context("no id")?])
        .await?
        .output()?;
    bed.wait_for("the session ends", SOON, async || locking.is_closed().then_some(()).ok_or_else(String::new)).await?;

    bed.lead_from(bed.standbys("app").await?.pop().context("no standby")?).await?;
    bed.wait_healthy("app", LATER).await?;
    for (client, value) in [(&first, "first"), (&second, "second"), (&third, "third")] {
        let row =
            client.query_one("select current_setting('app.process'), pg_is_in_recovery()", &[]).await.context(value)?;
        ensure!((row.get::<_, &str>(0), row.get::<_, bool>(1)) == (value, false));
    }
    let metrics = crate::https::send(&bed, NODE, None, "GET /metrics HTTP/1.1", b"").await?.text;
    let moved = metrics.lines().filter(|line| line.starts_with("pgstead_gateway_moves_total") && !line.ends_with(" 0"));
    ensure!(moved.count() == 3, "{metrics}");

    drop(first);
    wait_until_running(&bed, "gateway", 2).await?;
    wait_for_findings(&bed, &["gateway_retiring"]).await?;
    // The switchover may have moved the controller to this node, and the controller cannot be removed.
    if bed.settled_controller().await? == NODE {
        bed.kill_daemon(NODE)?;
        bed.controller_besides(&[NODE, bed.leader_node("app").await?]).await?;
        bed.start_daemon(NODE)?;
        bed.wait_reachable(3).await?;
    }
    bed.pgstead(&["node", "remove", "n3"]).await?.output()?;
    wait_until_running(&bed, "gateway", 0).await
}
