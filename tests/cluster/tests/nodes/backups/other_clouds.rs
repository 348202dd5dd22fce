//! Tests repositories on Azure Blob Storage and Google Cloud Storage, against the stand-ins of `clouds.py`.

use super::s3_server::{start_server, tell};
use crate::support::{Bed, LATER};
use anyhow::ensure;
use std::fs::{copy, read_to_string, write};

/// Uses everything that a repository does, loses the deployment, and restores. `root` is the URL without the bucket.
async fn use_store(cloud: &str, root: &str, endpoint_path: &str) -> anyhow::Result<()> {
    let (mut bed, keys) = (Bed::with_backups(1, "", "").await?, tempfile::tempdir()?);
    let directory = keys.path().display().to_string();
    let (mut store, port) = start_server("clouds.py", &[cloud, &directory])?;
    let at = |bucket: &str, key: &str| {
        format!(
            "--url {root}{bucket}/prod --endpoint http://127.0.0.1:{port}{endpoint_path} \
             --credentials-file {directory}/{key} --recovery-key-file @/key"
        )
    };
    let (add, update) = (format!("repository add far {}", at("backups", "deleter")), "repository update far");
    bed.expect_refusal(&format!("repository add far {}", at("missing", "deleter")), ", or create the").await?;
    bed.expect_refusal(&format!("{add} --region eu"), "only S3").await?;
    bed.expect_refusal(&format!("{add} --append-only"), "hosts can delete").await?;
    bed.run_command(&add).await?;
    bed.run_command("cluster update app --repository far").await?;
    bed.wait_protected("app").await?;
    let mut printed = bed
        .run_command(&format!("{update} --credentials-file {directory}/wrong"))
        .await
        .map_or_else(|refusal| format!("{refusal:#}"), |_| String::new());
    ensure!(printed.contains("the store answered 40") && !printed.contains('<'), "a wrong key gives {printed:?}");

    // The host's file has a token.
    copy(keys.path().join("renewed"), bed.node(1).folder.join("far"))?;
    bed.run_command(&format!("{update} --host-credentials-file @/n1/far")).await?;
    let first = bed.client()?.backup("app", None, None).await?.backup.id;
    bed.insert(1).await?;
    let kept = bed.take_backup().await?.id;
    bed.run_command(&format!("backup keep app {kept}")).await?;
    bed.run_command(&format!("backup remove app {first} --yes")).await?;
    bed.run_command("backup verify app").await?;

    bed.expect_refusal(&format!("{update} --credentials-file {directory}/writer"), "with --append-only").await?;
    bed.run_command(&format!("{update} --credentials-file {directory}/writer --append-only")).await?;
    bed.run_command("repository check far").await?;
    bed.expect_refusal(&format!("backup keep app {kept} --undo"), "append-only").await?;
    bed.run_command("cluster create dr --follow-repository far/app --members 1").await?;

    // Commits go on while the store is silent, and reach it afterwards.
    tell(&mut store, "hold")?;
    bed.insert(2).await?;
    bed.expect_refusal("repository show far", "did not answer").await?;
    printed += &bed.finding("app", "wal_late").await?;
    tell(&mut store, "go on")?;
    bed.insert(3).await?;
    bed.wait_protected("app").await?;
    let follows = async || {
        let count = async {
            let row = bed.superuser_on("dr", 1, "app").await?.query_one("select count(*) from t", &[]).await?;
            anyhow::Ok(row.get::<_, i64>(0))
        };
        match count.await {
            Ok(3) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    bed.wait_for("the standby cluster has every row", LATER, follows).await?;

    printed += &bed.run_command("repository show far --output json").await?;
    printed += &bed.run_command("events").await?;
    printed += &read_to_string(bed.node(1).log())?;
    for secret in read_to_string(keys.path().join("secrets"))?.lines() {
        ensure!(!printed.contains(secret), "{secret} is shown: {printed}");
    }
    let recovery_key = read_to_string(bed.folder().join("key"))?;
    bed.kill_node(1)?;
    drop(bed);

    let bed = Bed::start(1).await?;
    write(bed.folder().join("key"), recovery_key)?;
    bed.expect_output(&add, &["Opened a repository"]).await?;
    bed.expect_output("backup list app", &["kept:"]).await?;
    bed.run_command("cluster restore app app").await?;
    bed.has_rows("app", "1 2 3").await?;
    store.wait()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_google_bucket_serves_every_use_and_loses_nothing_while_it_is_silent() -> anyhow::Result<()> {
    use_store("google", "gs://", "").await
}

mod long {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Azurite: scripts/setup.sh azurite"]
    async fn an_azure_container_serves_every_use_and_loses_nothing_while_it_is_silent() -> anyhow::Result<()> {
        super::use_store("azure", "azure://acme/", "/acme").await
    }
}
