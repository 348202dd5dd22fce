//! Tests minor and major upgrades from one image to another, while clients write.

use super::can_run;
use crate::support::{Bed, LATER};
use anyhow::ensure;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_upgraded_from_image_to_image_and_restored_across_the_upgrade() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let bed = Bed::start(3).await?;
    for image in ["minor-old", "minor-new", "pg17"] {
        bed.add_image(image).await?;
    }
    std::fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
    bed.run_command("repository add near --url @/near --recovery-key-file @/key").await?;
    bed.run_command("cluster create app --image minor-old --repository near").await?;
    let writers = bed.writers().await?;
    let version = async |cluster| bed.sql(cluster, "SHOW server_version_num").await;
    let before = version("app").await?;

    bed.expect_refusal("cluster update app --image pg17", "only `pgstead cluster upgrade --image`").await?;
    bed.run_command("cluster upgrade app --minor --image minor-new --yes").await?;
    ensure!(version("app").await? > before, "it still runs {before}");
    bed.wait_healthy("app", LATER).await?;
    bed.wait_protected("app").await?;

    bed.expect_refusal("cluster upgrade app --to 17 --yes", "--image").await?;
    bed.run_command("cluster upgrade app --to 17 --image pg17 --yes --reindex --max-pause 10m").await?;
    ensure!(version("app").await?.starts_with("17"));
    bed.wait_healthy("app", LATER).await?;
    bed.crash_leader("app").await?;
    let view = bed.nothing_is_lost(writers).await?;
    ensure!(view.spec.image.as_deref() == Some("pg17"), "{:?}", view.spec);

    bed.wait_protected("app").await?;
    // Without a backup of the new version, the restore must replay the old one's with the old image.
    let client = bed.client()?;
    let has_backup = async || {
        let listed = client.backups("app", None).await.map_err(|error| error.to_string())?;
        listed.iter().any(|archive| !archive.backups.is_empty()).then_some(()).ok_or("it has none".to_string())
    };
    bed.wait_for("the new version has its first backup", LATER, has_backup).await?;
    std::fs::remove_dir_all(bed.folder().join(format!("near/clusters/{}/backups", view.id)))?;
    bed.run_command("cluster restore app copy").await?;
    ensure!(version("copy").await?.starts_with("17"));
    Ok(())
}
