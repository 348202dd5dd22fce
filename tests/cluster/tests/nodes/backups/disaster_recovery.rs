//! Tests restores after the loss of every host, when only a repository and its recovery key are left.

use super::s3_server::start_s3;
use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{postgres_user, run, run_postgres};
use std::path::Path;

/// The query that checks a restored server. It reads the rows, whether they have commit timestamps, the number of replication origins, the
/// time zone, and a setting of a preloaded library.
const FOUND: &str = "select string_agg(id::text, ' ' order by id), count(pg_xact_commit_timestamp(xmin)) > 0, \
    (select count(*) from pg_replication_origin_status), current_setting('timezone'), \
    current_setting('pg_stat_statements.max') from t";
/// Statements that the test runs after a backup. Postgres can replay their WAL only with settings that the backup does not have.
const AFTER_THE_BACKUP: [&str; 3] = [
    "begin; insert into t values (2); prepare transaction 'p'",
    "commit prepared 'p'",
    "select pg_replication_origin_create('o' || n), pg_replication_origin_advance('o' || n, '0/1') \
     from generate_series(1, 11) n",
];

/// Starts a plain Postgres on a restored data directory, and returns the rows and settings that the query `FOUND` reads. After an error
/// that Postgres keeps running until the testbed kills it.
async fn rows_in(bed: &Bed, name: &str) -> anyhow::Result<String> {
    let folder = bed.folder().join(name).display().to_string();
    std::fs::write(format!("{folder}/pg_hba.conf"), "local all all trust\n")?;
    run_postgres("pg_ctl", &["start", "-D", &folder, "-l", &format!("{folder}/log"), "-o", &format!("-k {folder}")])
        .await?;
    let ask = ["-XAt", "-h", &folder, "-U", "postgres", "-c", FOUND, "app"];
    let answers = async || run_postgres("psql", &ask).await.map_err(|error| format!("{error:#}"));
    let rows = bed.wait_for("replay has ended", crate::support::SOON, answers).await?;
    run_postgres("pg_ctl", &["stop", "-D", &folder]).await?;
    Ok(rows)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_deployment_backup_fetch_and_the_script_each_restore_a_lost_cluster() -> anyhow::Result<()> {
    let (mut s3, bucket) = start_s3()?;
    let credentials = "access_key_id = \"test\"\nsecret_access_key = \"very-secret\"\n";

    let settings = "--set timezone=Europe/Berlin --set work_mem=5MB --set shared_preload_libraries=pg_stat_statements";
    let mut bed = Bed::with_backups(1, "", settings).await?;
    std::fs::write(bed.folder().join("s3"), credentials)?;
    bed.run_command(&format!("repository add far {bucket}")).await?;
    bed.run_command("cluster update app --repository near,far").await?;
    bed.insert(1).await?;
    bed.run_command("backup create app").await?;
    bed.run_command("backup verify app").await?;
    bed.run_command(
        "cluster update app --set max_prepared_transactions=2 --set track_commit_timestamp=on --restart now",
    )
    .await?;
    let leader = bed.leader_node("app").await?;
    for statement in AFTER_THE_BACKUP {
        bed.as_superuser(leader, statement).await?;
    }
    let earlier = bed.insert(2).await?;
    bed.insert(4).await?;
    bed.wait_protected("app").await?;
    let key = std::fs::read_to_string(bed.folder().join("key"))?;
    let printed = [
        bed.run_command("repository show far --output json").await?,
        bed.run_command("events").await?,
        std::fs::read_to_string(bed.node(1).log())?,
    ]
    .concat();
    ensure!(!printed.contains("very-secret") && !printed.contains(key.trim()), "a secret is shown: {printed}");
    bed.kill_node(1)?;

    let (uid, gid) = postgres_user().await?;
    for folder in ["fetched", "scripted", "earlier"].map(|name| bed.folder().join(name)) {
        std::fs::create_dir(&folder)?;
        std::os::unix::fs::chown(&folder, Some(uid), Some(gid))?;
    }
    let said = bed.run_command(&format!("backup fetch app {bucket} --into @/fetched --output json")).await?;
    ensure!(serde_json::from_str::<serde_json::Value>(&said)?["settings_commented_out"]["work_mem"] == "5MB", "{said}");
    bed.expect_refusal(&format!("backup fetch app {bucket} --into @/fetched"), "not empty").await?;
    bed.run_script("scripted", &[]).await?.output()?;
    let refusal = bed.run_script("earlier", &["--at", "2999-01-01T00:00:00Z"]).await?.stderr;
    ensure!(refusal.starts_with("the WAL ends"), "{refusal}");
    bed.run_script("earlier", &["--at", &earlier]).await?.output()?;
    for (folder, rows) in [("fetched", "1 2 4"), ("scripted", "1 2 4"), ("earlier", "1 2")] {
        let found = rows_in(&bed, folder).await?;
        ensure!(found == format!("{rows}|t|11|Europe/Berlin|5000\n"), "{folder} has {found}");
    }
    // Zero the repository's newest pack file, which holds the newest backup's index. `backup fetch` must then start from an older backup.
    let archive = std::fs::read_dir(bed.folder().join("near/clusters"))?.next().context("no cluster")??.path();
    let packs = std::fs::read_dir(archive.join("packs"))?.flatten();
    let pack = packs.max_by_key(|pack| pack.metadata().and_then(|found| found.modified()).ok()).context("no pack")?;
    std::fs::write(pack.path(), vec![0; pack.metadata()?.len() as usize])?;
    // Run `backup fetch` with its output going to a pipe whose reader has already exited. The command must not report the broken pipe.
    let unread = "exec > >(:); wait $!; \"$0\" backup fetch app --url \"$1/near\" --recovery-key-file \"$1/key\" --into \"$1/unread\"";
    let [binary, folder] = [bed.binary(), bed.folder()].map(|path| path.display().to_string());
    let said = run(Path::new("bash"), &["-c", unread, &binary, &folder], &[]).await?;
    ensure!(said.code == Some(1) && !said.stderr.contains("pipe"), "{}", said.stderr);
    ensure!(said.stderr.contains("starts again from backup"), "{}", said.stderr);
    ensure!(bed.folder().join("unread/global/pg_control").exists());
    drop(bed);

    let bed = Bed::start(1).await?;
    std::fs::write(bed.folder().join("s3"), credentials)?;
    std::fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
    bed.expect_refusal(&format!("repository add old {bucket}"), "does not open").await?;
    std::fs::write(bed.folder().join("key"), key)?;
    bed.run_command(&format!("repository add old {bucket}")).await?;
    bed.run_command("cluster restore app app").await?;
    bed.insert(3).await?;
    bed.has_rows("app", "1 2 3 4").await?;
    s3.wait()?;
    Ok(())
}
