//! Tests drills on an existing cluster (`--cluster`): the safety checks before a fault, and every way in which a fault is reverted.

use super::{ANY_SPEED, measured};
use crate::support::{Bed, LATER, LONG_LEASE, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::view::Health;
use pgstead_cluster_tests::{Process, Setup, all_processes};
use pgstead_types::WallTime;
use pgstead_types::spec::ClusterSpec;
use rustix::process::Signal;
use std::time::Duration;

impl Bed {
    /// Starts a cluster with long timeouts. A busy machine then cannot make it unhealthy, and a frozen leader is not replaced soon.
    async fn patient() -> anyhow::Result<Self> {
        let config =
            format!("{LONG_LEASE}\nsuspicion_ms = 60000\nraft_election_ms_min = 4000\nraft_election_ms_max = 5000");
        let bed = Self::start_with(Setup { nodes: 3, config, ..Setup::default() }).await?;
        bed.create_cluster(&ClusterSpec::named("app")).await?;
        Ok(bed)
    }

    fn via(&self, node: &str) -> String {
        format!("--via=env PGSTEAD_CONFIG={}/{node}/node.toml {}", self.folder().display(), self.binary().display())
    }

    async fn refuses_drill(&self, line: &str, why: &str) -> anyhow::Result<()> {
        let said = self.drill(line, &["--cluster=app", &self.via("{node}")], 4).await?;
        ensure!(said.stderr.contains(why), "{line}: expected {why:?}, found {said:?}");
        Ok(())
    }

    async fn wait_thawed(&self) -> anyhow::Result<()> {
        self.wait_for("nothing is frozen", SOON, async || (!self.has_frozen()).then_some(()).ok_or(String::new()))
            .await?;
        self.wait_healthy("app", LATER).await.map(drop)
    }
}

#[tokio::test]
async fn an_existing_cluster_is_drilled_only_with_confirmation_and_while_it_is_healthy() -> anyhow::Result<()> {
    let mut bed = Bed::patient().await?;
    bed.refuses_drill("postmaster-killed --confirm=ap", "add --confirm app").await?;
    bed.refuses_drill("region-lost --confirm=app", "no member is left").await?;
    bed.refuses_drill("full-disk --confirm=app", "throwaway clusters only").await?;
    let other = format!("n{}", bed.others(bed.leader_node("app").await?)[0]);
    let said = bed.drill("host-frozen --cluster=app --confirm=app", &[&bed.via(&other)], 1).await?;
    ensure!(
        said.stdout.contains("--via must lead to") && measured(&bed.verdict()?, "leader_changes") == Some(0),
        "{said:?}"
    );

    let [from, until] = [23, 1].map(|hours| WallTime::now().plus(Duration::from_secs(3600 * hours)).to_string());
    let window = format!("daily {}-{}", &from[11..16], &until[11..16]);
    bed.pgstead(&["cluster", "update", "app", "--maintenance-window", &window]).await?.output()?;
    bed.drill(&format!("postmaster-killed --short --cluster=app --budget=5m {ANY_SPEED}"), &[&bed.via("{node}")], 0)
        .await?;
    let databases = bed.client()?.databases("app").await?;
    ensure!(databases.iter().all(|database| database.name != "pgstead_drill"), "{databases:?}");

    bed.create_cluster(&ClusterSpec::named("shop")).await?;
    bed.refuses_drill("host-lost", "add --confirm shop").await?;
    bed.pgstead(&["database", "create", "shop", "pgstead_drill"]).await?.output()?;
    let said = bed.drill("rolling-restart --cluster=app", &["--setup", "echo migrated"], 1).await?;
    ensure!(said.stdout.contains("another drill runs on shop") && !said.stderr.contains("migrated"), "{said:?}");
    bed.pgstead(&["cluster", "update", "shop", "--sync-replicas", "2"]).await?.output()?;
    bed.refuses_drill("host-lost --confirm=shop", "would hit cluster shop: the cluster cannot survive").await?;

    let standby = bed.others(bed.leader_node("app").await?)[0];
    bed.kill_node(standby)?;
    bed.health("app", Health::Degraded).await?;
    bed.refuses_drill("postmaster-killed", "while it is unwell").await
}

#[tokio::test]
async fn a_drill_loses_no_data_of_an_existing_cluster_unless_the_loss_is_accepted() -> anyhow::Result<()> {
    let bed = Bed::patient().await?;
    let shop = ClusterSpec { replace_after: "11s".parse()?, ..ClusterSpec::named("shop") };
    bed.create_cluster(&shop).await?;
    bed.refuses_drill("host-lost --confirm=app,shop", "would be replaced after 11s").await?;
    // The drill file gives the freeze no duration (`for`), so the host would normally stay frozen until the failover.
    let freeze = format!("{} --cluster=app --confirm=app,shop", bed.drill_file("[[fault]]\ndo = 'freeze-host'")?);
    let said = bed.drill(&freeze, &[&bed.via("{node}")], 1).await?;
    ensure!(said.stdout.contains("has lasted 1s, and a member would soon be replaced"), "{said:?}");
    bed.wait_thawed().await?;
    bed.wait_healthy("shop", LATER).await?;
    bed.pgstead(&["cluster", "update", "shop", "--replace-after", "off"]).await?.output()?;
    bed.lead_from(bed.leader_node("shop").await?).await?;

    let in_shop = session(&bed.read_write("shop").await?).await?;
    in_shop.batch_execute("create unlogged table carts as select 1").await?;
    bed.refuses_drill("host-lost --confirm=app,shop", "the leader of cluster shop: 1 unlogged tables").await?;

    // The drill's `--setup` command creates an unlogged table after the drill has first checked for data that a fault would lose. The drill
    // must still notice the table and refuse to run.
    let setup = "psql -Xc 'create unlogged table cache as select 1' -c 'alter role app set synchronous_commit = off'";
    let said = bed.drill("rolling-restart --cluster=app --confirm=app", &["--setup", setup], 1).await?;
    ensure!(
        said.stdout.contains("--accept-loss unlogged-tables") && !said.stdout.contains("async-commits"),
        "{said:?}"
    );
    let cached = async || -> anyhow::Result<i64> {
        Ok(session(&bed.read_write("app").await?).await?.query_one("select count(*) from cache", &[]).await?.get(0))
    };
    ensure!(cached().await? == 1);

    let line = "--confirm=app --accept-loss=unlogged-tables";
    bed.refuses_drill(&format!("postmaster-killed {line}"), "for role app (off)").await?;
    session(&bed.read_write("app").await?).await?.batch_execute("alter role app reset synchronous_commit").await?;
    bed.drill(&format!("rolling-restart --cluster=app --budget=5m {line} {ANY_SPEED}"), &[], 0).await?;
    ensure!(cached().await? == 0, "the guard protects nothing");
    Ok(())
}

#[tokio::test]
async fn a_fault_ends_with_the_budget_and_with_a_runner_that_is_interrupted_killed_or_silent() -> anyhow::Result<()> {
    let bed = Bed::patient().await?;
    let (via, line) = (bed.via("{node}"), "--cluster=app --confirm=app");
    let said = bed.drill(&format!("host-frozen rolling-restart {line} --budget=1s"), &[&via], 1).await?;
    ensure!(said.stdout.contains("used up --budget") && said.stdout.contains("SKIPPED rolling-restart"), "{said:?}");
    ensure!(!bed.has_frozen(), "the runner ended before its fault");
    bed.wait_thawed().await?;
    for (signal, status) in [(Signal::INT, Some(130)), (Signal::KILL, None), (Signal::STOP, Some(1))] {
        let runner = bed.begin_freezing("leader", line, &[&via, "--budget=1h"]).await?;
        let process = Process::read(runner.id().try_into()?).context("the runner has ended")?;
        process.signal(signal);
        if signal == Signal::INT {
            // A wrapper script that gets the same Ctrl-C also sends SIGTERM to the drill.
            process.signal(Signal::TERM);
        }
        let thawed = bed.wait_thawed().await;
        process.signal(Signal::CONT);
        thawed?;
        let said = runner.wait_with_output()?;
        ensure!(said.status.code() == status && bed.verdict()?["outcome"] == "aborted", "{signal:?}: {said:?}");
        ensure!(signal == Signal::KILL || measured(&bed.verdict()?, "rows_lost") == Some(0), "{signal:?}: {said:?}");
    }
    let runner = bed.begin_freezing("leader", line, &[&via, "--budget=1h"]).await?;
    let is_holder = |one: &Process| one.parent.unsigned_abs() == runner.id() && one.words.contains(&"inject".into());
    all_processes().into_iter().find(is_holder).context("nobody holds the fault")?.signal(Signal::KILL);
    bed.wait_thawed().await?;
    let said = runner.wait_with_output()?;
    ensure!(said.status.code() == Some(1) && bed.verdict()?["outcome"] == "aborted", "{said:?}");
    Ok(())
}

#[tokio::test]
async fn a_fault_ends_when_another_cluster_of_its_host_stays_without_writes() -> anyhow::Result<()> {
    let bed = Bed::patient().await?;
    bed.create_cluster(&ClusterSpec::named("shop")).await?;
    let mut postmasters = Vec::new();
    for node in 1..=3 {
        postmasters.push(bed.postmaster("shop", node).await?.pid);
    }
    let line = "--cluster=app --confirm=app,shop --budget=15s";
    let runner = bed.begin_freezing("standby", line, &[&bed.via("{node}")]).await?;
    for process in
        all_processes().iter().filter(|one| postmasters.contains(&one.pid) || postmasters.contains(&one.parent))
    {
        process.signal(Signal::STOP);
    }
    let said = runner.wait_with_output()?;
    ensure!(String::from_utf8_lossy(&said.stdout).contains("cluster shop has taken no writes"), "{said:?}");
    Ok(())
}
