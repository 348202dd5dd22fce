//! The spec's table `[autoscale]` as the API describes it.

use serde::Serialize;
use utoipa::ToSchema;

/// The bounds within which pgstead sizes the cluster. A resource without bounds is not scaled.
#[derive(Serialize, ToSchema)]
#[schema(as = Autoscale)]
#[serde(deny_unknown_fields)]
pub struct AutoscaleSchema {
    /// The number of readers beyond `members`, such as `0..3`; at most 5.
    readers: Option<String>,
    /// The reserved CPU of each member, such as `1..8`. `cpu` must be within the range.
    cpu: Option<String>,
    /// The memory of each member, such as `8GB..32GB`. The range must begin at `memory`.
    memory: Option<String>,
    /// The load for each standby: a share of its CPU, `200 sessions`, or `500 posted`. It is `70%` if absent.
    target: Option<String>,
    /// `act` changes the size. `advise` only records events, and applies if the key is absent.
    mode: Option<String>,
    /// How long the load must ask for more before the cluster grows; `1m` if absent.
    grow_after: Option<String>,
    /// How long the load must ask for less before the cluster shrinks; `30m` if absent, and at most `60m`.
    shrink_after: Option<String>,
}
