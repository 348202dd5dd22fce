//! Tests nodes with several storage pools: members use pools of the requested class, and a missing pool does not affect the other pools.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::view::Health;
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

fn pool(bed: &Bed, number: usize, name: &str) -> PathBuf {
    bed.node(number).folder.join(name)
}

/// Lists the volumes in the directory of a pool.
fn volumes(pool: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(pool).with_context(|| format!("{}", pool.display()))?;
    let all: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    Ok(all.into_iter().filter(|path| path.join("volume.json").exists()).collect())
}

/// All hosts restart, and the leader's host has lost its disk. Its daemon must still start and report that, so that another member can
/// lead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_only_pool_is_gone_is_replaced_and_its_node_keeps_running() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    session(&bed.read_write("app").await?).await?.batch_execute("CREATE TABLE kept AS SELECT 7 AS n").await?;
    let leader = bed.leader_node("app").await?;
    for number in 1..=3 {
        bed.kill_node(number)?;
    }
    let pools = bed.node(leader).data_dir().join("pools");
    let (gone, hidden) = (pools.join("default"), pools.join("hidden"));
    fs::rename(&gone, &hidden)?;
    fs::write(&gone, "what is no folder")?;
    for number in 1..=3 {
        bed.start_daemon(number)?;
    }
    bed.leader_leaves("app", leader).await?;
    let rows = session(&bed.read_write("app").await?).await?.query_one("SELECT n FROM kept", &[]).await?;
    ensure!(rows.get::<_, i32>(0) == 7);
    let told = async || {
        let name = bed.node(leader).name.clone();
        let shown = bed.pgstead(&["node", "show", &name]).await.and_then(|said| said.output());
        let shown = shown.map_err(|error| format!("{error:#}"))?;
        if shown.contains("pool_unreadable") { Ok(()) } else { Err(shown) }
    };
    bed.wait_for("the pool that is gone is told of", SOON, told).await?;
    fs::remove_file(&gone)?;
    fs::rename(&hidden, &gone)?;
    bed.wait_healthy("app", LATER).await?;
    Ok(())
}

/// Starts two nodes. The first node has a second pool, of class `hdd`.
async fn two_pools() -> anyhow::Result<Bed> {
    let mut bed = Bed::prepared(Setup { nodes: 2, ..Setup::default() }).await?;
    for number in 1..=2 {
        let path = pool(&bed, number, "main");
        let mut text = format!("\n[[pool]]\nname = \"main\"\ndriver = \"dir\"\npath = {path:?}\n");
        if number == 1 {
            let path = pool(&bed, number, "disks");
            text += &format!("[[pool]]\nname = \"disks\"\ndriver = \"dir\"\nclass = \"hdd\"\npath = {path:?}\n");
        }
        OpenOptions::new().append(true).open(bed.node(number).config())?.write_all(text.as_bytes())?;
    }
    bed.found().await?;
    bed.join(2).await?;
    bed.wait_reachable(2).await?;
    Ok(bed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_use_pools_of_their_class_and_a_missing_pool_does_not_affect_other_pools() -> anyhow::Result<()> {
    let mut bed = two_pools().await?;
    for (node, pools) in [("n1", &["main (dir): fine", "disks (dir, class hdd): fine"][..]), ("n2", &["(dir): fine"])] {
        let shown = async || {
            let shown = bed.pgstead(&["node", "show", node]).await.and_then(|said| said.output());
            let shown = shown.map_err(|error| format!("{error:#}"))?;
            if pools.iter().all(|pool| shown.contains(pool)) { Ok(()) } else { Err(shown) }
        };
        bed.wait_for("its pools are shown", SOON, shown).await?;
    }

    // Only one node has a pool of class `hdd`, so two members of that class are refused with the reason.
    let hdd = ["--storage-class", "hdd"];
    let refused = bed.pgstead(&[&["cluster", "create", "app", "--members", "2"][..], &hdd].concat()).await?;
    ensure!(!refused.succeeded() && refused.stderr.contains("1 without a pool of that class"), "{refused:?}");
    let explained = bed.pgstead(&[&["placement", "explain", "--members", "2"][..], &hdd].concat()).await?.output()?;
    ensure!(explained.contains("it has no pool of class hdd"), "{explained}");
    let schedule = ["--members", "1", "--snapshots", "every 6h keep 7d"];
    bed.pgstead(&[&["cluster", "create", "app"][..], &schedule, &hdd].concat()).await?.output()?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("plain") }).await?;
    // A new storage class applies only to future members. Existing members keep their volumes.
    bed.pgstead(&["cluster", "update", "plain", "--storage-class", "default"]).await?.output()?;
    let (main, disks) = (pool(&bed, 1, "main"), pool(&bed, 1, "disks"));
    ensure!((volumes(&main)?.len(), volumes(&disks)?.len()) == (1, 1));
    let owner = session(&bed.read_write("app").await?).await?;
    owner.batch_execute("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id").await?;

    // Exactly one scheduled snapshot must appear: of the node's storage pools, only the pool with the member's volume may take it.
    let client = bed.client()?;
    let taken = async || {
        let snapshots = client.snapshots().await.map_err(|error| error.to_string())?;
        if snapshots.len() == 1 { Ok(()) } else { Err(format!("{snapshots:?}")) }
    };
    bed.wait_for("a snapshot is taken by the schedule", SOON, taken).await?;
    let view = client.cluster("app").await?;
    ensure!(view.findings.iter().all(|found| found.code != "snapshot_not_taken"), "{:?}", view.findings);

    // A fork's volume is created in the pool of its source, and is removed from that pool when the fork is deleted.
    bed.pgstead(&["cluster", "fork", "app", "twin"]).await?.output()?;
    ensure!((volumes(&main)?.len(), volumes(&disks)?.len()) == (1, 2));
    let inside = session(&bed.read_write("twin").await?).await?;
    ensure!(inside.query_one("SELECT count(*) FROM kept", &[]).await?.get::<_, i64>(0) == 1000);
    drop(inside);
    bed.pgstead(&["cluster", "delete", "twin", "--now", "--yes"]).await?.output()?;
    let gone = async || match volumes(&disks).map(|left| left.len()) {
        Ok(1) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the fork's volume is gone", SOON, gone).await?;

    // One pool is unusable when the daemon starts. The daemon must still manage the members of the other pool, and must rebuild no member.
    let before = bed.client()?.cluster("plain").await?;
    bed.kill_daemon(1)?;
    let hidden = pool(&bed, 1, "hidden");
    fs::rename(&main, &hidden)?;
    fs::write(&main, "what is no folder")?;
    bed.start_daemon(1)?;
    let told = async || {
        let shown = bed.pgstead(&["node", "show", "n1"]).await.and_then(|said| said.output());
        let shown = shown.map_err(|error| format!("{error:#}"))?;
        let both = shown.contains("pool_unreadable") && shown.contains("main (dir): unwell");
        if both { Ok(()) } else { Err(shown) }
    };
    bed.wait_for("the pool that is gone is told of", SOON, told).await?;
    bed.health("app", Health::Healthy).await?;
    session(&bed.read_write("app").await?).await?.batch_execute("INSERT INTO kept VALUES (0)").await?;
    let leader = bed.leader_node("app").await?;
    bed.kill_postmaster("app", leader).await?;
    bed.wait_healthy("app", LATER).await?;
    let owner = session(&bed.read_write("app").await?).await?;
    ensure!(owner.query_one("SELECT count(*) FROM kept", &[]).await?.get::<_, i64>(0) == 1001);

    // When the pool's directory returns, the daemon reopens it automatically, and its member resumes with the same data.
    fs::remove_file(&main)?;
    fs::rename(&hidden, &main)?;
    bed.wait_healthy("plain", LATER).await?;
    let after = bed.client()?.cluster("plain").await?;
    let incarnations = |view: &pgstead_api::view::ClusterView| {
        view.members.iter().map(|member| (member.name.clone(), member.incarnation)).collect::<Vec<_>>()
    };
    ensure!(
        incarnations(&before) == incarnations(&after),
        "{:?} and {:?}",
        incarnations(&before),
        incarnations(&after)
    );
    ensure!((volumes(&main)?.len(), volumes(&disks)?.len()) == (1, 1));
    let view = client.cluster("app").await?;
    ensure!(view.findings.iter().all(|found| found.code != "snapshot_not_taken"), "{:?}", view.findings);
    Ok(())
}
