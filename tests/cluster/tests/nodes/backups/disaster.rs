//! Every host is lost. What is left is a repository and its recovery key.

use super::in_checkout;
use super::s3::start_s3;
use crate::support::Bed;
use anyhow::ensure;
use pgstead_cluster_tests::{postgres_user, run, run_postgres};
use std::path::Path;

/// Starts a plain Postgres on a folder of the testbed, which ends it if this does not.
async fn rows_in(bed: &Bed, name: &str) -> anyhow::Result<String> {
    let (folder, (uid, gid)) = (bed.folder().join(name).display().to_string(), postgres_user().await?);
    run(Path::new("chown"), &["-R", &format!("{uid}:{gid}"), &folder], &[]).await?.output()?;
    std::fs::write(format!("{folder}/pg_hba.conf"), "local all all trust\n")?;
    run_postgres("pg_ctl", &["start", "-D", &folder, "-l", &format!("{folder}/log"), "-o", &format!("-k {folder}")])
        .await?;
    let ask = ["-XAt", "-h", &folder, "-U", "postgres", "-c", "select id from t order by id", "app"];
    let answers = async || run_postgres("psql", &ask).await.map_err(|error| format!("{error:#}"));
    let rows = bed.wait_for("replay has ended", crate::support::SOON, answers).await?;
    run_postgres("pg_ctl", &["stop", "-D", &folder]).await?;
    Ok(rows)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_deployment_a_fetch_and_the_script_each_restore_a_lost_one() -> anyhow::Result<()> {
    let python = in_checkout("target/python/bin/python");
    let (mut s3, bucket) = start_s3()?;
    let credentials = "access_key_id = \"test\"\nsecret_access_key = \"very-secret\"\n";

    let mut bed = Bed::with_backups(1, "", "").await?;
    std::fs::write(bed.folder().join("s3"), credentials)?;
    bed.typed(&format!("repository add far {bucket}")).await?;
    bed.typed("cluster update app --repository near,far").await?;
    bed.insert(1).await?;
    bed.typed("backup create app").await?;
    bed.typed("backup verify app").await?;
    bed.typed("cluster restart app").await?;
    bed.insert(2).await?;
    bed.wait_protected("app").await?;
    let (id, key) =
        (bed.client()?.cluster("app").await?.id.to_string(), std::fs::read_to_string(bed.folder().join("key"))?);
    let told = [
        bed.typed("repository show far --output json").await?,
        bed.typed("events").await?,
        std::fs::read_to_string(bed.node(1).log())?,
    ]
    .concat();
    ensure!(!told.contains("very-secret") && !told.contains(key.trim()), "a secret is shown: {told}");
    bed.kill_node(1)?;

    bed.typed(&format!("backup fetch app {bucket} --into @/fetched")).await?;
    bed.refuses(&format!("backup fetch app {bucket} --into @/fetched"), "not empty").await?;
    let [script, near, into] =
        [in_checkout("scripts/restore-backup.py"), bed.folder().join("near"), bed.folder().join("scripted")]
            .map(|path| path.display().to_string());
    pgstead_cluster_tests::run_with(&python, &[&script, &near, &id, &into], &[], &key).await?.output()?;
    for folder in ["fetched", "scripted"] {
        ensure!(rows_in(&bed, folder).await? == "1\n2\n", "{folder} has other rows");
    }
    drop(bed);

    let bed = Bed::start(1).await?;
    std::fs::write(bed.folder().join("s3"), credentials)?;
    std::fs::write(bed.folder().join("key"), bed.typed("repository new-key").await?)?;
    bed.refuses(&format!("repository add old {bucket}"), "does not open").await?;
    std::fs::write(bed.folder().join("key"), key)?;
    bed.typed(&format!("repository add old {bucket}")).await?;
    bed.typed("cluster restore app app").await?;
    bed.insert(3).await?;
    bed.has_rows("app", "1 2 3").await?;
    s3.wait()?;
    Ok(())
}
