//! What all members on this node share.

use crate::backups::Backups;
use crate::host::config::NodeConfig;
use crate::host::files::Layout;
use crate::io_limits::Groups;
use crate::lease::{Asks, Leases};
use crate::member_state::instances::Instances;
use crate::network::peers::Peers;
use crate::storage::Pools;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_replication::RunAs;
use pgstead_types::DeploymentId;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// A volume gets so long to be there before its member's task begins without it.
pub const OPEN_PATIENCE: Duration = Duration::from_secs(3);

/// What every member's task needs of its node.
pub struct NodeContext {
    pub config: NodeConfig,
    pub layout: Layout,
    pub deployment: DeploymentId,
    pub consensus: Consensus<TokioRuntime>,
    /// Where their volumes are.
    pub storage: Pools,
    /// Folders of programs by major version.
    pub postgres: BTreeMap<u16, PathBuf>,
    /// `None` for the daemon's own user.
    pub run_as: Option<RunAs>,
    /// Of members' control groups.
    pub groups: Groups,
    pub instances: Instances,
    /// This binary.
    pub binary: PathBuf,
    /// Random per start of the daemon.
    pub session: u64,
    pub peers: Peers,
    pub leases: Leases,
    pub asks: Asks,
    pub backups: Backups,
}
