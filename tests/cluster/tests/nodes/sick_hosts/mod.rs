//! Tests of hosts that fail badly instead of dying, where the outcome needs an operator or a look at the disks. The drills' library has
//! the cases that pgstead repairs by itself.

use crate::support::{Bed, SOON, session};
use anyhow::Context;
use pgstead_cluster_tests::run_blocking;
use std::path::{Path, PathBuf};
use tokio_postgres::Client;

mod forgetful_disks;
mod hung_files;
mod sick_leaders;

/// Runs statements as the owner, on the leader.
async fn commit(bed: &Bed, statements: &str) -> anyhow::Result<()> {
    let client = session(&bed.read_write("app").await?).await?;
    let done = tokio::time::timeout(SOON, client.batch_execute(statements)).await;
    Ok(done.with_context(|| format!("{statements} does not end"))??)
}

async fn text(client: &Client, query: &str) -> anyhow::Result<String> {
    Ok(client.query_one(&format!("SELECT ({query})::text"), &[]).await?.get(0))
}

async fn data_directory(root: &Client) -> anyhow::Result<PathBuf> {
    Ok(text(root, "current_setting('data_directory')").await?.into())
}

async fn count_rows(bed: &Bed) -> anyhow::Result<String> {
    text(&session(&bed.read_write("app").await?).await?, "SELECT count(*) FROM t").await
}

async fn wait_until_true(bed: &Bed, client: &Client, query: &str) -> anyhow::Result<()> {
    let is_true = async || match text(client, query).await {
        Ok(answer) if answer == "true" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(query, SOON, is_true).await
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let (from, to) = (from.display().to_string(), to.display().to_string());
    run_blocking(Path::new("cp"), &["-a", &from, &to])?.output().map(drop)
}
