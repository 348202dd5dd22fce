//! Checks the ranges of a new spec's sizes and schedules, whether they came from an option, a file or the API.
//! Deserialising does not check them, because recorded values must stay readable.

use crate::spec::{ClusterSpec, SpecError, WARM_MAX};
use crate::spec_values::size::VolumeSize;
use std::fmt::Display;
use std::str::FromStr;

/// Checks a value's range by printing it and parsing it again as user input.
fn check<T>(key: &'static str, value: &T) -> Result<(), SpecError>
where
    T: Display + FromStr,
    T::Err: Display,
{
    let typed = value.to_string().parse::<T>();
    typed.map(drop).map_err(|error| SpecError::OutOfBounds { key, why: error.to_string() })
}

impl ClusterSpec {
    pub(crate) fn check_warm(&self) -> Result<(), SpecError> {
        let why = match self.warm {
            asked if asked > WARM_MAX => format!("{asked} warm standbys are too many; expected 0 to {WARM_MAX}"),
            1.. if self.members < 2 => {
                "a cluster of one member has no warm standby; ask for two or more members, or for warm = 0".to_string()
            }
            _ => return Ok(()),
        };
        Err(SpecError::OutOfBounds { key: "warm", why })
    }

    pub(crate) fn check_bounds(&self) -> Result<(), SpecError> {
        let size = |key, size: &Option<VolumeSize>| size.iter().try_for_each(|size| check(key, size));
        size("volume_size", &self.volume_size)?;
        size("volume_limit", &self.volume_limit)?;
        size("wal_volume_size", &self.wal_volume_size)?;
        self.cpu.iter().try_for_each(|cpus| check("cpu", cpus))?;
        self.cpu_limit.iter().try_for_each(|cpus| check("cpu_limit", cpus))?;
        check("slot_wal_budget", &self.slot_wal_budget)?;
        check("volume_growth", &self.volume_growth)?;
        check("snapshots", &self.snapshots)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_out_of_range_is_refused_in_a_request_body_too() {
        for (key, value) in [
            ("volume_size", "1MB"),
            ("volume_limit", "2000TB"),
            ("wal_volume_size", "511MB"),
            ("slot_wal_budget", "1MB"),
            ("volume_growth", "below 95% add 25%"),
            ("snapshots", "every 1m keep 7d"),
        ] {
            let body = serde_json::json!({ "name": "app", key: value });
            let spec: ClusterSpec = serde_json::from_value(body).expect("what was recorded is read");
            let refused = spec.check().unwrap_err().to_string();
            assert!(refused.starts_with(&format!("{key}: ")), "{refused}");
        }
    }
}
