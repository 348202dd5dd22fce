//! Collects the values that the benchmark script measures in the virtual machine, and prints their medians and ratios.

use anyhow::{Context, ensure};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// The values that `bench-volumes.sh` has reported so far.
#[derive(Debug, Serialize)]
pub struct Measured {
    pub rounds: u32,
    pub release: bool,
    /// The values of each measurement, by the name that the script prints.
    pub values: BTreeMap<String, Values>,
}

#[derive(Debug, Default, Serialize)]
pub struct Values {
    pub unit: String,
    pub values: Vec<f64>,
}

impl Values {
    pub fn median(&self) -> f64 {
        let mut sorted = self.values.clone();
        sorted.sort_by(f64::total_cmp);
        match sorted.len() {
            0 => f64::NAN,
            n if n % 2 == 1 => sorted[n / 2],
            n => (sorted[n / 2 - 1] + sorted[n / 2]) / 2.0,
        }
    }
    fn worst(&self) -> f64 {
        self.values.iter().copied().fold(f64::NAN, f64::max)
    }
}

/// The ratios to print. Each has a label, and the two measurements whose medians are its numerator and denominator.
const RATIOS: [(&str, &str, &str); 8] = [
    ("pgbench on a thin volume by a plain disk", "tps_thin", "tps_plain"),
    ("slowest transaction with a snapshot by without", "stall_with_snapshot", "stall_without"),
    ("snapshot of much by of little", "snapshot_large", "snapshot_small"),
    ("fork of much by of little", "fork_large", "fork_small"),
    ("pg_basebackup by fork, of much", "basebackup_large", "fork_large"),
    ("member copied by begun with a snapshot", "member_copied", "member_from_snapshot"),
    ("fork of two members by fork of one", "fork_of_two", "fork_of_one"),
    ("data, much by little", "database_large", "database_small"),
];

/// The prefixes of the counts from `device-writes.sh`. Each count on a thin volume is compared with the same count on a plain disk.
const COUNTS: [&str; 3] = ["writes_", "written_", "flushes_"];

impl Measured {
    /// Returns the count on a plain disk that belongs to the count `name` on a thin volume.
    fn plain_peer(&self, name: &str) -> Option<&Values> {
        let (work, kind) = name.rsplit_once('_')?;
        let is_thin_count = kind != "plain" && COUNTS.iter().any(|prefix| work.starts_with(prefix));
        self.values.get(&format!("{work}_plain")).filter(|_| is_thin_count)
    }

    /// Records a console line of the form `bench <name> <value> <unit>`, and ignores all other lines.
    pub fn record_line(&mut self, line: &str) -> anyhow::Result<()> {
        let Some(said) = line.strip_prefix("bench ") else { return Ok(()) };
        let words: Vec<&str> = said.split_whitespace().collect();
        ensure!(words.len() == 3, "the script said {line:?}; expected a name, a value and a unit");
        let value: f64 = words[1].parse().with_context(|| format!("the script said {line:?}; expected a number"))?;
        let values = self.values.entry(words[0].to_string()).or_default();
        values.unit = words[2].to_string();
        values.values.push(value);
        Ok(())
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let build = if self.release { "release" } else { "DEBUG" };
        writeln!(
            f,
            "\nIn an emulated machine, {} rounds, {build} build: ratios count, the times themselves do not.\n",
            self.rounds
        )?;
        writeln!(f, "{:<30} {:>10} {:>10}  unit", "what", "median", "highest")?;
        for (name, values) in &self.values {
            writeln!(f, "{name:<30} {:>10.1} {:>10.1}  {}", values.median(), values.worst(), values.unit)?;
        }
        writeln!(f)?;
        for (what, above, below) in RATIOS {
            if let (Some(above), Some(below)) = (self.values.get(above), self.values.get(below)) {
                writeln!(f, "{what:<48} {:>8.3}", above.median() / below.median())?;
            }
        }
        for (name, thin) in &self.values {
            if let Some(plain) = self.plain_peer(name) {
                writeln!(f, "{:<48} {:>8.3}", format!("{name} by a plain disk"), thin.median() / plain.median())?;
            }
        }
        writeln!(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_the_script_become_medians_and_ratios() {
        let mut measured = Measured { rounds: 3, release: true, values: BTreeMap::new() };
        for line in [
            "bench fork_small 8 ms",
            "noise",
            "bench fork_small 2 ms",
            "bench fork_small 4 ms",
            "bench fork_large 6 ms",
        ] {
            measured.record_line(line).unwrap();
        }
        let said = measured.to_string();
        let ratio = said.lines().find(|line| line.starts_with("fork of much by of little")).unwrap();
        assert!(ratio.ends_with(" 1.500"), "{said}");
        assert!(said.contains("4.0        8.0  ms"), "{said}");
        for odd in ["bench fork 8", "bench fork eight ms"] {
            measured.record_line(odd).unwrap_err();
        }
    }

    #[test]
    fn counts_on_a_thin_volume_are_compared_with_a_plain_disk() {
        let mut measured = Measured { rounds: 1, release: true, values: BTreeMap::new() };
        for (kind, flushes) in [("plain", 2000), ("thin", 2100), ("grown", 4000)] {
            measured.record_line(&format!("bench flushes_fresh_{kind} {flushes} requests")).unwrap();
        }
        let said = measured.to_string();
        let ratios = said.lines().filter(|line| line.contains("by a plain disk"));
        assert_eq!(ratios.filter_map(|line| line.rsplit(' ').next()).collect::<Vec<_>>(), ["2.000", "1.050"], "{said}");
    }
}
