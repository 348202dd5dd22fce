//! Tests backups and restores during which a leader, a daemon or a whole host dies.

use super::s3_server::{refuse_reads, start_s3};
use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_api::backups::{RestoreBody, TakeBackup};
use pgstead_api::view::Phase;
use pgstead_cluster_tests::check;
use pgstead_types::BackupId;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_die_during_backups_and_a_daemon_during_the_restore_and_no_row_is_lost() -> anyhow::Result<()> {
    let mut bed = Bed::with_backups(3, "", "").await?;
    let (client, writers) = (bed.client()?, bed.writers().await?);
    let packs = bed.folder().join(format!("near/clusters/{}/packs", client.cluster("app").await?.id));
    let count = || std::fs::read_dir(&packs).map_or(0, Iterator::count);
    let mut times = Vec::new();
    for row in 1..=2 {
        bed.wait_healthy("app", LATER).await?;
        times.push(bed.insert(row).await?);
        let (before, full) = (count(), TakeBackup { full: true, ..TakeBackup::default() });
        let crash = async {
            bed.wait_for("the backup has begun", LATER, async || {
                if count() > before { Ok(()) } else { Err("no new pack".into()) }
            })
            .await?;
            bed.crash_leader("app").await
        };
        // The interrupted backup may succeed or fail. If the repository lists it, it must be restorable.
        let backups = async {
            let mut id = None;
            while count() <= before {
                id = client.take_backup("app", &TakeBackup { id, ..full.clone() }).await.ok().map(|job| job.id);
            }
            anyhow::Ok(())
        };
        tokio::try_join!(backups, crash)?;
    }
    writers.all_write_again(pgstead_types::Tick::now(), LATER).await?;
    let written = writers.stop().await;
    bed.wait_protected("app").await?;
    let archive = client.backups("app", None).await?.remove(0);
    ensure!(archive.restorable.len() == 1, "the WAL has a gap: {archive:?}");
    let newest = archive.backups.iter().rfind(|backup| backup.flaw.is_none()).context("there is a backup")?;
    bed.run_command(&format!("backup drill app --backup {}", newest.id)).await?;
    bed.restores(&format!("--at {}", times[0]), "1").await?;

    let begun = client.restore("app", &RestoreBody { name: Some("copy".into()), ..RestoreBody::default() }).await?;
    let node = bed.nodes().iter().find(|node| node.name == begun.nodes[0]).context("it is one of ours")?.number;
    let has_begun = async || {
        let view = client.cluster("copy").await.map_err(|error| error.to_string())?;
        let is_at_work = view.findings.iter().any(|finding| finding.code == "restoring");
        if is_at_work || !view.history.is_empty() { Ok(()) } else { Err(view.why) }
    };
    bed.wait_for("the restore has begun", LATER, has_begun).await?;
    bed.kill_daemon(node)?;
    bed.start_daemon(node)?;
    bed.wait_healthy("copy", LATER).await?;
    let copy = async || bed.read_write("copy").await.map_err(|error| error.to_string());
    let checked =
        check(&bed.wait_for("the restarted node knows the copy", LATER, copy).await?, &written.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "rows are lost: {:?}", checked.lost);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_resumes_after_a_failure_of_the_store_and_the_death_of_its_host() -> anyhow::Result<()> {
    let mut bed = Bed::with_backups(1, "", "").await?;
    let (mut s3, bucket) = start_s3()?;
    std::fs::write(bed.folder().join("s3"), "access_key_id = test\nsecret_access_key = secret\n")?;
    bed.run_command(&format!("repository add far {bucket}")).await?;
    bed.run_command("cluster update app --repository far").await?;
    bed.insert(1).await?;
    bed.wait_protected("app").await?;

    refuse_reads(&mut s3, r"/wal/\S+ whole")?;
    bed.run_command("cluster restore app copy --repository far --no-wait").await?;
    let is_stuck = async || bed.has_logged(1, "will resume: cannot read clusters/").map_err(|why| why.to_string());
    bed.wait_for("all pages are restored, and the WAL is tried again", LATER, is_stuck).await?;
    bed.kill_node(1)?;

    // The S3 server now refuses reads of 300 kB or more from the backup's pack files, which leaves only the backup's index readable. So a
    // restore that started from scratch, instead of resuming, would never finish.
    refuse_reads(&mut s3, r"/packs/\S+ bytes=\d+-([3-9]|\d\d)\d{5}")?;
    bed.start_daemon(1)?;
    bed.wait_healthy("copy", LATER).await?;
    bed.has_rows("copy", "1").await?;

    // The S3 server now permanently refuses to serve an object of one backup. Commands that do not need this object must still work.
    refuse_reads(&mut s3, "")?;
    bed.wait_healthy("app", LATER).await?;
    let oldest = bed.client()?.backups("app", None).await?.remove(0).backups.remove(0).id;
    refuse_reads(&mut s3, &format!("archived /backups/{oldest}"))?;
    bed.run_command("backup create app").await?;
    bed.run_command("cluster restore app other --dry-run").await?;
    ensure!(bed.finding("app", "backup_damaged").await?.contains(&oldest.to_string()));
    s3.wait()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_replay_does_not_copy_later_rows_of_a_template() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.as_superuser(1, "create database model").await?;
    bed.as_superuser_in(1, ("app", "model"), "create table t as select 1 as id").await?;
    bed.take_backup().await?;
    bed.as_superuser(1, "create database early template model strategy file_copy").await?;
    bed.as_superuser_in(1, ("app", "model"), "insert into t values (2)").await?;
    // Create a second database from the template. When the restore replays this `CREATE DATABASE`, Postgres flushes the template's later
    // row to disk. That replay then stops at the prepared transaction, because `max_prepared_transactions` is too low. The second replay
    // must not copy the later row into the first database.
    bed.as_superuser(1, "create database late template model strategy file_copy").await?;
    bed.run_command("cluster update app --set max_prepared_transactions=2 --restart now").await?;
    bed.as_superuser(1, "begin; insert into t values (3); prepare transaction 'p'").await?;
    bed.as_superuser(1, "commit prepared 'p'").await?;
    bed.wait_protected("app").await?;
    bed.run_command("cluster delete app --yes").await?;
    bed.expect_refusal("cluster restore app app", "cluster delete app --purge").await?;
    bed.run_command("cluster delete app --now --yes").await?;
    bed.run_command("cluster restore app app --unset max_prepared_transactions --set max_connections=50").await?;
    let connections = bed.sql("app", "show max_connections").await?;
    ensure!(connections == "50", "the restored cluster runs with the backup's max_connections, {connections}");
    bed.expect_refusal("backup list app", "have had the name app").await?;
    let rows = bed.as_superuser_in(1, ("app", "early"), "table t").await?;
    ensure!(rows == "1", "{rows}");
    bed.has_rows("app", "3").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_meets_a_switchover_goes_on_and_a_waiting_switchover_can_be_cancelled() -> anyhow::Result<()> {
    let bed = Bed::with_backups(3, "", "--gateway switchover_patience=60s").await?;
    let leader = bed.leader_node("app").await?;
    let open = crate::support::session(&bed.read_write("app").await?).await?;
    open.batch_execute("begin; insert into t values (1)").await?;
    bed.run_command("cluster switchover app --accept-loss --no-wait").await?;
    bed.finding("app", "awaiting_sessions").await?;
    bed.run_command("cluster switchover app --cancel").await?;
    open.batch_execute("commit").await?;
    bed.expect_output("operation list", &[" cancelled"]).await?;
    ensure!(bed.leader_node("app").await? == leader);

    // Backups follow each other without a gap, so one of them meets every phase of the switchover.
    let is_over = std::cell::Cell::new(false);
    let switchover = async {
        let ended = bed.run_command("cluster switchover app --accept-loss").await;
        is_over.set(true);
        ended.map(drop)
    };
    let backups = async {
        while !is_over.get() {
            bed.run_command("backup create app").await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(backups, switchover)?;
    ensure!(bed.leader_node("app").await? != leader);
    bed.restores("", "1").await
}

/// The answer of a frozen leader arrives after the failover has ended. A switchover can be as quick, but not reliably.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_goes_on_if_the_former_leader_reports_its_failure_late() -> anyhow::Result<()> {
    let bed = Bed::with_backups(3, "", "").await?;
    let controller = bed.settled_controller().await?;
    let (client, leader) = (bed.client_of(controller)?, bed.others(controller)[0]);
    bed.lead_from(leader).await?;
    bed.insert(1).await?;
    bed.wait_protected("app").await?;
    let former = bed.member_on("app", leader).await?.id;

    let asked = TakeBackup { id: Some(BackupId::from_u128(7)), ..TakeBackup::default() };
    let backup = async || {
        while client.take_backup("app", &asked).await?.result.is_none() {}
        anyhow::Ok(())
    };
    let (near, away) = (bed.folder().join("near"), bed.folder().join("away"));
    std::fs::rename(&near, &away)?;
    ensure!(backup().await.is_err(), "a failure under the same leader must end the backup");
    std::fs::rename(&away, &near)?;

    // The leader's node still has the failed job, and will answer with it.
    bed.freeze_node(leader);
    let failover = async {
        let has_left = async || {
            let view = client.cluster("app").await.map_err(|error| error.to_string())?;
            let is_elsewhere = view.leader.is_some_and(|new| new.id != former);
            if is_elsewhere && view.phase == Phase::Confirmed { Ok(()) } else { Err(view.why) }
        };
        bed.wait_for("another member leads", LATER, has_left).await?;
        bed.thaw_node(leader);
        Ok(())
    };
    tokio::try_join!(backup(), failover)?;
    bed.restores("", "1").await
}
