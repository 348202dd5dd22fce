//! Tests moving members to other nodes while clients write: on request, by draining a node, and after a host is lost.
//! No acknowledged commit may be lost, and a finished move leaves no data on the old node.

use crate::scaling::{members_are, volume};
use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_api::view::{Health, MemberView, NodeServiceView, VolumeState};
use pgstead_cluster_tests::{Setup, Target};
use pgstead_types::Tick;
use pgstead_types::spec::{ClusterSpec, Durability};

async fn four_nodes(setup: Setup) -> anyhow::Result<Bed> {
    let setup = Setup { nodes: 4, ..setup };
    let bed = Bed::start_with(setup).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    Ok(bed)
}

fn name(bed: &Bed, number: usize) -> anyhow::Result<String> {
    let node = bed.nodes().iter().find(|node| node.number == number);
    Ok(node.context("there is such a node")?.name.clone())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leaders_node_is_drained_while_clients_write() -> anyhow::Result<()> {
    let bed = four_nodes(Setup::default().with_short_waits()).await?;
    let leader = bed.leader_node("app").await?;
    let old = bed.member_on("app", leader).await?;
    let (_, folder) = volume(&bed, &old)?;
    let drained = name(&bed, leader)?;
    let writers = bed.writers().await?;
    let client = bed.client()?;
    let snapshot = client.take_snapshot("app", &Default::default()).await?.id.to_string();
    let said = bed.pgstead(&["node", "drain", &drained]).await?;
    ensure!(said.succeeded() && said.stderr.contains(&snapshot), "{said:?}");
    ensure!(said.stderr.contains("has not left yet"), "the drain does not say what it waits for: {said:?}");
    let node = client.node(&drained).await?;
    ensure!(node.members.is_empty() && node.service == NodeServiceView::Draining, "{node:?}");
    let after = members_are(&bed, 3).await?;
    ensure!(after.members.iter().all(|member| member.node.name != drained), "{:?}", after.members);
    writers.all_write_again(Tick::now(), SOON).await?;
    // `node drain` returns when the node has no members. Their volumes are removed slightly later.
    let gone = async || if folder.exists() { Err(format!("{} is there", folder.display())) } else { Ok(()) };
    bed.wait_for("its volume is removed", LATER, gone).await?;
    let events = client.events(None, Some("app"), std::time::Duration::ZERO).await?.events;
    let is_named = events.iter().any(|event| event.kind == "snapshots_removed" && event.message.contains(&snapshot));
    ensure!(is_named, "no event names the snapshot: {events:?}");
    let told = async || {
        let findings = client.node(&drained).await.map_err(|error| error.to_string())?.findings;
        match findings.iter().any(|finding| finding.message.contains("holds nothing any more")) {
            true => Ok(()),
            false => Err(format!("{findings:?}")),
        }
    };
    bed.wait_for("the node is said to be empty", SOON, told).await?;
    // A drained node gets no new member until an operator uncordons it.
    let four = ["cluster", "create", "other", "--members", "4"];
    let refused = bed.pgstead(&four).await?;
    ensure!(!refused.succeeded() && refused.stderr.contains("uncordon"), "{refused:?}");
    let listed = bed.pgstead(&["node", "list"]).await?.output()?;
    ensure!(listed.contains("draining"), "{listed}");
    bed.pgstead(&["node", "uncordon", &drained]).await?.output()?;
    bed.nothing_is_lost(writers).await?;
    bed.pgstead(&four).await?.output()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_moves_and_a_move_can_be_cancelled() -> anyhow::Result<()> {
    let mut bed = four_nodes(Setup::default()).await?;
    let (leader, standbys) = (bed.leader_node("app").await?, bed.standbys("app").await?);
    let (leads, moves) = (bed.member_on("app", leader).await?, bed.member_on("app", standbys[0]).await?);
    let free = (1..=4).find(|n| *n != leader && !standbys.contains(n)).context("a free node")?;
    for (args, said) in [
        (vec!["member", "move", &leads.name], "switchover"),
        (vec!["member", "move", "nobody"], "no member"),
        (vec!["member", "move", &moves.name, "--to", &leads.node.name], "has a member"),
        (vec!["member", "move", &moves.name, "--to", "nowhere"], "nowhere"),
        (vec!["member", "move", &moves.name, "--cancel"], "no member is being moved"),
    ] {
        let refused = bed.pgstead(&args).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains(said), "{args:?}: {refused:?}");
    }
    let writers = bed.writers().await?;
    // With the only free node down, the move must be refused and the old member must keep running.
    bed.kill_node(free)?;
    let missed = async || match bed.client().map_err(|error| error.to_string())?.node(&bed.node(free).name).await {
        Ok(node) if node.observed.as_ref().is_none_or(|seen| !seen.reachable) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the free node is missed", SOON, missed).await?;
    let there = bed.pgstead(&["member", "move", &moves.name, "--no-wait"]).await?;
    ensure!(!there.succeeded(), "no node can take it: {there:?}");
    bed.start_daemon(free)?;
    bed.wait_reachable(4).await?;
    bed.pgstead(&["member", "move", &moves.name, "--to", &name(&bed, free)?]).await?.output()?;
    let (_, folder) = volume(&bed, &moves)?;
    ensure!(!folder.exists(), "the move has ended, and {} is still there", folder.display());
    let after = members_are(&bed, 3).await?;
    let nodes: Vec<&str> = after.members.iter().map(|member| member.node.name.as_str()).collect();
    ensure!(nodes.contains(&name(&bed, free)?.as_str()) && !nodes.contains(&moves.node.name.as_str()), "{nodes:?}");
    writers.all_write_again(Tick::now(), SOON).await?;

    // Move the member back to its first node, and cancel the move before the new member has been copied.
    let moved = bed.member_on("app", free).await?;
    bed.kill_daemon(standbys[0])?;
    bed.start_daemon_with(standbys[0], &[("PGSTEAD_TEST_ABORT".to_string(), "before:clone".to_string())])?;
    bed.wait_reachable(4).await?;
    bed.pgstead(&["member", "move", &moved.name, "--to", &moves.node.name, "--no-wait"]).await?.output()?;
    // Before cancelling the move, wait until the daemon on its target node has aborted at its kill point. If the daemon aborted during the
    // cancel request, the outcome of that request would be unknown.
    let client = bed.client()?;
    let has_ended = async || match client.node(&moves.node.name).await {
        Ok(node) if !node.controller && node.observed.as_ref().is_some_and(|seen| !seen.reachable) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the new member's daemon has ended", SOON, has_ended).await?;
    bed.pgstead(&["member", "move", &moved.name, "--cancel"]).await?.output()?;
    let left = members_are(&bed, 3).await?;
    ensure!(left.members.iter().any(|member| member.id == moved.id), "{:?}", left.members);
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_a_lost_host_is_replaced_and_its_volume_is_listed_when_the_host_returns() -> anyhow::Result<()> {
    let mut bed = four_nodes(Setup::default().with_short_waits()).await?;
    let said = bed.pgstead(&["cluster", "update", "app", "--replace-after", "9s"]).await?;
    ensure!(!said.succeeded() && said.stderr.contains("10s"), "{said:?}");
    bed.pgstead(&["cluster", "update", "app", "--replace-after", "10s"]).await?.output()?;
    let (leader, standbys) = (bed.leader_node("app").await?, bed.standbys("app").await?);
    let free = (1..=4).find(|n| *n != leader && !standbys.contains(n)).context("a free node")?;
    bed.pgstead(&["node", "cordon", &name(&bed, free)?]).await?.output()?;
    let writers = bed.writers().await?;
    // The leader's host is lost. First another member takes over, and then the lost member is rebuilt on the free node.
    let lost = bed.member_on("app", leader).await?;
    let (_, folder) = volume(&bed, &lost)?;
    bed.kill_node(leader)?;
    let told = bed.finding("app", "member_not_replaced").await?;
    ensure!(told.contains("uncordon"), "{told}");
    bed.pgstead(&["node", "uncordon", &name(&bed, free)?]).await?.output()?;
    is_replaced(&bed, &lost, 3).await?;
    members_are(&bed, 3).await?;
    bed.start_daemon(leader)?;
    is_orphaned(&bed, &lost).await?;
    let has_no_guard = async || match bed.processes(leader).iter().any(|process| process.role() == "guard") {
        true => Err("a guard runs".to_string()),
        false => Ok(()),
    };
    bed.wait_for("the former member has no process", SOON, has_no_guard).await?;
    bed.nothing_is_lost(writers).await?;
    ensure!(folder.exists(), "it is a person's to remove");
    bed.pgstead(&["volume", "remove", &lost.volume.to_string(), "--yes"]).await?.output()?;
    let gone = async || if folder.exists() { Err(format!("{} is there", folder.display())) } else { Ok(()) };
    bed.wait_for("what it left is removed", LATER, gone).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_standbys_that_a_commit_needs_are_replaced_when_their_hosts_are_lost() -> anyhow::Result<()> {
    let setup = Setup { nodes: 5, ..Setup::default() };
    let mut bed = Bed::start_with(setup.with_short_waits()).await?;
    bed.create_cluster(&ClusterSpec { sync_replicas: Some(2), ..ClusterSpec::named("app") }).await?;
    let writers = bed.writers().await?;
    let standbys = bed.standbys("app").await?;
    for lost in &standbys {
        bed.kill_node(*lost)?;
    }
    // Commits wait for the lost standbys, and a finding must tell the operator how to resolve that.
    bed.health("app", Health::WritesWait).await?;
    // Wait until the cluster's status says that neither standby streams. The controller notices the two losses one after the other.
    let client = bed.client()?;
    let both_missed = async || {
        let why = client.cluster("app").await.map_err(|error| error.to_string())?.why;
        if why.contains("0 of the 2 standbys") { Ok(()) } else { Err(why) }
    };
    bed.wait_for("no standby streams", SOON, both_missed).await?;
    let told = bed.finding("app", "commits_wait").await?;
    ensure!(told.contains("replaced on another one"), "{told}");
    bed.pgstead(&["cluster", "update", "app", "--replace-after", "10s", "--no-wait"]).await?.output()?;
    writers.all_write_again(Tick::now(), LATER).await?;
    let after = members_are(&bed, 3).await?;
    let lost: Vec<&String> = standbys.iter().map(|node| &bed.node(*node).name).collect();
    ensure!(after.members.iter().all(|member| !lost.contains(&&member.node.name)), "{:?}", after.members);
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

async fn is_replaced(bed: &Bed, lost: &MemberView, count: usize) -> anyhow::Result<()> {
    let client = bed.client()?;
    let replaced = async || {
        let members = client.cluster_members("app").await.map_err(|error| error.to_string())?;
        match members.iter().any(|member| member.id == lost.id) {
            false if members.len() == count => Ok(()),
            _ => Err(format!("{:?}", members.iter().map(|member| &member.name).collect::<Vec<_>>())),
        }
    };
    bed.wait_for("the lost member is replaced", LATER, replaced).await
}

async fn is_orphaned(bed: &Bed, lost: &MemberView) -> anyhow::Result<()> {
    let client = bed.client()?;
    let listed = async || {
        let all = client.volumes().await.map_err(|error| error.to_string())?;
        match all.iter().any(|volume| volume.id == lost.volume && volume.state == VolumeState::Orphaned) {
            true => Ok(()),
            false => Err(format!("{all:?}")),
        }
    };
    bed.wait_for("what it had is listed as a volume that no member has", LATER, listed).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_that_only_a_lost_leader_had_are_recovered_from_its_volume() -> anyhow::Result<()> {
    // An asynchronous leader is replaced only after its lease has expired, so the lease is kept short.
    let setup =
        Setup { nodes: 3, config: "[timing]\nlease_ms = 15000\nsuspicion_ms = 5000".to_string(), ..Setup::default() };
    let mut bed = Bed::start_with(setup.with_short_waits()).await?;
    let durability = Durability::Asynchronous;
    bed.create_cluster(&ClusterSpec { members: 2, durability, ..ClusterSpec::named("app") }).await?;
    bed.pgstead(&["cluster", "update", "app", "--replace-after", "10s"]).await?.output()?;
    let count = async |target: &Target| -> Result<i64, String> {
        let found = target.in_a_session(async |client| client.query_one("SELECT count(*) FROM kept", &[]).await).await;
        Ok(found.map_err(|error| error.to_string())?.get(0))
    };
    let target = bed.read_write("app").await?;
    target
        .in_a_session(async |client| client.batch_execute("CREATE TABLE IF NOT EXISTS kept AS SELECT 1 AS id").await)
        .await?;
    bed.standby_has_one_row("kept").await?;
    let leader = bed.leader_node("app").await?;
    let standby = *bed.standbys("app").await?.first().context("a standby")?;
    let lost = bed.member_on("app", leader).await?;
    bed.kill_node(standby)?;
    target.in_a_session(async |client| client.batch_execute("INSERT INTO kept VALUES (2)").await).await?;
    bed.kill_node(leader)?;
    bed.start_daemon(standby)?;
    bed.leader_leaves("app", leader).await?;
    is_replaced(&bed, &lost, 2).await?;
    ensure!(
        count(&target).await.map_err(anyhow::Error::msg)? == 1,
        "the standby had a row that was written when it was dead"
    );

    bed.start_daemon(leader)?;
    is_orphaned(&bed, &lost).await?;
    let volume = lost.volume.to_string();
    let refused = bed.pgstead(&["snapshot", "create", "app", "--volume", &lost.id.to_string()]).await?;
    ensure!(!refused.succeeded() && refused.stderr.contains("volume"), "{refused:?}");
    let taken = bed.pgstead(&["snapshot", "create", "app", "--volume", &volume, "--output", "json"]).await?.output()?;
    let taken: serde_json::Value = serde_json::from_str(&taken)?;
    let snapshot = taken["id"].as_str().context("the snapshot's id")?;
    let client = bed.client()?;
    let listed = async || {
        let all = client.snapshots().await.map_err(|error| error.to_string())?;
        if all.iter().any(|one| one.id.to_string() == snapshot) { Ok(()) } else { Err(format!("{all:?}")) }
    };
    bed.wait_for("the snapshot is listed", SOON, listed).await?;
    bed.pgstead(&["cluster", "fork", "app", "found", "--snapshot", snapshot]).await?.output()?;
    ensure!(count(&bed.read_write("found").await?).await.map_err(anyhow::Error::msg)? == 2, "the row is gone");
    ensure!(count(&target).await.map_err(anyhow::Error::msg)? == 1, "it came back without being asked for");
    Ok(())
}
