//! Lowers settings such as `max_connections`, which a standby must not have below its primary's. The control file holds these minimums, and
//! only a start as primary lowers them. So a cleanly stopped leader runs once in single-user mode before it leads again.
//! A restored backup does the same before its first start.

use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::{Instance, InstanceError};
use pgstead_types::settings::shared_with_standbys;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

/// Lists the settings such as `max_connections` that the spec sets lower than the given current values, each with the spec's value.
fn lower(settings: &BTreeMap<String, String>, are: &BTreeMap<String, u64>) -> BTreeMap<&'static str, u64> {
    shared_with_standbys(settings).filter(|(name, asked)| are.get(*name).is_some_and(|is| asked < is)).collect()
}

impl Instance {
    /// The last primary's values of the settings such as `max_connections`.
    pub async fn standby_minimums(&self) -> Result<BTreeMap<String, u64>, InstanceError> {
        Ok(self.control_data().await?.floors)
    }

    /// The settings such as `max_connections` whose running values, fixed at the start of Postgres, are higher than the spec's.
    pub async fn settings_above_spec(&self) -> Result<BTreeSet<String>, InstanceError> {
        let runs = self.runs_with().await?;
        Ok(lower(&self.config().settings, &runs).into_keys().map(str::to_string).collect())
    }

    /// True if a running standby has a setting such as `max_connections` below its primary's current value. Postgres has then paused replay
    /// until a restart.
    pub async fn is_below_primary_settings(&self) -> Result<bool, InstanceError> {
        let (floors, runs) = (self.control_data().await?.floors, self.runs_with().await?);
        Ok(floors.iter().any(|(name, floor)| runs.get(name).is_some_and(|runs| runs < floor)))
    }

    /// True if a standby has paused replay, on request or because a setting is below the primary's.
    pub async fn is_replay_paused(&self) -> Result<bool, InstanceError> {
        let answer = self.query_kept("ask whether replay is paused", "SELECT pg_is_wal_replay_paused()").await?;
        Ok(answer.into_iter().flatten().any(|value| value == "t"))
    }

    async fn runs_with(&self) -> Result<BTreeMap<String, u64>, InstanceError> {
        let names = "'max_connections', 'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions', \
                     'max_locks_per_transaction'";
        let question = format!("SELECT name || ' ' || setting FROM pg_settings WHERE name IN ({names})");
        let lines = self.query_kept("read the settings it runs with", &question).await?;
        let number = |line: String| {
            let (name, value) = line.split_once(' ')?;
            Some((name.to_string(), value.parse().ok()?))
        };
        Ok(lines.into_iter().flatten().filter_map(number).collect())
    }

    /// Lowers the minimums in the control file to the spec's values, which appends a few WAL records. Returns false if nothing is to be
    /// lowered, or if Postgres was not shut down cleanly as a primary.
    pub async fn lower_settings(&self) -> Result<bool, InstanceError> {
        let _changing = self.changing.lock().await;
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        let control = self.control_data().await?;
        let lower = lower(&self.config().settings, &control.floors);
        if control.clean_stop().is_none() || lower.is_empty() {
            return Ok(false);
        }
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).logical |= control.logical;
        let kept = control.floors.into_iter().filter(|(name, _)| !lower.contains_key(name.as_str())).collect();
        self.recover_as_primary(&kept).await?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_below_the_control_file_are_lowered() {
        let floors = [("max_connections", 200), ("max_worker_processes", 8), ("max_wal_senders", 40)];
        let floors = floors.map(|(name, floor)| (name.to_string(), floor)).into();
        let of = |value: &str| [("MAX_connections".to_string(), value.to_string())].into();
        assert_eq!(lower(&of("150"), &floors), [("max_connections", 150)].into());
        assert_eq!(lower(&BTreeMap::new(), &floors), [("max_connections", 100)].into());
        assert!(lower(&of("200"), &floors).is_empty());
    }
}
