//! Restores the cluster to a moment in the middle of the load, and reads the copy.

use super::log::Restored;
use super::site::Site;
use crate::load::Appends;
use crate::measure::Measure;
use crate::stage::deployment::STEP_TIME;
use anyhow::Context;
use pgstead_api::backups::RestoreBody;
use pgstead_types::{Tick, WallTime};
use std::time::Duration;

const COPY: &str = "restored";
/// A moment is given in whole milliseconds.
const PRECISION: Duration = Duration::from_millis(1);
/// The repository must hold later commits too, or a restore that ignored the moment would pass.
const BEYOND: Duration = Duration::from_millis(500);

/// Postgres runs on this machine, so its commits carry this clock's times.
pub async fn restore_to_now(site: &Site<'_>) -> anyhow::Result<Restored> {
    let (after, moment, before) = (Tick::now(), WallTime::now().plus(PRECISION), Tick::now() + 2 * PRECISION);
    let (deployment, api) = (site.deployment, &site.deployment.api);
    deployment.wait_restorable(moment.plus(BEYOND), STEP_TIME).await?;
    let asked = Tick::now();
    let body = RestoreBody { name: Some(COPY.into()), at: Some(moment.to_string()), ..RestoreBody::default() };
    let accepted = api.restore(&deployment.cluster, &body).await?.accepted.context("the restore did not begin")?;
    deployment.finish(accepted, site.drill.patience(Measure::Restore)).await?;
    let lists = Appends::lists(&site.target(COPY).await?).await?;
    let took = Tick::now().since(asked);
    deployment.finish(api.delete_cluster(COPY, None).await?, STEP_TIME).await?;
    Ok(Restored { after, before, took, lists })
}
