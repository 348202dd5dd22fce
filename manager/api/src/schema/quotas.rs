//! A project's quotas as the API describes them.

use serde::Serialize;
use utoipa::ToSchema;

/// The limits of a project. An absent limit allows any amount. Mirrors `pgstead_types::projects::Quotas`.
#[derive(Serialize, ToSchema)]
#[schema(as = Quotas)]
#[serde(deny_unknown_fields)]
pub struct QuotasSchema {
    /// The most clusters, including forks and kept clusters.
    clusters: Option<u16>,
    /// Limits the sum of `members` times `memory`, such as `64GB`. Each new cluster must then set `memory`.
    memory: Option<String>,
    /// Limits the sum of `members` times `volume_limit` and `wal_volume_size`, such as `2TB`. Each new cluster must then set
    /// `volume_limit`.
    storage: Option<String>,
    /// No cluster may begin to run as a plain process. Those that do already keep running.
    #[schema(required = false)]
    isolated: bool,
}
