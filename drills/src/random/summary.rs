//! The rounds of a random drill, added up by their kind.

use super::kinds::Kind;
use crate::measure::{Amount, Measure};
use crate::verdict::record::{Outcome, Verdict};
use crate::verdict::text::{or_dash, reason};
use serde::Serialize;
use std::collections::BTreeMap;

const HEAD: [&str; 8] = ["kind", "rounds", "failed", "rows lost", "write gap", "outage", "false healthy", "recovery"];
const TIMES: [Measure; 4] = [Measure::WriteGap, Measure::Outage, Measure::FalseHealthy, Measure::Recovery];

#[derive(Default, Serialize)]
pub struct Summary {
    pub seed: u64,
    pub rounds: u32,
    pub rows_acknowledged: usize,
    pub kinds: BTreeMap<Kind, OfKind>,
    pub failures: Vec<FailedRound>,
}

#[derive(Default, Serialize)]
pub struct OfKind {
    pub rounds: u32,
    pub failed: u32,
    pub rows_lost: u64,
    /// The longest time of each measure in any round.
    pub longest: BTreeMap<Measure, Amount>,
}

#[derive(Serialize)]
pub struct FailedRound {
    pub name: String,
    pub kind: Kind,
    pub why: String,
    /// The text of the drill file that repeats it.
    pub drill: String,
}

pub fn rows_lost(verdict: &Verdict) -> u64 {
    if let Some(Amount::Count(count)) = verdict.measured(Measure::RowsLost) { count } else { 0 }
}

impl Summary {
    pub fn add(&mut self, kind: Kind, drill: &str, verdict: &Verdict) {
        self.rounds += 1;
        self.rows_acknowledged += verdict.rows_acknowledged;
        let of_kind = self.kinds.entry(kind).or_default();
        of_kind.rounds += 1;
        of_kind.rows_lost += rows_lost(verdict);
        for (measure, time) in TIMES.into_iter().filter_map(|measure| Some((measure, verdict.measured(measure)?))) {
            let longest = of_kind.longest.entry(measure).or_insert(time);
            *longest = time.max(*longest);
        }
        if verdict.outcome != Outcome::Passed {
            of_kind.failed += 1;
            self.failures.push(FailedRound {
                name: verdict.name.clone(),
                kind,
                why: reason(verdict),
                drill: drill.into(),
            });
        }
    }

    pub fn table(&self, width: u16) -> String {
        let row = |(kind, of_kind): (&Kind, &OfKind)| {
            let OfKind { rounds, failed, rows_lost, longest } = of_kind;
            let counts = [kind.to_string(), rounds.to_string(), failed.to_string(), rows_lost.to_string()];
            counts.into_iter().chain(TIMES.map(|measure| or_dash(longest.get(&measure).copied()))).collect()
        };
        let failures: String =
            self.failures.iter().map(|one| format!("\nfailed: {} ({})", one.name, one.kind)).collect();
        format!(
            "\n{}\n\nseed {}: {} rounds, {} failed, {} rows acknowledged{failures}",
            pgstead_cli::table(&HEAD, self.kinds.iter().map(row).collect(), width),
            self.seed,
            self.rounds,
            self.failures.len(),
            self.rows_acknowledged
        )
    }
}
