//! Checks `[autoscale]` against the other keys of its spec.

use crate::autoscale::{Autoscale, Target};
use crate::spec::{ClusterSpec, READERS_MAX, SpecError};
use crate::spec_values::wait::Wait;

fn refuse(key: &'static str, why: impl Into<String>) -> Result<(), SpecError> {
    Err(SpecError::OutOfBounds { key, why: why.into() })
}

impl ClusterSpec {
    pub(crate) fn check_autoscale(&self) -> Result<(), SpecError> {
        let Autoscale { readers, cpu, memory, .. } = self.autoscale;
        if self.autoscale.is_off() {
            return Ok(());
        }
        if readers.is_none() && cpu.is_none() && memory.is_none() {
            return refuse("autoscale", "nothing is scaled; expected bounds for readers, cpu or memory");
        }
        if let Some(bounds) = cpu {
            if self.cpu.is_none_or(|cpu| bounds.clamp(cpu) != cpu) {
                let why = format!(
                    "the cluster starts with its `cpu`, which must be within {bounds}; set cpu to {}, or change the bounds",
                    self.cpu.map_or(bounds.min, |cpu| bounds.clamp(cpu))
                );
                return refuse("autoscale.cpu", why);
            }
            if let Some(limit) = self.cpu_limit.filter(|limit| *limit < bounds.max) {
                return refuse(
                    "autoscale.cpu",
                    format!("{bounds} ends above cpu_limit = {limit}; raise the limit, or lower the bound"),
                );
            }
        }
        if let Some(bounds) = memory.filter(|bounds| self.memory != Some(bounds.min)) {
            let why = format!(
                "{bounds} must begin at `memory`, from which shared_buffers follows; set memory to {}, or change the bounds",
                bounds.min
            );
            return refuse("autoscale.memory", why);
        }
        let (grow, shrink) = (self.autoscale.grow_after(), self.autoscale.shrink_after());
        if grow.as_secs() == 0 || shrink < grow {
            let (grow, shrink) = (Wait(grow), Wait(shrink));
            let why =
                format!("{grow} would let the size flap; expected at least 1s, and at most shrink_after ({shrink})");
            return refuse("autoscale.grow_after", why);
        }
        self.check_autoscaled_readers()
    }

    fn check_autoscaled_readers(&self) -> Result<(), SpecError> {
        match (self.autoscale.readers, self.autoscale.target()) {
            (None, Target::CpuPercent(_)) => Ok(()),
            (None, target) => refuse(
                "autoscale.target",
                format!("\"{target}\" scales only readers; add bounds for readers, or give a percentage"),
            ),
            (Some(_), _) if self.members == 1 => refuse(
                "autoscale.readers",
                "readers follow the load of standbys, and one member has none; expected at least 2 members",
            ),
            (Some(_), Target::CpuPercent(percent)) if self.cpu.is_none() => {
                let why = format!(
                    "{percent}% is a share of `cpu`, which is not set; set cpu, or a target such as \"200 sessions\""
                );
                refuse("autoscale.target", why)
            }
            (Some(bounds), _) if bounds.max > READERS_MAX => refuse(
                "autoscale.readers",
                format!("{} readers are too many; expected at most {READERS_MAX}", bounds.max),
            ),
            (Some(_), _) => Ok(()),
        }
    }

    /// Moves the lower bound of memory to `memory`, after pgstead has itself changed that key.
    pub(crate) fn align_autoscaled_memory(&mut self) {
        let table = &mut self.autoscale;
        table.memory = table.memory.zip(self.memory).map(|(mut bounds, memory)| {
            (bounds.min, bounds.max) = (memory, bounds.max.max(memory));
            bounds
        });
        if table.readers.is_none() && table.cpu.is_none() && table.memory.is_none() {
            *table = Autoscale::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(mut fields: Value) -> ClusterSpec {
        fields["name"] = "app".into();
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_full_table_is_stored_as_it_was_written() {
        let table =
            json!({ "readers": "0..3", "cpu": "0.5..8", "memory": "8GB..32GB", "target": "70%", "mode": "act" });
        let full = spec(json!({ "cpu": 2, "memory": "8GB", "autoscale": table }));
        assert_eq!(full.check(), Ok(()));
        assert_eq!(serde_json::to_value(full).unwrap()["autoscale"], table);
        assert!(!serde_json::to_string(&ClusterSpec::named("app")).unwrap().contains("autoscale"));
    }

    #[test]
    fn contradictions_are_refused() {
        for (fields, expected) in [
            (json!({ "autoscale": { "mode": "act" } }), "nothing is scaled"),
            (json!({ "autoscale": { "cpu": "1..8" } }), "within 1..8"),
            (json!({ "cpu": 9, "autoscale": { "cpu": "1..8" } }), "within 1..8"),
            (json!({ "cpu": 2, "cpu_limit": 4, "autoscale": { "cpu": "1..8" } }), "above cpu_limit"),
            (json!({ "memory": "16GB", "autoscale": { "memory": "8GB..32GB" } }), "set memory to 8GB"),
            (json!({ "autoscale": { "readers": "0..3" } }), "share of `cpu`"),
            (json!({ "members": 1, "autoscale": { "readers": "0..3" } }), "at least 2 members"),
            (json!({ "cpu": 1, "autoscale": { "readers": "0..255" } }), "expected at most"),
            (json!({ "cpu": 1, "autoscale": { "cpu": "1..2", "target": "5 posted" } }), "scales only readers"),
            (json!({ "cpu": 1, "autoscale": { "cpu": "1..2", "shrink_after": "10s" } }), "flap"),
            (json!({ "cpu": 1, "autoscale": { "cpu": "1..2", "grow_after": "0" } }), ": 0s would"),
        ] {
            let refused = spec(fields).check().unwrap_err().to_string();
            assert!(refused.starts_with("autoscale") && refused.contains(expected), "{refused}");
        }
    }

    #[test]
    fn a_spec_stays_valid_when_its_memory_is_reverted() {
        for earlier in [None, "4GB".parse().ok(), "64GB".parse().ok()] {
            let mut reverted = spec(json!({ "autoscale": { "memory": "8GB..32GB", "mode": "act" } }));
            reverted.memory = earlier;
            reverted.align_autoscaled_memory();
            assert_eq!(reverted.check(), Ok(()));
        }
    }
}
