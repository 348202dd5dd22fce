//! The spec's table `[gateway]` as the API describes it.

use pgstead_types::spec::gateway::{PoolMode, Reads, SessionPolicy};
use pgstead_types::wait::Wait;
use serde::Serialize;
use utoipa::ToSchema;

/// How gateways keep, pool and limit the sessions of clients. All keys change without a restart.
#[derive(Serialize, ToSchema)]
#[schema(as = GatewaySpec)]
#[serde(deny_unknown_fields)]
pub struct GatewaySchema {
    /// `keep` moves sessions to another member at a switchover, restart or failover. `cut` ends them. Default `keep`.
    #[schema(required = false, value_type = String)]
    sessions: SessionPolicy,
    /// How long a planned change waits for open transactions before it ends their sessions; at most `10m`. Default `10s`.
    #[schema(required = false, value_type = String)]
    switchover_patience: Wait,
    /// Up to 100 names of custom settings that routines compute, such as `app.tenant_id`. The gateway finds all other names.
    #[schema(required = false)]
    custom_settings: Vec<String>,
    /// `session` gives each client its own backend. `transaction` shares backends between transactions. Default `session`.
    #[schema(required = false, value_type = String)]
    pool: PoolMode,
    /// The most shared backends per gateway, role and database. Default 20.
    #[schema(required = false, minimum = 1, maximum = 10000)]
    pool_size: u32,
    /// How long a request waits for a shared backend, or for its role's rate limit, before it fails. Default `15s`.
    #[schema(required = false, value_type = String)]
    pool_wait: Wait,
    /// The most clients of this cluster at one gateway. Only an admin may raise it above its default. Default 1500.
    #[schema(required = false, minimum = 1, maximum = 1000000)]
    clients_max: u32,
    /// How old the data on the read-only port may be, such as `2s`. A client can override it with `pgstead.max_lag`. Without it,
    /// there is no limit.
    #[schema(required = false, value_type = Option<String>)]
    read_max_lag: Option<Wait>,
    /// Whether clients of the read-only port may ask for `pgstead.writes=forward`, which runs their writes on the leader.
    /// Default `false`.
    #[schema(required = false)]
    forward_writes: bool,
    /// Which member serves a read-only session: `nearest`, `nearest-any` (also the leader) or `spread`. The default is `nearest`.
    /// A cluster that an earlier version created without this key keeps `spread`, and so do its copies.
    #[schema(required = false, value_type = Option<String>)]
    reads: Option<Reads>,
    /// Whether clients may reach the cluster on the deployment's shared port. Default `false`.
    #[schema(required = false)]
    shared_port: bool,
    /// If `false`, clients use only the shared port, and the cluster's `read_write` and `read_only` ports are 0. It is fixed when the
    /// cluster is created. Default `true`.
    #[schema(required = false)]
    own_ports: bool,
    /// Whether clients may reach the cluster through edges. Default `false`.
    #[schema(required = false)]
    edges: bool,
}
