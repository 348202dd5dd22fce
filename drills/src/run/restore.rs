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
/// Commits carry the times of the leader's clock. In a microVM, that is not this machine's clock.
const CLOCK: &str = "select ceil(extract(epoch from clock_timestamp()) * 1000)::bigint";

pub async fn restore_to_now(site: &Site<'_>) -> anyhow::Result<Restored> {
    let (deployment, api) = (site.deployment, &site.deployment.api);
    let target = site.target(&deployment.cluster).await?;
    // A backup's times are its host's. A clock that lags must first pass them, or the moment could lie before the first backup.
    let catch_up = format!("select pg_sleep_until('{}')", WallTime::now());
    let read = target.in_a_session(async |client| {
        client.batch_execute(&catch_up).await?;
        let (after, row) = (Tick::now(), client.query_one(CLOCK, &[]).await?);
        Ok((after, WallTime(row.get(0)), Tick::now() + PRECISION))
    });
    let unread = "the leader's clock cannot be read; a restore needs a leader that answers, so look at the nodes' logs";
    let (after, moment, before) = read.await.context(unread)?;
    deployment.wait_restorable(moment.max(WallTime::now()).plus(BEYOND), STEP_TIME).await?;
    let asked = Tick::now();
    let body = RestoreBody { name: Some(COPY.into()), at: Some(moment.to_string()), ..RestoreBody::default() };
    let accepted = api.restore(&deployment.cluster, &body).await?.accepted.context("the restore did not begin")?;
    deployment.finish(accepted, site.drill.patience(Measure::Restore)).await?;
    let lists = Appends::lists(&site.target(COPY).await?).await?;
    let took = Tick::now().since(asked);
    deployment.finish(api.delete_cluster(COPY, None).await?, STEP_TIME).await?;
    Ok(Restored { after, before, took, lists })
}
