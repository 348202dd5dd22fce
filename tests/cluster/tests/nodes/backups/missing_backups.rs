//! Tests the findings for a cluster without backups, and for a standby's host that cannot use the repository.

use crate::support::{Bed, SOON};
use anyhow::ensure;
use pgstead_api::view::Health;
use std::fs;

/// The members that the findings with this code name. A finding about the whole cluster names none.
async fn subjects(bed: &Bed, cluster: &str, code: &str) -> anyhow::Result<Vec<Option<String>>> {
    let findings = bed.client()?.cluster(cluster).await?.findings.into_iter();
    Ok(findings.filter(|finding| finding.code == code).map(|finding| finding.member).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_backups_are_said_until_there_is_a_repository_or_none_is_needed() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    bed.expect_output("cluster create app --members 1", &["It has no backups"]).await?;
    bed.finding("app", "no_backups").await?;
    bed.health("app", Health::Healthy).await?;
    bed.expect_output("status", &["no backups of app;"]).await?;
    bed.expect_output("cluster show app", &["none; `pgstead cluster update app --repository NAME`"]).await?;
    bed.run_command("cluster fork app trial").await?;
    ensure!(subjects(&bed, "trial", "no_backups").await?.is_empty());

    bed.run_command("repository add near --url @/near --no-encryption").await?;
    for (change, count) in [("--backups-needed false", 0), ("--backups-needed true", 1), ("--repository near", 0)] {
        bed.run_command(&format!("cluster update app {change}")).await?;
        ensure!(subjects(&bed, "app", "no_backups").await?.len() == count, "{change}");
    }
    ensure!(!bed.run_command("status").await?.contains("no backups of"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_finds_an_empty_directory_for_the_repository_is_named() -> anyhow::Result<()> {
    let bed = Bed::start(2).await?;
    bed.run_command("repository add near --url @/near --no-encryption").await?;
    bed.create("app", "--members 1 --repository near").await?;
    bed.wait_protected("app").await?;
    let other = bed.others(bed.leader_node("app").await?)[0];

    let (path, share) = (bed.folder().join("near"), bed.folder().join("share"));
    fs::rename(&path, &share)?;
    fs::create_dir_all(&path)?;
    bed.run_command("cluster update app --members 2").await?;
    let said = bed.finding_on("app", other, "repository_unusable").await?;
    ensure!(said.contains("cannot use repository near"), "{said}");
    ensure!(subjects(&bed, "app", "repository_unusable").await?.len() == 1, "the leader has wal_late instead");
    bed.health("app", Health::Healthy).await?;

    fs::remove_dir_all(&path)?;
    fs::rename(&share, &path)?;
    let has_ended = async || match subjects(&bed, "app", "repository_unusable").await {
        Ok(members) if members.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the standby's host can use the repository", SOON, has_ended).await
}
