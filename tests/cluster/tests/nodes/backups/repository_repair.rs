//! Tests a directory repository that needs an operator: its key object is damaged, its network share hangs, or its disk is full.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::run_blocking;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::Path;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_key_object_is_found_and_repaired_and_a_hanging_share_is_reported() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.expect_output("repository add silent --url @/silent --no-encryption", &["Created a new, empty repository"])
        .await?;
    // Simulate a repository on a hanging network share: replace its `FORMAT` file with a named pipe, which blocks when it is opened.
    let pipe = bed.folder().join("silent/FORMAT");
    fs::remove_file(&pipe)?;
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR, 0)?;
    tokio::try_join!(bed.expect_refusal("repository show silent", "check the share's server"), damage_and_repair(&bed))
        .map(drop)
}

async fn damage_and_repair(bed: &Bed) -> anyhow::Result<()> {
    bed.expect_refusal("repository add near --url @/near", "the recovery key that it was created with").await?;
    bed.expect_refusal("repository add near --url @/nera --recovery-key-file @/key", "repository remove near").await?;
    bed.expect_output(
        "repository add near --url @/near --recovery-key-file @/key",
        &["Opened a repository with 1 cluster"],
    )
    .await?;

    let [format, copy] = ["near/FORMAT", "near/FORMAT.copy"].map(|name| bed.folder().join(name));
    let mut text = fs::read_to_string(&format)?;
    let at = text.find("\"key\":\"").context("it has a key")? + 10;
    text.replace_range(at..=at, if &text[at..=at] == "A" { "B" } else { "A" });
    fs::write(&format, text)?;
    bed.expect_refusal("repository check near", "repository repair near").await?;
    bed.expect_refusal("backup verify app", "repository repair near").await?;
    bed.expect_refusal("backup drill app", "repository repair near").await?;
    bed.finding("app", "repository_key_damaged").await?;
    bed.insert(1).await?;
    bed.wait_protected("app").await?;
    let fetch = "backup fetch app --url @/near --recovery-key-file @/key --into";
    bed.run_command(&format!("{fetch} @/from-copy")).await?;

    fs::remove_file(&format)?;
    fs::remove_file(&copy)?;
    bed.expect_refusal(&format!("{fetch} @/from-nothing"), "repository repair").await?;
    bed.expect_output("repository repair near", &["wrote FORMAT and FORMAT.copy"]).await?;
    bed.run_command(&format!("{fetch} @/repaired")).await?;
    bed.run_command("repository check near").await?;
    let is_cleared = async || match bed.run_command("cluster show app --output json").await {
        Ok(shown) if !shown.contains("repository_key_damaged") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the finding is gone", LATER, is_cleared).await
}

/// A file system of 48 MB, unmounted when dropped.
struct SmallShare(String);

impl Drop for SmallShare {
    fn drop(&mut self) {
        let _ = run_blocking(Path::new("umount"), &["--lazy", &self.0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_removed_from_a_full_store_and_the_last_one_only_on_request() -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        ensure!(std::env::var_os("CI").is_none(), "mounting a small file system needs root, and CI skips nothing");
        eprintln!("not run: mounting a small file system needs root");
        return Ok(());
    }
    let bed = Bed::with_backups(1, "", "").await?;
    let share = SmallShare(bed.folder().join("small").display().to_string());
    fs::create_dir(&share.0)?;
    run_blocking(Path::new("mount"), &["-t", "tmpfs", "-o", "size=48m", "pgstead-test", &share.0])?.output()?;
    bed.run_command("repository add small --url @/small/backups --no-encryption").await?;
    bed.run_command("cluster update app --repository small").await?;
    bed.wait_protected("app").await?;
    bed.run_command("backup create app --full").await?;
    let ids = async || -> anyhow::Result<Vec<String>> {
        Ok(bed.client()?.backups("app", None).await?[0].backups.iter().map(|one| one.id.to_string()).collect())
    };
    let [first, second] = &ids().await?[..] else { anyhow::bail!("expected two backups") };

    let mut filler = fs::File::create(format!("{}/filler", share.0))?;
    let filled = std::io::copy(&mut std::io::repeat(1).take(64 << 20), &mut filler);
    ensure!(filled.is_err_and(|error| error.kind() == ErrorKind::StorageFull));
    bed.sql("app", "create table if not exists noise as select md5(n::text) from generate_series(1, 10000) n").await?;
    bed.insert(1).await?;
    bed.expect_refusal("backup create app", "make room with `pgstead backup remove`").await?;

    bed.expect_output(&format!("backup remove app {first} --dry-run"), &["would delete"]).await?;
    bed.expect_refusal(&format!("backup remove app {first}"), "--yes").await?;
    bed.expect_refusal(&format!("backup remove app {first} {second} --yes"), "--including-last").await?;
    let both = pgstead_api::stores::RemoveBackups {
        backup_ids: [first.parse()?, second.parse()?].into(),
        ..Default::default()
    };
    let mut answer = bed.client()?.remove_backups("app", &both).await;
    while let Some(id) = answer.as_ref().ok().filter(|job| job.result.is_none()).map(|job| job.id) {
        answer = bed
            .client()?
            .remove_backups("app", &pgstead_api::stores::RemoveBackups { id: Some(id), ..both.clone() })
            .await;
    }
    ensure!(answer.is_err() && ids().await?.len() == 2, "the API has removed the last backup");
    bed.run_command(&format!("backup remove app {first} --yes")).await?;
    bed.wait_protected("app").await?;
    ensure!(ids().await? == [second.as_str()]);

    filler.set_len(0)?;
    bed.run_command(&format!("backup remove app {second} --including-last --yes")).await?;
    let has_another = async || match ids().await {
        Ok(now) if now.len() == 1 && now[0] != *second => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("a new backup was taken", LATER, has_another).await?;
    bed.restores("", "1").await
}

mod long {
    use super::*;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "waits until the shortest recovery window, a minute, has passed"]
    async fn a_shorter_policy_names_the_backups_that_it_deletes() -> anyhow::Result<()> {
        let bed = Bed::with_backups(1, "", "").await?;
        // A new schedule starts the daemon's own retention, which would delete the backup before the command does.
        bed.pgstead(&["cluster", "update", "app", "--backups", "every 9999d keep 1"]).await?.output()?;
        let between = bed.take_backup().await?.id.to_string();
        bed.insert(1).await?;
        bed.take_backup().await?;
        let update = ["cluster", "update", "app", "--backups", "every 9999d keep 1", "--recovery-window", "1m"];
        let warns = async || match bed.pgstead(&[&update[..], &["--dry-run"]].concat()).await {
            Ok(said) if said.stderr.contains(&between) && said.stderr.contains("window 1 minute") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for("the update names the second backup", LATER + Duration::from_mins(1), warns).await?;
        bed.pgstead(&update).await?.output()?;
        bed.expect_output("backup remove app --expired --yes", &[&between]).await?;
        ensure!(!bed.run_command("backup list app").await?.contains(&between), "the backup is still there");
        bed.restores("", "1").await
    }
}
