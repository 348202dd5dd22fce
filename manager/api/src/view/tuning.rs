//! The settings that pgstead has chosen for a cluster, with their reasons.

use crate::schema::ToSchema;
use pgstead_types::spec::tuning::Tuned;
use pgstead_types::spec::{ClusterSpec, Tuning};
use serde::{Deserialize, Serialize};

/// A Postgres setting that follows from the spec's `tuning`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TunedView {
    pub name: String,
    /// The value that pgstead has chosen.
    pub value: String,
    /// Why, in one line.
    pub reason: String,
    /// True if the spec's `settings` have another value, which wins.
    pub overridden: bool,
}

impl TunedView {
    pub fn all_of(spec: &ClusterSpec) -> Vec<Self> {
        let view = |tuned: Tuned| Self {
            overridden: spec.overrides(&tuned),
            name: tuned.name.to_string(),
            value: tuned.value,
            reason: tuned.reason.to_string(),
        };
        spec.tuned().into_iter().map(view).collect()
    }
}

/// The spec as the API shows it. The command lines of earlier releases refuse a spec with a key that they do not know, so the tuning that
/// every new cluster gets is left out. Sent back without the key, the spec still means the same.
pub(crate) fn without_default_tuning(spec: ClusterSpec) -> ClusterSpec {
    ClusterSpec { tuning: spec.tuning.filter(|tuning| *tuning != Tuning::Ssd), ..spec }
}
