//! Tests an operator's interventions: checking, scheduling and undoing a switchover, forcing a failover, and recovering the record after
//! most nodes are lost for good.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::view::Health;
use pgstead_cluster_tests::{Setup, check};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Tick, WallTime};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_is_checked_by_a_dry_run_performed_and_undone() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    let first = bed.wait_healthy("app", SOON).await?.leader.context("a leader")?.name;
    let clear = bed.pgstead(&["cluster", "switchover", "app", "--dry-run"]).await?.output()?;
    ensure!(clear.contains("nothing blocks it"), "{clear}");
    ensure!(bed.pgstead(&["cluster", "switchover", "app", "--undo"]).await?.output().is_err(), "nothing was done yet");

    bed.pgstead(&["cluster", "switchover", "app"]).await?.output()?;
    let second = bed.wait_healthy("app", LATER).await?.leader.context("a leader")?.name;
    ensure!(second != first, "{second} leads still");
    bed.pgstead(&["cluster", "switchover", "app", "--undo"]).await?.output()?;
    let back = bed.wait_healthy("app", LATER).await?;
    ensure!(back.leader.as_ref().is_some_and(|leader| leader.name == first), "{:?}", back.leader);
    ensure!(back.members.iter().all(|member| member.incarnation == 1), "rebuilt: {:?}", back.members);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_switchover_starts_automatically() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    let leader = bed.leader_node("app").await?;
    // A switchover that is scheduled for tomorrow appears as a finding and can be cancelled.
    let tomorrow = WallTime::now().plus(Duration::from_secs(24 * 3600)).to_string();
    bed.pgstead(&["cluster", "switchover", "app", "--at", &tomorrow]).await?.output()?;
    bed.finding("app", "switchover_scheduled").await?;
    bed.pgstead(&["cluster", "switchover", "app", "--cancel"]).await?.output()?;
    // Schedule the switchover 20 s ahead: a time in the past is refused, and the command may be slow on a busy machine.
    let soon = WallTime::now().plus(Duration::from_secs(20)).to_string();
    bed.pgstead(&["cluster", "switchover", "app", "--at", &soon]).await?.output()?;
    bed.leader_leaves("app", leader).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_of_three_nodes_recovers_the_quorum_and_a_new_host_replaces_a_lost_one() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 4, ..Setup::default() }, 3).await?;
    bed.create_cluster(&ClusterSpec { sync_replicas: Some(2), ..ClusterSpec::named("app") }).await?;
    let writers = bed.writers().await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let survivor = bed.standbys("app").await?[0];
    let lost: Vec<usize> = bed.others(survivor).into_iter().filter(|number| *number != 4).collect();
    let name = bed.member_on("app", survivor).await?.name;
    for number in &lost {
        bed.kill_node(*number)?;
        std::fs::remove_dir_all(bed.node(*number).folder.clone())?;
    }
    let written = writers.stop().await;

    // Without a quorum the record cannot change. `node recover-quorum` restores the quorum, and needs the surviving daemon to be stopped.
    let config = bed.node(survivor).config().display().to_string();
    let names: Vec<String> = lost.iter().map(|number| bed.node(*number).name.clone()).collect();
    let mut args = vec!["node", "recover-quorum", "--config", &config];
    names.iter().for_each(|name| args.extend(["--lost", name.as_str()]));
    let running = bed.pgstead(&[&args[..], &["--yes"]].concat()).await?.output();
    ensure!(running.is_err_and(|why| format!("{why:#}").contains("stop it first")), "it was done under the daemon");
    bed.kill_daemon(survivor)?;
    let one =
        bed.pgstead(&["node", "recover-quorum", "--config", &config, "--lost", &names[0], "--yes"]).await?.output();
    ensure!(one.is_err_and(|why| format!("{why:#}").contains("still a majority")), "a majority was left out");
    let shown = bed.pgstead(&[&args[..], &["--dry-run"]].concat()).await?.output()?;
    ensure!(shown.contains("Nothing was changed") && shown.contains("1 member is left"), "{shown}");
    bed.pgstead(&[&args[..], &["--yes"]].concat()).await?.output()?;
    bed.start_daemon(survivor)?;

    // The record is available again. A new leader needs a forced failover, and the command first shows which commits may be lost.
    let client = bed.client_of(survivor)?;
    let answers = async || client.cluster("app").await.map(|view| view.epoch).map_err(|error| error.to_string());
    bed.wait_for("the survivor answers", LATER, answers).await?;
    let shows = async || {
        let said =
            bed.pgstead(&["cluster", "failover", "app", "--to", &name]).await.map_err(|error| error.to_string())?;
        let text = format!("{}{}", said.stdout, said.stderr);
        if text.contains("--accept-loss does it") { Ok(()) } else { Err(text) }
    };
    bed.wait_for("the gap is shown", LATER, shows).await?;
    // The forced failover is refused (exit code 4) if the record changed after the command read it, which happens while the recovered
    // cluster settles. An operator would then run the command again.
    let forces = async || {
        let said = bed.pgstead(&["cluster", "failover", "app", "--to", &name, "--accept-loss", "--yes"]).await;
        let said = said.map_err(|error| error.to_string())?;
        if said.code == Some(4) { Err(said.stderr) } else { Ok(said) }
    };
    bed.wait_for("nothing else changes the cluster", LATER, forces).await?.output()?;
    let view = bed.health("app", Health::Degraded).await?;
    ensure!(view.leader.as_ref().is_some_and(|leader| leader.name == name), "{:?} leads", view.leader);
    ensure!(view.forced.len() == 1 && view.forced[0].retired.len() == 2, "{:?}", view.forced);
    let events = client.events(None, None, Duration::ZERO).await?.events;
    for kind in ["quorum_recovered", "failover_forced", "data_retired"] {
        ensure!(events.iter().any(|event| event.kind == kind), "no event {kind}");
    }
    let recovered = events.iter().find(|event| event.kind == "quorum_recovered").context("the recovery's event")?;
    ensure!(recovered.sequence > 1_000_000, "a reader's cursor may be past {recovered:?}");
    // Every commit waited for both standbys, so the surviving standby has all acknowledged rows.
    let checked = check(&bed.read_write("app").await?, &written.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    let writes = session(&bed.read_write("app").await?).await?;
    writes.batch_execute("create table after_it (n int); insert into after_it values (1)").await?;

    // A new host joins the recovered Raft group normally, and later replaces the member of a lost node.
    bed.join(4).await?;
    let joined = async || {
        let node = client.node("n4").await.map_err(|error| error.to_string())?;
        let reachable = node.observed.as_ref().is_some_and(|seen| seen.reachable);
        if reachable && node.votes { Ok(()) } else { Err(format!("{node:?}")) }
    };
    bed.wait_for("the new host takes part", LATER, joined).await?;
    // Wait for the finding that the old node was declared lost. It may be late, because the controller moves to the new host about now.
    let is_called_lost = async || {
        let findings = client.node(&names[0]).await.map_err(|error| error.to_string())?.findings;
        let has = |code: &str| findings.iter().any(|finding| finding.code == code);
        if has("node_declared_lost") && !has("not_voting_yet") { Ok(()) } else { Err(format!("{findings:?}")) }
    };
    bed.wait_for("the lost node is shown as lost", SOON, is_called_lost).await?;
    // The cluster has no standby, so `cluster update --sync-replicas 1` keeps waiting. That waiting operation must not block the node drain
    // that will create a standby.
    let waits = async || {
        let said = bed.pgstead(&["cluster", "update", "app", "--sync-replicas", "1", "--timeout", "2s"]).await;
        let said = said.map_err(|error| error.to_string())?;
        if said.code == Some(6) && said.stderr.contains("waiting for standbys") {
            Ok(())
        } else {
            Err(format!("{said:?}"))
        }
    };
    bed.wait_for("the update says what it waits for", SOON, waits).await?;
    bed.pgstead(&["node", "drain", &names[0], "--no-wait"]).await?.output()?;
    let replaced = async || {
        let members = client.cluster_members("app").await.map_err(|error| error.to_string())?;
        let new = members.iter().find(|member| member.node.name == "n4" && member.in_sync_set);
        new.map(drop).ok_or_else(|| format!("{members:?}"))
    };
    bed.wait_for("a member on the new host counts", LATER, replaced).await?;
    let is_synchronous = async || {
        let set = client.cluster("app").await.map_err(|error| error.to_string())?.sync_set;
        if set.needed == 1 { Ok(()) } else { Err(format!("{set:?}")) }
    };
    bed.wait_for("commits wait for the new standby", LATER, is_synchronous).await
}
