//! `pgstead pool rotate-key`: creates a new key for the encrypted volumes of this host's pool. The daemon finds the key automatically, adds
//! it to every volume and snapshot, and removes the old key from them.

use crate::host::config::NodeConfig;
use crate::host::pool_config::{PoolConfig, PoolDriver};
use anyhow::{Context, bail};
use clap::Args;
use pgstead_volumes::KeyDirectory;
use std::path::PathBuf;

#[derive(Args)]
pub struct RotateKey {
    /// The node's configuration
    #[arg(long, default_value = "/etc/pgstead/node.toml", env = "PGSTEAD_CONFIG")]
    config: PathBuf,
    /// The pool's name, if the node has several pools
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
}

pub fn run(asked: &RotateKey) -> anyhow::Result<()> {
    let config = NodeConfig::load(&asked.config)?;
    let pool = chosen(&config.pool, asked.pool.as_deref())?;
    let keys = KeyDirectory::new(&pool.key_dir(&config.data_dir));
    if keys.all().context("the existing keys cannot be used")?.is_empty() {
        bail!(
            "there is no key in {}, so there is none to rotate; with `encrypt = true` the daemon makes the first \
             one when it starts",
            keys.path().display()
        );
    }
    let key = keys.add().context("no key was created")?;
    println!("Created {}. Keep a copy of it elsewhere.", key.path.display());
    println!(
        "The daemon applies it to the volumes and snapshots of the pool {} within minutes; the findings",
        pool.name
    );
    println!(
        "key_rotation and key_not_needed (`pgstead status`) show the progress. The old key is needed until the \
         rotation ends."
    );
    Ok(())
}

fn chosen<'a>(pools: &'a [PoolConfig], name: Option<&str>) -> anyhow::Result<&'a PoolConfig> {
    let mut may = pools.iter().filter(|pool| name.is_none_or(|name| pool.name == name));
    let pool = match (may.next(), may.next(), name) {
        (Some(pool), None, _) => pool,
        (None, _, Some(name)) => bail!("the configuration has no pool {name}"),
        (None, _, None) => bail!("the configuration has no pool"),
        (Some(_), Some(_), _) => bail!("the configuration has several pools; say which one with --pool"),
    };
    if pool.driver != PoolDriver::Lvm {
        bail!(
            "the pool {} uses driver \"dir\", which encrypts nothing; expected a pool with driver \"lvm\"",
            pool.name
        );
    }
    Ok(pool)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(name: &str, driver: PoolDriver) -> PoolConfig {
        PoolConfig {
            name: name.into(),
            driver,
            class: None,
            loop_files: Vec::new(),
            path: None,
            volume_group: None,
            thin_pool: None,
            file_system: None,
            volume_size_gib: None,
            encrypt: false,
            key_dir: None,
        }
    }

    #[test]
    fn the_pool_is_the_one_that_is_there_or_the_one_that_is_named() {
        let pools = [pool("a", PoolDriver::Lvm), pool("b", PoolDriver::Dir)];
        assert_eq!(chosen(&pools[..1], None).unwrap().name, "a");
        assert_eq!(chosen(&pools, Some("a")).unwrap().name, "a");
        assert!(chosen(&pools, None).unwrap_err().to_string().contains("--pool"));
        assert!(chosen(&pools, Some("b")).unwrap_err().to_string().contains("dir"));
        assert!(chosen(&pools, Some("c")).unwrap_err().to_string().contains("no pool c"));
    }
}
