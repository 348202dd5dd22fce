//! Tests members that differ by the rules of `[hosts]`.

use super::{Clients, LabSetup, another_leads, in_lab};
use crate::support::{Bed, LATER, SOON, session};
use anyhow::{bail, ensure};
use pgstead_cluster_tests::{Target, between};
use pgstead_types::Tick;
use std::time::Duration;

#[test]
fn no_commit_is_lost_that_only_a_member_that_never_leads_has() -> anyhow::Result<()> {
    in_lab(LabSetup::default(), async |bed| {
        let leader = bed.leader_node("app").await?;
        let others = bed.others(leader);
        let [holder, behind] = others[..] else { bail!("three nodes") };
        bed.run_command(&format!("cluster update app --host-rule n{holder}.leads=false")).await?;
        let clients = Clients::start(bed).await?;
        bed.lab()?.cut(&between(&[leader], &[behind]))?;
        clients.all_write_through(bed, &[leader, holder], Tick::now()).await?;
        bed.kill_node(leader)?;
        let second = another_leads(bed, leader, &others).await?;
        ensure!(second == behind, "node {second} leads, which never should");
        let events = bed.client_of_any(&others)?.events(None, Some("app"), Duration::ZERO).await?.events;
        let has_fetched = events.iter().any(|event| event.kind == "log_fetch" && event.message.contains("never leads"));
        ensure!(has_fetched, "no WAL was fetched: {events:?}");
        clients.all_write_through(bed, &others, Tick::now()).await?;
        bed.lab()?.heal()?;
        bed.start_daemon(leader)?;
        bed.wait_healthy("app", LATER).await?;
        clients.verify(bed).await.map(drop)
    })
}

async fn shown(target: &Target, name: &str) -> anyhow::Result<String> {
    Ok(session(target).await?.query_one(&format!("SHOW {name}"), &[]).await?.get(0))
}

/// Waits until ten new sessions at the read-only port all have this `work_mem`, or all have another.
async fn reads_go(bed: &Bed, to_own_settings: bool) -> anyhow::Result<()> {
    let target = bed.read_only("app").await?;
    let all_do = async || {
        for _ in 0..10 {
            let value = shown(&target, "work_mem").await.map_err(|error| format!("{error:#}"))?;
            if (value == "61MB") != to_own_settings {
                return Err(format!("a session has work_mem = {value}"));
            }
        }
        Ok(())
    };
    bed.wait_for("the reads go where the rules allow", SOON, all_do).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_label_gives_a_member_its_roles_and_its_own_settings() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let small = bed.leader_node("app").await?;
    let [plain, first] = bed.others(small)[..] else { bail!("three nodes") };
    let update =
        |rules: &[&str]| rules.iter().fold("cluster update app".to_string(), |all, rule| all + " --host-rule " + rule);
    bed.expect_refusal(&update(&["n1.leads=false", "n2.leads=false", "n3.leads=false"]), "no member could lead")
        .await?;
    bed.expect_refusal(&update(&["n1.settings.max_connections=20"]), "max_connections cannot differ").await?;
    bed.expect_refusal(&update(&["label:none.settings.work_mem=1QB"]), "work_mem").await?;
    let priority = format!("n{first}.priority=1");
    let of_label = ["label:small.leads=false", "label:small.serves_reads=false", "label:small.settings.work_mem=61MB"];
    bed.run_command(&update(&[&of_label[..], &[priority.as_str()]].concat())).await?;

    // The leader's host gets the label, so it hands over.
    let config = bed.node(small).config();
    std::fs::write(&config, format!("labels = [\"small\"]\n{}", std::fs::read_to_string(&config)?))?;
    bed.kill_daemon(small)?;
    bed.start_daemon(small)?;
    let next = bed.leader_leaves("app", small).await?;
    ensure!(next == first, "node {next} leads instead of node {first}, which has the priority");
    bed.wait_healthy("app", LATER).await?;
    let name = bed.member_on("app", small).await?.name;
    bed.expect_output("cluster show app", &[&format!("{name}: never leads, serves no reads, work_mem = 61MB")]).await?;
    bed.expect_refusal(&format!("cluster switchover app --to {name}"), "never leads").await?;
    reads_go(&bed, false).await?;

    let writers = bed.writers().await?;
    let elsewhere = [plain, first].map(|node| format!("n{node}.serves_reads=false"));
    let own = [
        "label:small.acknowledges=false",
        "label:small.serves_reads=default",
        "label:small.settings.shared_buffers=48MB",
    ];
    let line = update(&[&own[..], &[elsewhere[0].as_str(), elsewhere[1].as_str()]].concat());
    bed.expect_output(&format!("{line} --dry-run"), &["shared_buffers: ", "needs a restart"]).await?;
    bed.run_command(&format!("{line} --restart now")).await?;
    let view = bed.nothing_is_lost(writers).await?;
    let member = bed.member_on("app", small).await?;
    ensure!(!member.in_sync_set && view.leader.is_some_and(|leader| leader.name != name), "{member:?}");
    reads_go(&bed, true).await?;
    let sizes = [bed.read_only("app").await?, bed.read_write("app").await?];
    let sizes = [shown(&sizes[0], "shared_buffers").await?, shown(&sizes[1], "shared_buffers").await?];
    ensure!(sizes[0] == "48MB" && sizes[1] != "48MB", "{sizes:?}");

    // Only the small host has this snapshot, so the rollback's fork begins there, and must hand over.
    bed.run_command(&format!("snapshot create app --member {name} --keep 1h")).await?;
    let client = bed.client()?;
    let listed = async || {
        let all = client.snapshots().await.map_err(|error| error.to_string())?;
        all.last().map(|snapshot| snapshot.id.to_string()).ok_or_else(|| "no snapshot is listed".to_string())
    };
    let snapshot = bed.wait_for("the snapshot is listed", SOON, listed).await?;
    bed.run_command(&format!("cluster rollback app --to {snapshot} --yes")).await?;
    bed.leader_leaves("app", small).await?;
    bed.wait_healthy("app", LATER).await?;
    Ok(())
}
