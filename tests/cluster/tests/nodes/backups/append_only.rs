//! Tests an append-only repository, from which the database hosts have no permission to delete.

use super::s3_server::start_s3;
use crate::support::Bed;
use anyhow::ensure;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_need_no_right_to_delete_and_retention_runs_with_another_key() -> anyhow::Result<()> {
    let ((mut s3, bucket), bed) = (start_s3()?, Bed::with_backups(1, "", "").await?);
    let use_key = |id: &str| {
        std::fs::write(bed.folder().join("s3"), format!("access_key_id = {id}\nsecret_access_key = secret\n"))
    };
    use_key("deleter")?;
    bed.expect_refusal(&format!("repository add far {bucket} --append-only"), "hosts can delete").await?;
    use_key("writer")?;
    bed.expect_refusal(&format!("repository add far {bucket}"), "with --append-only").await?;
    bed.run_command(&format!("repository add far {bucket} --append-only")).await?;
    bed.run_command("repository check far").await?;
    bed.run_command("cluster update app --repository far").await?;
    bed.wait_protected("app").await?;
    bed.insert(1).await?;
    // The hosts had no permission to delete the first backup's draft objects from the repository. The second backup must still be
    // incremental.
    let second = bed.take_backup().await?;
    ensure!(second.read_bytes < second.size_bytes / 3, "{second:?}");
    let view = bed.client()?.cluster("app").await?;
    ensure!(
        view.backups[0].append_only && view.findings.iter().all(|finding| finding.code != "upkeep_failed"),
        "{view:?}"
    );

    use_key("deleter")?;
    let line = format!("backup expire app {bucket} --recovery-window 1d --backups")
        .replace('@', &bed.folder().display().to_string());
    let expire =
        async |more: &[&str]| bed.pgstead(&[&line.split(' ').collect::<Vec<_>>()[..], more].concat()).await?.output();
    ensure!(expire(&["monthly keep 12m"]).await.is_err_and(|why| why.to_string().contains("12 minutes")));
    let said = expire(&["daily keep 1", "--dry-run"]).await?;
    ensure!(said.starts_with("0 B would be deleted"), "{said}");
    let said = expire(&["daily keep 1"]).await?;
    ensure!(said.starts_with("0 B deleted") && !said.contains("; 0 B listed"), "{said}");
    ensure!(expire(&["daily keep 1", "--now"]).await.is_err_and(|why| why.to_string().contains("--yes")));

    // After a rollback, the repository holds two clusters that have had the name `app`.
    bed.run_command(&format!("cluster rollback app --backup {} --yes", second.id)).await?;
    bed.wait_protected("app").await?;
    ensure!(expire(&["daily keep 1"]).await.is_err_and(|why| why.to_string().contains("--all")));
    let said: Vec<serde_json::Value> =
        serde_json::from_str(&expire(&["daily keep 1", "--all", "--now", "--yes", "--output", "json"]).await?)?;
    ensure!(said.len() == 2 && said[0]["deleted_bytes"].as_u64() > Some(0), "{said:?}");
    bed.restores("", "1").await?;
    s3.wait()?;
    Ok(())
}
