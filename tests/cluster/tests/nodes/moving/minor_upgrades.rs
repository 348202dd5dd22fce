//! Tests minor upgrades on hosts with installations of their own, which the tests replace as a package manager would.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::fixtures::{Contents, Pinned, awkward};
use pgstead_cluster_tests::{Setup, packaged_bin, run};
use pgstead_types::Tick;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const NODES: [usize; 3] = [1, 2, 3];

fn installed(bed: &Bed, node: usize) -> PathBuf {
    bed.node(node).folder.join("installed")
}

/// Starts the cluster `app`, and waits until each host has kept a copy of `version`. `bin` is relative to the installation.
async fn start(bed: &mut Bed, bin: &Path, version: &str) -> anyhow::Result<Contents> {
    for node in NODES {
        bed.node(node).use_postgres(&installed(bed, node).join(bin))?;
    }
    bed.found_and_join().await?;
    bed.wait_reachable(3).await?;
    bed.create("app", "").await?;
    bed.sql("app", awkward::OBJECTS).await?;
    bed.superuser("app", "app").await?.batch_execute(awkward::ROLES).await?;
    let is_kept = |node| bed.node(node).data_dir().join("installations").join(version).exists();
    let copied = async || if NODES.into_iter().all(is_kept) { Ok(()) } else { Err("a copy is missing".to_string()) };
    bed.wait_for("each host keeps a copy of Postgres", LATER, copied).await?;
    contents(bed).await
}

async fn contents(bed: &Bed) -> anyhow::Result<Contents> {
    Ok(Contents::read(&bed.superuser("app", "app").await?).await?.without_writers())
}

async fn version_on(bed: &Bed, cluster: &str, node: usize) -> anyhow::Result<String> {
    let question = "SELECT split_part(current_setting('server_version'), ' ', 1)";
    Ok(bed.superuser_on(cluster, node, "app").await?.query_one(question, &[]).await?.get(0))
}

/// Also waits until the rehearsal's fork is gone.
async fn all_run(bed: &Bed, version: &str) -> anyhow::Result<()> {
    bed.wait_healthy("app", LATER).await?;
    for node in NODES {
        let found = version_on(bed, "app", node).await?;
        ensure!(found == version, "node {node} runs {found}, expected {version}");
    }
    let is_gone = async || match bed.run_command("cluster list").await {
        Ok(list) if !list.contains("rehearsal") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the fork is deleted", LATER, is_gone).await
}

fn replace_server(bed: &Bed, node: usize, bin: &Path, program: &[u8]) -> anyhow::Result<()> {
    let bin = installed(bed, node).join(bin);
    fs::write(bin.join("postgres.new"), program)?;
    fs::set_permissions(bin.join("postgres.new"), fs::Permissions::from_mode(0o755))?;
    Ok(fs::rename(bin.join("postgres.new"), bin.join("postgres"))?)
}

/// The same program with another text of the same length, such as its version number.
fn renumbered(mut program: Vec<u8>, old: &str, new: &str) -> Vec<u8> {
    for at in 0..program.len() - old.len() {
        if program[at] == old.as_bytes()[0] && program[at..].starts_with(old.as_bytes()) {
            program[at..at + old.len()].copy_from_slice(new.as_bytes());
        }
    }
    program
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_does_not_start_is_taken_back_and_a_good_one_can_be_undone() -> anyhow::Result<()> {
    let mut bed = Bed::prepared(Setup { nodes: 3, ..Setup::default() }).await?;
    let system = packaged_bin()?;
    let ask = async |options: &[&str]| run(&system.join("pg_config"), options, &[]).await?.output();
    let (directories, said) = (ask(&["--bindir", "--sharedir", "--pkglibdir"]).await?, ask(&["--version"]).await?);
    let (old, bin) = (said.split_whitespace().nth(1).context("no version")?, system.strip_prefix("/")?);
    let new = format!("{}{}", &old[..3], "9".repeat(old.len() - 3));
    for node in NODES {
        let into = installed(&bed, node).display().to_string();
        fs::create_dir_all(&into)?;
        let args: Vec<&str> = ["-R", "--parents", "-t", &into].into_iter().chain(directories.lines()).collect();
        run(Path::new("cp"), &args, &[]).await?.output()?;
    }
    let before = start(&mut bed, bin, old).await?;
    let writers = bed.writers().await?;
    bed.expect_output("cluster upgrade app --minor", &["nothing to do"]).await?;
    bed.expect_refusal("cluster upgrade app --minor --undo", "no host has a copy").await?;

    // While a package is unpacked, its program does not run. An upgrade right after that finds all members running.
    replace_server(&bed, 1, bin, b"#!/bin/sh\nexit 127\n")?;
    bed.run_upkeep("app", 1, "settings").await?;
    let checked_at = Tick::now();
    let reported = async || {
        let elapsed = Tick::now().since(checked_at);
        let seen = bed.member_on("app", 1).await.map_err(|error| error.to_string())?.observed;
        seen.filter(|seen| u128::from(seen.age_ms) < elapsed.as_millis()).ok_or("the report is older".to_string())
    };
    let running = bed.wait_for("the host reports after its check", LATER, reported).await?.postgres_running;
    ensure!(running.as_deref() == Some(old), "the running version is {running:?}, expected {old}");
    replace_server(&bed, 1, bin, &fs::read(system.join("postgres"))?)?;
    bed.expect_output("cluster upgrade app --minor", &["nothing to do"]).await?;

    let broken = format!(
        "#!/bin/sh\n[ $1 = --version ] && exec echo 'postgres (PostgreSQL) {new}'\necho 'FATAL:  broken build' >&2\nexit 1\n"
    );
    replace_server(&bed, 1, bin, broken.as_bytes())?;
    bed.expect_refusal("cluster upgrade app --minor", "the same version on all hosts").await?;
    NODES.into_iter().try_for_each(|node| replace_server(&bed, node, bin, broken.as_bytes()))?;
    bed.expect_refusal("cluster upgrade app --minor", "broken build").await?;
    ensure!(!bed.run_command("events").await?.contains("restart_requested"), "a member was restarted");
    ensure!(bed.finding("app", "version_pinned").await?.contains(old));
    all_run(&bed, old).await?;

    // The last standby's host has a good build, so the rehearsal passes there. The first standby then fails.
    let mut standbys = Vec::new();
    for node in bed.standbys("app").await? {
        standbys.push((bed.member_on("app", node).await?.id, node));
    }
    let good = renumbered(fs::read(system.join("postgres"))?, old, &new);
    replace_server(&bed, standbys.iter().max().context("no standby")?.1, bin, &good)?;
    bed.expect_refusal("cluster upgrade app --minor", "no further member was restarted").await?;
    all_run(&bed, old).await?;

    NODES.into_iter().try_for_each(|node| replace_server(&bed, node, bin, &good))?;
    bed.expect_output("cluster upgrade app --minor", &[&format!("app runs {new}")]).await?;
    all_run(&bed, &new).await?;

    // A newer version can store an option that the older one does not know.
    let option = "CREATE TABLE odd (c int); UPDATE pg_attribute SET attoptions = '{newer=1}' WHERE attrelid = 'odd'::regclass AND attnum = 1";
    bed.superuser("app", "postgres").await?.batch_execute(option).await?;
    bed.expect_output("cluster upgrade app --minor --undo", &[&format!("app runs {old} again"), "SET (newer"]).await?;
    all_run(&bed, old).await?;
    bed.nothing_is_lost(writers).await?;
    before.ensure_kept(&contents(&bed).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rehearsal_warns_of_a_plugin_that_the_new_version_refuses() -> anyhow::Result<()> {
    let mut bed = Bed::prepared(Setup { nodes: 1, ..Setup::default() }).await?;
    let (system, into) = (Pinned::V15_EARLIER.bin()?, installed(&bed, 1));
    run(Path::new("cp"), &["-R", &system.join("..").to_string_lossy(), &into.to_string_lossy()], &[])
        .await?
        .output()?;
    bed.node(1).use_postgres(&into.join("bin"))?;
    bed.found_and_join().await?;
    bed.wait_reachable(1).await?;
    bed.create("app", "--members 1 --logical-replication").await?;
    let create = "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')";
    bed.superuser("app", "app").await?.batch_execute(create).await?;
    let is_reported = async || match bed.run_command("cluster show app").await {
        Ok(shown) if shown.contains("cdc") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the slot is reported", LATER, is_reported).await?;

    // A setting with an empty default and a name of the same length becomes the list of plugins.
    let newer = renumbered(fs::read(system.join("postgres"))?, Pinned::V15_EARLIER.0, "15.99");
    // The program has the path of its installation, which includes the version.
    let newer = renumbered(newer, "/15.99", &format!("/{}", Pinned::V15_EARLIER.0));
    replace_server(
        &bed,
        1,
        Path::new("bin"),
        &renumbered(newer, "archive_cleanup_command", "output_plugin_libraries"),
    )?;
    bed.expect_output("cluster upgrade app --minor --rehearse", &["plugin test_decoding", "output_plugin_libraries"])
        .await?;
    Ok(())
}

mod long {
    use super::*;

    /// The hosts share one directory.
    async fn install(bed: &Bed, version: Pinned) -> anyhow::Result<()> {
        let [from, to] =
            [version.bin()?.join("../."), bed.folder().join("prefix")].map(|path| path.display().to_string());
        run(Path::new("cp"), &["-a", "--remove-destination", &from, &to], &[]).await?.output().map(drop)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "copies real installations"]
    async fn a_real_release_is_rehearsed_survives_the_daemons_deaths_and_is_undone() -> anyhow::Result<()> {
        let mut bed = Bed::prepared(Setup { nodes: 3, ..Setup::default() }).await?;
        install(&bed, Pinned::V15_EARLIER).await?;
        NODES
            .into_iter()
            .try_for_each(|node| std::os::unix::fs::symlink(bed.folder().join("prefix"), installed(&bed, node)))?;
        let before = start(&mut bed, Path::new("bin"), Pinned::V15_EARLIER.0).await?;
        let writers = bed.writers().await?;
        install(&bed, Pinned::V15).await?;
        bed.expect_output("cluster upgrade app --minor --rehearse", &["kept       app-rehearsal"]).await?;
        ensure!(version_on(&bed, "app-rehearsal", bed.leader_node("app-rehearsal").await?).await? == Pinned::V15.0);
        bed.run_command("cluster delete app-rehearsal --now --yes").await?;
        all_run(&bed, Pinned::V15_EARLIER.0).await?;

        bed.run_command("cluster upgrade app --minor --no-wait").await?;
        for node in NODES {
            bed.kill_daemon(node)?;
            bed.start_daemon(node)?;
            bed.wait_reachable(3).await?;
        }
        bed.run_command("cluster upgrade app --minor").await?;
        all_run(&bed, Pinned::V15.0).await?;
        bed.run_command("cluster upgrade app --minor --undo").await?;
        all_run(&bed, Pinned::V15_EARLIER.0).await?;
        bed.nothing_is_lost(writers).await?;
        before.ensure_kept(&contents(&bed).await?)
    }
}
