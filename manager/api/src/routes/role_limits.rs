//! Writes the limits that a request for a role names into the cluster's spec. Gateways read them there, and Postgres knows nothing of them.

use super::gateway_warnings;
use crate::app::App;
use crate::backend::Rejected;
use crate::extract::find_cluster;
use crate::problem::{Code, Problem};
use pgstead_types::record::Refusal;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::gateway::PoolMode;
use serde::{Deserialize, Deserializer};

/// More than the controller takes steps in a row.
const TRIES: usize = 10;

/// For each key, `None` keeps the value and `Some(None)` removes it.
#[derive(Clone, Copy)]
pub(super) struct LimitsChange {
    pub pool: Option<Option<PoolMode>>,
    pub pool_size: Option<Option<u32>>,
    pub transactions_per_second: Option<Option<u32>>,
}

/// Reads `null` as `Some(None)`, so that it differs from an absent field.
pub(super) fn nullable<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(from).map(Some)
}

impl LimitsChange {
    /// Refuses limits that could not be recorded. Call it before the role is created.
    pub async fn check(self, app: &App, asked: &str, role: &str) -> Result<(), Problem> {
        let cluster = find_cluster(&app.record(), asked)?.clone();
        if let Some(spec) = self.apply_to(&cluster.spec, role)? {
            app.check_update(cluster.id, &spec, Default::default()).await?;
        }
        Ok(())
    }

    /// Records the limits. Returns the warnings, or `None` if the role has these limits already.
    pub async fn ensure(self, app: &App, asked: &str, role: &str) -> Result<Option<Vec<String>>, Problem> {
        for _ in 0..TRIES {
            let record = app.record();
            let cluster = find_cluster(&record, asked)?;
            let Some(spec) = self.apply_to(&cluster.spec, role)? else { return Ok(None) };
            let mut warnings = gateway_warnings::of_change(&record, Some(&cluster.spec), &spec);
            if !cluster.spec.roles.contains_key(role) {
                warnings.push(format!(
                    "role {role} is now in the cluster's spec; add it and its limits to your spec file, if you keep one"
                ));
            }
            match app.update_cluster(cluster.id, spec, None, Some(cluster.revision), Default::default()).await {
                Err(Rejected::Refused(Refusal::StaleRevision { .. })) => {}
                answer => return Ok(answer.map(|_| Some(warnings))?),
            }
        }
        let why = "the role exists, but the cluster changed during every attempt to record its limits; try again";
        Err(Problem::new(Code::Conflict, why))
    }

    /// `None` if nothing changes.
    fn apply_to(self, held: &ClusterSpec, name: &str) -> Result<Option<ClusterSpec>, Problem> {
        let mut role = held.roles.get(name).cloned().unwrap_or_default();
        let before = role.limits();
        role.pool = self.pool.unwrap_or(role.pool);
        role.pool_size = self.pool_size.unwrap_or(role.pool_size);
        role.transactions_per_second = self.transactions_per_second.unwrap_or(role.transactions_per_second);
        if role.limits() == before {
            return Ok(None);
        }
        let mut spec = held.clone();
        spec.roles.insert(name.to_string(), role);
        spec.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
        Ok(Some(spec))
    }
}
