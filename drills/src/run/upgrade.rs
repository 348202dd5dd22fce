//! Upgrades the cluster to the next major version that its nodes have.

use crate::stage::deployment::{Deployment, STEP_TIME, Scene};
use anyhow::{Context, ensure};
use pgstead_api::UpgradeBody;

pub async fn upgrade(deployment: &Deployment, before: &Scene) -> anyhow::Result<()> {
    let from = before.cluster.postgres_major;
    let newer = before.nodes.iter().flat_map(|node| &node.postgres_majors).filter(|major| **major > from);
    let to =
        *newer.min().with_context(|| format!("no Postgres after {from} is installed; name one with --postgres-bin"))?;
    let body = UpgradeBody { to: Some(to), ..UpgradeBody::default() };
    // The rehearsal, the copy and the conversion are a step each.
    deployment.finish(deployment.api.upgrade(&deployment.cluster, &body).await?, 3 * STEP_TIME).await?;
    let runs = deployment.scene().await?.cluster.postgres_major;
    ensure!(runs == to, "the cluster runs Postgres {runs} after the upgrade, expected {to}");
    Ok(())
}
