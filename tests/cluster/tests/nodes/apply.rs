//! Tests `pgstead apply` and `pgstead export` with a real Postgres that checks the settings.

use crate::support::{Bed, session};
use anyhow::ensure;

const FILE: &str = "[projects.shop]\nclusters = 1\n[clusters.cart]\nproject = 'shop'\nmembers = 1\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_creates_changes_and_prunes_a_cluster_and_its_export_changes_nothing() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let client = bed.client()?;
    let apply =
        async |file: &str, options: &[&str]| bed.pgstead_with(&[&["apply", "-"][..], options].concat(), file).await;
    for (more, says) in [("settings = { work_mem = 'much' }", "work_mem"), ("[clusters.wide]", "cluster wide")] {
        let refused = apply(&format!("{FILE}{more}"), &["--yes"]).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains(says), "{refused:?}");
    }
    ensure!(client.clusters().await?.is_empty() && client.projects().await?.len() == 1, "a refused file had an effect");

    // The second command finds the creation running or done, and waits for it.
    apply(FILE, &["--yes", "--no-wait"]).await?.output()?;
    apply(FILE, &[]).await?.output()?;
    ensure!(client.operations().await?.iter().all(|operation| operation.ended()));

    let changed = format!("{FILE}settings = {{ max_connections = 77 }}");
    ensure!(apply(&changed, &["--check"]).await?.code == Some(7));
    let shown = apply(&changed, &["--yes", "--restart", "now"]).await?.output()?;
    ensure!(shown.contains("-> 77 (needs a restart)"), "{shown}");
    let row = session(&bed.read_write("cart").await?).await?.query_one("SHOW max_connections", &[]).await?;
    ensure!(row.get::<_, &str>(0) == "77");

    let exported = bed.pgstead(&["export"]).await?.output()?;
    ensure!(!exported.contains(&bed.connection("cart").await?.password), "the export has the password");
    let operations = client.operations().await?.len();
    let again = apply(&exported, &["--prune"]).await?.output()?;
    ensure!(again.contains("nothing to change") && client.operations().await?.len() == operations, "{again}");

    apply("[projects.shop]\nclusters = 1", &["--yes", "--prune"]).await?.output()?;
    ensure!(client.cluster("cart").await?.deleted_until.is_some());
    Ok(())
}
