//! Tests when backups are taken and how long they stay: a time of day, and a backup that is kept.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_types::WallTime;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kept_backup_outlasts_its_parent_its_wal_and_its_cluster_and_a_time_of_day_comes_once() -> anyhow::Result<()>
{
    let mut bed = Bed::with_backups(1, "", "").await?;
    let client = bed.client()?;
    let parent = client.backup("app", None, None).await?.backup.id;
    bed.insert(1).await?;
    let kept = bed.take_backup().await?.id;
    bed.expect_refusal(&format!("backup keep app {}", pgstead_types::BackupId::from_u128(1)), "has a backup").await?;
    for _ in 0..2 {
        bed.expect_output(&format!("backup keep app {kept}"), &["is kept"]).await?;
    }
    bed.expect_refusal(&format!("backup remove app {kept} --yes"), "--undo").await?;
    bed.run_command(&format!("backup remove app {parent} --yes")).await?;
    for row in 2..=3 {
        bed.as_superuser(1, "select pg_switch_wal()").await?;
        bed.insert(row).await?;
        bed.wait_protected("app").await?;
    }
    let between = bed.take_backup().await?.id;
    bed.as_superuser(1, "select pg_switch_wal()").await?;
    bed.insert(4).await?;

    // The next full minute. The backup is taken then, or at once if the update comes later.
    let due = WallTime((WallTime::now().0 / 60_000 + 1) * 60_000);
    let schedule = format!("daily at {} keep 1", &due.to_string()[11..16]);
    let update = ["cluster", "update", "app", "--backups", &schedule, "--recovery-window", "1min"];
    bed.pgstead(&update).await?.output()?;
    let has_begun = async || {
        let newest = client.backup("app", None, None).await.map_err(|error| error.to_string())?.backup;
        if newest.id == between { Err("there is none".to_string()) } else { Ok(newest) }
    };
    let timed = bed.wait_for("the scheduled backup has ended", LATER, has_begun).await?;
    let finished = WallTime::parse(&timed.finished_at).ok().context("it has a time")?;
    ensure!(finished.0 - timed.took_ms as i64 >= due.0, "{timed:?} began before {due}");
    bed.kill_daemon(1)?;
    bed.start_daemon(1)?;

    // Once the window has passed the scheduled backup, the policy needs no other one. The daemon's own retention runs after each
    // removal, so either of the two may delete it.
    let list = async || {
        bed.run_command("backup remove app --expired --yes").await?;
        anyhow::Ok(bed.client()?.backups("app", None).await?.remove(0))
    };
    let expires = async || match list().await {
        Ok(archive) if archive.backups.iter().all(|backup| backup.id != between) => Ok(archive),
        other => Err(format!("{other:?}")),
    };
    let archive = bed.wait_for("the backup in between has expired", LATER + Duration::from_mins(1), expires).await?;
    ensure!(WallTime::now().0 >= due.0 + 60_000, "it expired within the window");
    let left: Vec<_> = archive.backups.iter().map(|backup| (backup.id, backup.kept)).collect();
    ensure!(left == [(kept, true), (timed.id, false)] && archive.restorable.len() == 2, "{archive:?}");
    bed.run_command("backup verify app").await?;

    bed.run_command("cluster delete app --now --yes").await?;
    let expire =
        "backup expire app --url @/near --recovery-key-file @/key --recovery-window 1min --now --yes --backups";
    let expire = expire.replace('@', &bed.folder().display().to_string());
    let expire = [&expire.split(' ').collect::<Vec<_>>()[..], &[schedule.as_str()]].concat();
    bed.pgstead(&expire).await?.output()?;
    bed.restores(&format!("--backup {kept}"), "1").await?;
    bed.run_script("scripted", &[&kept.to_string()]).await?.output()?;
    bed.run_script("newest", &[]).await?.output()?;

    bed.expect_output(&format!("backup keep app {kept} --undo"), &["is not kept"]).await?;
    ensure!(bed.pgstead(&expire).await?.output()?.contains(&kept.to_string()), "it is still kept");
    Ok(())
}
