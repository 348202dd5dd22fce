//! Prepares the host for the daemon: reads the node's identity, locks the data directory, finds Postgres and binds the port.

use crate::host::command::user_named;
use crate::host::config::NodeConfig;
use crate::host::files;
use crate::host::files::{DirectoryLock, Layout};
use crate::host::identity::NodeIdentity;
use crate::host::installations::{self, Installations};
use crate::host::saved_keys::SavedKeys;
use crate::host::saved_settings::SavedSettings;
use crate::network::peers::Peers;
use crate::runtimes::Runtimes;
use anyhow::{Context, bail};
use pgstead_replication::RunAs;
use pgstead_types::Processor;
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpListener;

const LOCK_RETRY: Duration = Duration::from_millis(200);
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// The facts about this host that do not change while the daemon runs. Dropping the value unlocks the data directory.
pub struct LocalHost {
    pub config: NodeConfig,
    pub layout: Layout,
    pub identity: NodeIdentity,
    /// The key list at the start of the daemon.
    pub saved_keys: SavedKeys,
    /// The user that Postgres runs as. `None` means the daemon's own user.
    pub run_as: Option<RunAs>,
    /// The directory of Postgres' programs for each major version.
    pub postgres: BTreeMap<u16, PathBuf>,
    /// Why new clusters do not get some installations.
    pub passed_over: Vec<String>,
    pub runtimes: Runtimes,
    _lock: DirectoryLock,
}

impl LocalHost {
    pub async fn open(config: NodeConfig) -> anyhow::Result<Self> {
        let layout = Layout::new(&config.data_dir);
        let identity: NodeIdentity = files::read_json(&layout.identity())
            .with_context(|| format!("cannot read {}", layout.identity().display()))?
            .with_context(|| {
                let data_dir = config.data_dir.display();
                format!(
                    "{data_dir} is not a node's directory. If this host was a node before, check that its data disk is mounted. \
                     On a new host, run `pgstead init` if it is the first, and `pgstead node join` otherwise"
                )
            })?;
        layout.ensure().context("cannot create the data directory's subdirectories")?;
        let lock = lock(&layout, &config).await?;
        let saved_keys = SavedKeys::load(&layout)?;
        let run_as = run_as(&config)?;
        installations::ensure_processor(&layout, &Processor::OWN)?;
        let Installations { by_major: postgres, passed_over } = Installations::find(&config)?;
        let runtimes = Runtimes::new(&config, run_as, &postgres)?;
        SavedSettings::note_run(&config, false);
        Ok(Self { config, layout, identity, saved_keys, run_as, postgres, passed_over, runtimes, _lock: lock })
    }

    /// Binds the daemon's port. Call this before Raft starts, so that a port in use ends the start before the node has promised anything.
    pub async fn listen(&self) -> anyhow::Result<TcpListener> {
        bind_port(&self.config).await
    }

    /// Creates the pool of connections to other nodes, which present this node's certificate.
    pub fn peers(&self) -> anyhow::Result<Peers> {
        Ok(Peers::new(&self.identity, &self.saved_keys)?.listening_on(self.identity.node, self.config.local_address()))
    }
}

pub async fn bind_port(config: &NodeConfig) -> anyhow::Result<TcpListener> {
    TcpListener::bind((config.listen_host(), config.port)).await.with_context(|| {
        format!(
            "cannot listen on {}:{}; is another program using the port, or does the address not belong to this host? \
                 Behind NAT, set `listen` in node.toml",
            config.listen_host(),
            config.port
        )
    })
}

/// Locks the data directory. Retries for a few seconds, because a daemon that was just killed may still hold the lock.
pub async fn lock(layout: &Layout, config: &NodeConfig) -> anyhow::Result<DirectoryLock> {
    let begun = Tick::now();
    loop {
        if let Some(lock) = DirectoryLock::take(&layout.lock()).context("cannot lock the data directory")? {
            return Ok(lock);
        }
        if Tick::now().since(begun) > LOCK_TIMEOUT {
            bail!("another daemon runs on {}; stop it first", config.data_dir.display());
        }
        tokio::time::sleep(LOCK_RETRY).await;
    }
}

fn run_as(config: &NodeConfig) -> anyhow::Result<Option<RunAs>> {
    let Some(name) = config.run_as.as_deref().filter(|_| rustix::process::geteuid().is_root()) else { return Ok(None) };
    let user = user_named(name)
        .with_context(|| format!("run_as names the user {name:?}, which does not exist on this host; create it"))?;
    Ok(Some(RunAs { uid: user.uid, gid: user.gid }))
}
