//! The last part of the demo: a backup, a dropped table, and a restore to the moment before the drop.

use crate::screen::Screen;
use pgstead_cluster_tests::{Acknowledged, Testbed, check};

/// Shows the backup and the restore. Returns how many acknowledged rows the restored cluster lacks.
pub async fn show(bed: &Testbed, screen: &mut Screen, cluster: &str, rows: &[Acknowledged]) -> anyhow::Result<usize> {
    screen.heading("Replicas do not help against a dropped table. Backups do");
    let [key, url] = ["recovery.key", "backups"].map(|name| bed.folder().join(name).display().to_string());
    screen.typed(&format!("pgstead repository new-key > {key}"));
    std::fs::write(&key, bed.pgstead(&["repository", "new-key"]).await?.output()?)?;
    crate::run(bed, screen, &["repository", "add", "near", "--url", &url, "--recovery-key-file", &key]).await?;
    crate::run(bed, screen, &["cluster", "update", cluster, "--repository", "near"]).await?;
    crate::run(bed, screen, &["backup", "create", cluster]).await?;

    let before = pgstead_types::WallTime::now().to_string();
    let target = bed.read_write(cluster).await?;
    screen.typed(&format!("pgstead psql {cluster} -- -c 'DROP TABLE written'"));
    target.in_a_session(async |client| client.batch_execute("DROP TABLE IF EXISTS written").await).await?;
    crate::run(bed, screen, &["cluster", "rollback", cluster, "--at", &before, "--yes"]).await?;
    let checked = check(&target, rows).await?;
    screen.say(&format!(
        "The same connection string finds the table again, with {} of {} rows.",
        checked.acknowledged - checked.lost.len(),
        checked.acknowledged
    ));
    Ok(checked.lost.len())
}
