//! The last part of the demo: a backup, a dropped table, and its recovery into the running cluster.

use super::scene::Scene;
use crate::drill::parts::CLUSTER;
use crate::load::{Acknowledged, Target, check};

/// Returns how many acknowledged rows the recovered table lacks.
pub async fn show(scene: &mut Scene<'_>, target: &Target, rows: &[Acknowledged]) -> anyhow::Result<usize> {
    scene.narrator.heading("Standbys do not help against a dropped table. Backups do");
    let (key, url) = (scene.run_into(&["repository", "new-key"], "recovery.key").await?, scene.file("backups"));
    scene.run(&["repository", "add", "near", "--url", &url, "--recovery-key-file", &key]).await?;
    scene.run(&["cluster", "update", CLUSTER, "--repository", "near"]).await?;
    scene.run(&["backup", "create", CLUSTER]).await?;

    scene.narrator.typed(&format!("pgstead psql {CLUSTER} -- -c 'DROP TABLE written'"));
    target.in_a_session(async |client| client.batch_execute("DROP TABLE IF EXISTS written").await).await?;
    scene.run(&["backup", "find", CLUSTER]).await?;
    scene.run(&["cluster", "recover", CLUSTER, "--table", "written", "--before-drop"]).await?;
    let checked = check(target, rows).await?;
    scene.narrator.say(&format!(
        "The same connection string finds the table again, with {} of {} rows.",
        checked.acknowledged - checked.lost.len(),
        checked.acknowledged
    ));
    Ok(checked.lost.len())
}
