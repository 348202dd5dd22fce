//! The node's configuration and services that the tasks of all its members share.

use crate::backups::Backups;
use crate::host::config::NodeConfig;
use crate::host::files::Layout;
use crate::io_limits::Groups;
use crate::lease::{Leases, RefusalQueues};
use crate::member_state::instances::Instances;
use crate::member_state::ordered_upkeep::OrderedUpkeep;
use crate::member_state::tried_sources::TriedSources;
use crate::network::peers::Peers;
use crate::pki::node_key::NodeSigner;
use crate::storage::Pools;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_replication::RunAs;
use pgstead_types::record::Record;
use pgstead_types::{DeploymentId, WallTime};
use std::path::PathBuf;
use std::time::Duration;

/// How long a member's task waits for its volume to open before it continues without the volume.
pub const VOLUME_OPEN_TIMEOUT: Duration = Duration::from_secs(3);

pub struct NodeContext {
    pub config: NodeConfig,
    pub layout: Layout,
    pub deployment: DeploymentId,
    pub consensus: Consensus<TokioRuntime>,
    /// The pools that hold the members' volumes.
    pub storage: Pools,
    /// The user that Postgres runs as. `None` means the daemon's own user.
    pub run_as: Option<RunAs>,
    pub runtimes: crate::runtimes::Runtimes,
    pub egress: crate::runtimes::Egress,
    /// The cgroups of the members.
    pub groups: Groups,
    /// The latest division of the host.
    pub shares: tokio::sync::watch::Receiver<pgstead_agent::fair_shares::Shares>,
    pub instances: Instances,
    /// The path of the `pgstead` binary, from which guards are started.
    pub binary: PathBuf,
    /// A random number that identifies this run of the daemon.
    pub session: u64,
    pub peers: Peers,
    /// Signs the members' replication certificates.
    pub signer: NodeSigner,
    pub leases: Leases,
    pub refusal_requests: RefusalQueues,
    pub backups: Backups,
    pub history: crate::history::History,
    pub tried_sources: TriedSources,
    /// `None` unless the daemon takes the orders of tests.
    pub ordered_upkeep: Option<OrderedUpkeep>,
}

impl NodeContext {
    /// The longest time for which this host may be silent before the controller replaces its leaders.
    pub fn silence_allowed(&self, record: &Record) -> Duration {
        let timing = self.config.timing.under(&record.patience);
        let (node, lease) = (self.consensus.node(), record.base_lease());
        let patience = record.patience.wait_for(node, timing.default_patience(), lease, WallTime::now());
        patience.unwrap_or_default() + Duration::from_millis(timing.suspicion_ms())
    }
}
