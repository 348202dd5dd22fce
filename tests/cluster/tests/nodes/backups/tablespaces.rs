//! Tests that no restore replays `CREATE TABLESPACE`, because that would overwrite the files of the live cluster.

use crate::support::Bed;
use anyhow::ensure;
use pgstead_cluster_tests::postgres_user;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_restore_crosses_the_creation_of_a_tablespace_and_backups_resume_after_its_drop() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    let (slow, (uid, gid)) = (bed.folder().join("slow"), postgres_user().await?);
    std::fs::create_dir(&slow)?;
    std::os::unix::fs::chown(&slow, Some(uid), Some(gid))?;
    let before = bed.insert(1).await?;
    bed.as_superuser(1, &format!("create tablespace slow location '{}'", slow.display())).await?;
    bed.as_superuser(1, "create table far tablespace slow as select generate_series(1, 1000) n").await?;
    let during = bed.insert(2).await?;
    bed.as_superuser(1, "insert into far select generate_series(1, 1000); checkpoint").await?;

    ensure!(bed.finding("app", "tablespace").await?.contains("CREATE TABLESPACE"));
    let fetch = "backup fetch app --url @/near --recovery-key-file @/key --into @/fetched";
    for command in ["backup drill app", "cluster restore app copy", "cluster rollback app --yes", fetch] {
        bed.expect_refusal(&format!("{command} --at {during}"), "CREATE TABLESPACE").await?;
    }
    bed.expect_refusal("cluster restore app copy", "CREATE TABLESPACE").await?;

    // A repository has marker files that say which WAL creates a tablespace. Hide them to simulate pgstead 0.2.0, which wrote none.
    // Restoring that WAL must still be refused.
    let id = bed.client()?.cluster("app").await?.id;
    let (marks, hidden) = (bed.folder().join(format!("near/clusters/{id}/tablespaces")), bed.folder().join("marks"));
    std::fs::rename(&marks, &hidden)?;
    bed.expect_refusal(fetch, "TABLESPACE").await?;
    ensure!(!bed.folder().join("fetched/global/pg_control").exists(), "Postgres could start there");
    let scripted = bed.run_script("scripted", &[]).await?;
    ensure!(scripted.stderr.contains("creates a tablespace") && !bed.folder().join("scripted").exists());
    bed.expect_refusal("backup verify app", "only the times above").await?;
    bed.expect_refusal("cluster restore app copy --dry-run", "CREATE TABLESPACE").await?;

    ensure!(bed.as_superuser(1, "select count(*) from far").await? == "2000");
    bed.as_superuser(1, "drop table far").await?;
    bed.as_superuser(1, "drop tablespace slow").await?;
    std::fs::remove_dir(&slow)?;
    bed.wait_protected("app").await?;
    bed.expect_refusal(&format!("cluster restore app copy --at {during}"), ", or from").await?;
    bed.restores(&format!("--at {before}"), "1").await?;
    bed.restores("", "1 2").await
}
