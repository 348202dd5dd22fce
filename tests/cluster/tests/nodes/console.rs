//! Drives the console in Chromium against real nodes. The steps are in tests/browser.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::run_showing;
use std::path::PathBuf;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_browser_watches_a_failover_restores_a_moment_and_logs_in_without_a_quorum() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let [key, url] = ["recovery.key", "backups"].map(|name| bed.folder().join(name).display().to_string());
    std::fs::write(&key, bed.pgstead(&["repository", "new-key"]).await?.output()?)?;
    bed.pgstead(&["repository", "add", "near", "--url", &url, "--recovery-key-file", &key]).await?.output()?;
    bed.pgstead(&["cluster", "update", "app", "--repository", "near"]).await?.output()?;
    bed.pgstead(&["backup", "create", "app"]).await?.output()?;
    bed.lead_from(1).await?;
    run_in_browser(&mut bed, "night.py").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_team_does_its_first_jobs_in_a_browser() -> anyhow::Result<()> {
    run_in_browser(&mut Bed::start(1).await?, "team.py").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_log_in_at_a_real_provider_from_a_browser_and_a_terminal() -> anyhow::Result<()> {
    run_in_browser(&mut Bed::start(3).await?, "single_sign_on.py").await
}

async fn run_in_browser(bed: &mut Bed, script: &str) -> anyhow::Result<()> {
    let checkout = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut words = vec![checkout.join("tests/browser").join(script).display().to_string()];
    words.extend(bed.nodes().iter().map(|node| bed.url_of(node.number)));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (binary, profile) = (bed.binary().display().to_string(), bed.profile().display().to_string());
    let env = [("PGSTEAD_BIN", binary.as_str()), ("PGSTEAD_PROFILE", &profile), ("PYTHONDONTWRITEBYTECODE", "1")];
    let mut said = String::new();
    let obey = |line: &str| {
        said += &format!("{line}\n");
        if let Some(Err(error)) = line.strip_prefix("kill ").and_then(|node| Some(bed.kill_node(node.parse().ok()?))) {
            said += &format!("the node was not killed: {error:#}\n");
        }
    };
    let python = checkout.join("target/python/bin/python");
    let ended = tokio::time::timeout(2 * LATER, run_showing(&python, &words, &env, obey)).await;
    let code = ended.unwrap_or(Ok(None)).context("run scripts/setup.sh test")?;
    ensure!(code == Some(0), "{said}\n{}", bed.describe().await);
    Ok(())
}
