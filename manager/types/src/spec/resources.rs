//! The keys of a spec that reserve and share a host's CPU.

use crate::resources::{Cpus, Reservation};
use crate::spec::{ClusterSpec, SpecError};

/// The highest `weight`. The kernel's `cpu.weight` ends at 100 times its default.
pub const SHARE_WEIGHT_MAX: u16 = 100;
/// With less, a start of Postgres or a probe would run into its time limit.
pub const CPU_LIMIT_MIN: Cpus = Cpus(100);

impl ClusterSpec {
    pub fn names_resource_keys(&self) -> bool {
        self.cpu.is_some() || self.cpu_limit.is_some() || self.weight.is_some()
    }

    /// Whether a request for this spec is refused if a node lacks room. A spec that earlier builds accept only gets a warning.
    pub fn must_fit(&self) -> bool {
        self.names_resource_keys() || !self.sleep_after.is_off() || self.warm > 0 || !self.autoscale.is_off()
    }

    /// `weight`, with the default filled in.
    pub fn share_weight(&self) -> u16 {
        self.weight.unwrap_or(1)
    }

    /// What each member of a new cluster reserves. `memory_default` is no limit, so it reserves nothing.
    pub fn reservation(&self) -> Reservation {
        Reservation { cpu: self.cpu.unwrap_or_default(), memory: self.memory.map(|size| size.0).unwrap_or_default() }
    }

    /// The keys that are set, such as `cpu = 2`.
    pub fn resources_in_words(&self) -> Vec<String> {
        let cpu = self.cpu.map(|cpus| format!("cpu = {cpus}"));
        let limit = self.cpu_limit.map(|cpus| format!("cpu_limit = {cpus}"));
        [cpu, limit, self.weight.map(|weight| format!("weight = {weight}"))].into_iter().flatten().collect()
    }

    pub(super) fn check_resources(&self) -> Result<(), SpecError> {
        let refuse = |key, why| Err(SpecError::OutOfBounds { key, why });
        let least = self.cpu.unwrap_or_default().max(CPU_LIMIT_MIN);
        if let Some(limit) = self.cpu_limit.filter(|limit| *limit < least) {
            let why = format!("{limit} is too low; expected at least {least}, the greater of cpu and {CPU_LIMIT_MIN}");
            return refuse("cpu_limit", why);
        }
        match self.share_weight() {
            1..=SHARE_WEIGHT_MAX => Ok(()),
            weight => refuse("weight", format!("{weight} is out of range; expected 1 to {SHARE_WEIGHT_MAX}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_out_of_range_and_a_limit_below_the_reservation_are_refused() {
        let check =
            |keys: &str| serde_json::from_str::<ClusterSpec>(&format!(r#"{{"name":"app",{keys}}}"#)).unwrap().check();
        assert_eq!(check(r#""cpu":0.5,"cpu_limit":0.5,"weight":100"#), Ok(()));
        for (keys, key) in [
            (r#""cpu":0"#, "cpu: "),
            (r#""cpu":2,"cpu_limit":1.5"#, "cpu_limit: "),
            (r#""cpu_limit":0.05"#, "cpu_limit: "),
            (r#""cpu_limit":5000"#, "cpu_limit: "),
            (r#""weight":0"#, "weight: "),
            (r#""weight":101"#, "weight: "),
        ] {
            assert!(check(keys).unwrap_err().to_string().starts_with(key), "{keys}");
        }
    }
}
