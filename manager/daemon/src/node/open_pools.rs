//! Opens the node's storage pools when the daemon starts.

use super::prepare_host::LocalHost;
use crate::host::pool_config::{Pool, PoolConfig};
use crate::member_state::instances::Instances;
use crate::storage::{OpeningDriver, Pools, Storage};
use anyhow::Context;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::Tick;
use pgstead_volumes::VolumeDriver;
use std::sync::Arc;
use std::time::Duration;

/// How long the start waits for all pools together. They usually open within two seconds. After a power failure they may need minutes,
/// and systemd aborts a start that takes 90 s.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens the pools' drivers, and returns them in the order of the configuration. A slow or broken pool blocks neither the other pools nor
/// the node, which may be a voter. Only the node's first start waits for all pools. It fails if none is usable, because the configuration
/// is then probably wrong.
pub async fn open_drivers(host: &LocalHost) -> anyhow::Result<Vec<Arc<dyn VolumeDriver>>> {
    let LocalHost { config, layout, identity, .. } = host;
    let mut begun = Vec::new();
    for of in &config.pool {
        let mut pool = of.pool(&config.data_dir).map_err(anyhow::Error::msg)?;
        if let Pool::Lvm(lvm) = &mut pool {
            lvm.node = Some(identity.node);
        }
        begun.push((of, OpeningDriver::begin(&of.name, pool)));
    }
    let (is_first, since) = (!layout.record_made().exists(), Tick::now());
    let (mut drivers, mut failed): (Vec<Arc<dyn VolumeDriver>>, Vec<anyhow::Error>) = (Vec::new(), Vec::new());
    for (of, late) in begun {
        let mut outcome = late.outcome(OPEN_TIMEOUT.saturating_sub(Tick::now().since(since))).await;
        while is_first && outcome.is_none() {
            // Ask systemd for more time, because it would otherwise abort the start.
            let more = u32::try_from(3 * OPEN_TIMEOUT.as_micros()).unwrap_or(u32::MAX);
            let _ = sd_notify::notify(&[sd_notify::NotifyState::ExtendTimeoutUsec(more)]);
            outcome = late.outcome(OPEN_TIMEOUT).await;
        }
        match outcome {
            Some(Ok(driver)) => drivers.push(driver),
            Some(Err(why)) => {
                tracing::error!(pool = %of.name, "the pool cannot be used, and is tried again: {why}");
                drivers.push(Arc::new(late));
                failed.push(anyhow::Error::msg(why).context(format!("cannot use pool {}", of.name)));
            }
            None => {
                tracing::warn!(pool = %of.name, "the pool is still being opened; the node starts without it");
                drivers.push(Arc::new(late));
            }
        }
    }
    match failed.len() == drivers.len() && is_first {
        true => Err(failed.into_iter().next().context("the configuration has no pool")?),
        false => Ok(drivers),
    }
}

/// Combines each pool's configuration with its driver from [`open_drivers`].
pub fn assemble(
    host: &LocalHost,
    drivers: Vec<Arc<dyn VolumeDriver>>,
    consensus: &Consensus<TokioRuntime>,
    instances: &Instances,
) -> Pools {
    let LocalHost { config, layout, identity, .. } = host;
    let news = Arc::default();
    let pool = |(of, volumes): (&PoolConfig, Arc<dyn VolumeDriver>)| Storage {
        volumes,
        consensus: consensus.clone(),
        instances: instances.clone(),
        deployment: identity.deployment,
        pool: of.name.clone(),
        class: of.class().to_string(),
        seen: Arc::default(),
        look: Arc::default(),
        news: Arc::clone(&news),
        copies: Arc::default(),
        backups: layout.pool_backups(&of.name),
    };
    Pools::new(config.pool.iter().zip(drivers).map(pool).collect())
}
