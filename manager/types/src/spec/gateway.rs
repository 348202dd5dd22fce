//! The spec's table `[gateway]`: how gateways keep, pool and limit the sessions of a cluster. All keys change without a restart.

use crate::spec_values::wait::Wait;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GatewaySpec {
    /// `keep` moves sessions to another member at a switchover, restart or failover. `cut` ends them.
    pub sessions: SessionPolicy,
    /// How long a planned change waits for open transactions before it ends their sessions.
    pub switchover_patience: Wait,
    /// The names of custom settings that routines compute, such as `app.tenant_id`. The gateway finds all other names.
    pub custom_settings: Vec<String>,
    /// `session` gives each client its own backend. `transaction` shares backends between transactions.
    pub pool: PoolMode,
    /// The most shared backends per gateway, role and database.
    pub pool_size: u32,
    /// How long a request waits for a shared backend before it fails.
    pub pool_wait: Wait,
    /// The most clients of this cluster at one gateway.
    pub clients_max: u32,
    /// The default of `pgstead.max_lag`: how old the data on the read-only port may be. Without it, there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_max_lag: Option<Wait>,
    /// Whether clients of the read-only port may ask for `pgstead.writes=forward`.
    pub forward_writes: bool,
}

impl Default for GatewaySpec {
    fn default() -> Self {
        Self {
            sessions: SessionPolicy::Keep,
            switchover_patience: Wait(Duration::from_secs(10)),
            custom_settings: Vec::new(),
            pool: PoolMode::Session,
            pool_size: 20,
            pool_wait: Wait(Duration::from_secs(15)),
            clients_max: 1500,
            read_max_lag: None,
            forward_writes: false,
        }
    }
}

impl GatewaySpec {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What happens to a session when its member stops serving it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionPolicy {
    Keep,
    Cut,
}

/// How long a client has a backend to itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolMode {
    Session,
    Transaction,
}

/// The keys of a role that override or add to `[gateway]`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RoleLimits {
    pub pool: Option<PoolMode>,
    pub pool_size: Option<u32>,
    /// Counted per gateway, over all sessions of the role.
    pub transactions_per_second: Option<u32>,
}
