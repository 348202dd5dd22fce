//! Tests the backups of a deleted cluster whose newest backup is damaged and whose name another cluster takes.

use crate::support::Bed;
use anyhow::{Context, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn files_in(folder: &Path) -> std::io::Result<BTreeSet<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_cluster_is_verified_drilled_and_restored_past_a_damaged_backup() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    let client = bed.client()?;
    let (id, older) = (client.cluster("app").await?.id, client.backups("app", None).await?.remove(0).backups[0].id);
    let packs = bed.folder().join(format!("near/clusters/{id}/packs"));
    let (early, intact) = (bed.insert(1).await?, files_in(&packs)?);
    let newer = bed.take_backup().await?.id;
    bed.run_command("cluster update app --set statement_timeout=31s --set work_mem=9MB --recovery-window 30d").await?;
    bed.insert(2).await?;
    bed.wait_protected("app").await?;

    let (near, away) = (bed.folder().join("near"), bed.folder().join("away"));
    fs::rename(&near, &away)?;
    bed.insert(3).await?;
    bed.expect_refusal("backup list app", "cannot list the backups in near").await?;
    let behind = "repository near is known to reach only to";
    bed.expect_output("cluster delete app --yes", &[behind, "undelete app"]).await?;
    bed.expect_output("cluster delete app --yes --now", &[behind]).await?;
    bed.expect_output("events", &[behind]).await?;
    super::repository_outages::reattach_repository(&away, &near)?;

    for pack in files_in(&packs)?.difference(&intact) {
        let mut bytes = fs::read(pack)?;
        bytes.iter_mut().step_by(64).for_each(|byte| *byte ^= 1);
        fs::write(pack, bytes)?;
    }
    bed.expect_output("backup show app", &[&newer.to_string(), "NEWEST SPEC", "statement_timeout = \"31s\""]).await?;
    bed.expect_refusal(&format!("backup drill app --backup {newer}"), &format!("--from-backup {older}")).await?;
    bed.run_command(&format!("backup drill app --from-backup {older}")).await?;
    bed.expect_refusal("cluster restore app app --dry-run --set shared_buffers=1000GB", "--set, --unset").await?;
    bed.expect_refusal("cluster restore app app --dry-run --set shared_preload_libraries=pg_nowhere", "pg_nowhere")
        .await?;
    fs::write(bed.folder().join("spec.toml"), "repositories = [\"near\"]\nmemory = \"8GB\"\n")?;
    fs::write(bed.folder().join("window.toml"), "recovery_window = \"20d\"\n")?;
    let dry_run = "cluster restore app app --dry-run --file @/window.toml --unset wrok_mem --set app.token=hunter2";
    bed.expect_output(dry_run, &["Retention: ", "app.token = <secret>", "\"wrok_mem\" has no effect"]).await?;
    let restore = "cluster restore app app --file @/spec.toml --memory 512MB --unset work_mem --set jit=off";
    bed.expect_output(restore, &["is damaged", &format!("uses the older backup {older}")]).await?;
    bed.has_rows("app", "1 2").await?;
    let view = client.cluster("app").await?;
    ensure!(view.restored.context("it is restored")?.backup == older, "the record names the damaged backup");
    let settings = "select concat_ws(' ', current_setting('statement_timeout'), current_setting('jit'))";
    ensure!(bed.sql("app", settings).await? == "31s off");
    let spec = serde_json::to_value(&view.spec)?;
    ensure!(
        spec["recovery_window"] == "30d" && spec["memory"] == "512MB" && view.spec.setting("work_mem").is_none(),
        "{spec}"
    );
    bed.expect_output("cluster show app", &["max_logical_replication_workers is 0"]).await?;
    bed.expect_refusal(&format!("backup verify {id}"), "missing or damaged").await?;
    bed.expect_output(&format!("backup list {id}"), &[&format!("backup {newer}: packs/")]).await?;

    bed.wait_protected("app").await?;
    bed.expect_refusal(&format!("cluster restore app copy --at {early}"), &format!("{id} in near, from")).await?;
    bed.expect_output("cluster restore app copy --dry-run", &[&format!("have had that name: {id}"), "repositories = "])
        .await?;
    let held = client.repository("near").await?.clusters.context("it lists clusters")?;
    let is_described = held.iter().all(|one| one.restorable.len() == 1 && one.name.as_deref() == Some("app"));
    ensure!(held.len() == 2 && held[0].id == id && is_described, "{held:?}");
    Ok(())
}
