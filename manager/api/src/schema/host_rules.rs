//! The rules for members that differ, as the API shows them.

use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// How the member on a host differs from the others. A node's own rule wins over those of its labels, key by key.
#[derive(Serialize, ToSchema)]
#[schema(as = HostRule)]
#[serde(deny_unknown_fields)]
pub struct HostRuleSchema {
    /// With `false`, the member never leads. It still acknowledges commits.
    #[schema(required = false)]
    leads: Option<bool>,
    /// Of the candidates with the same WAL, the one with the highest priority leads. From -128 to 127; 0 unless it is set.
    #[schema(required = false)]
    priority: Option<i8>,
    /// With `false`, the member stays outside the sync set, and never leads.
    #[schema(required = false)]
    acknowledges: Option<bool>,
    /// With `false`, the gateways send no reads to this standby.
    #[schema(required = false)]
    serves_reads: Option<bool>,
    /// The member's own memory, such as `2GB`. Its settings are derived from it.
    #[schema(required = false)]
    memory: Option<String>,
    /// The member's own Postgres settings, at most 32. Those that all members must share are refused.
    #[schema(required = false)]
    settings: BTreeMap<String, String>,
}
