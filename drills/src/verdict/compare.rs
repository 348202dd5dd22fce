//! Two reports side by side, and what counts as a regression between them.

use super::record::{Outcome, Report, Verdict};
use super::text::or_dash;
use crate::drill::parts::Action;
use crate::measure::{Amount, Measure};
use serde::Serialize;
use std::collections::BTreeMap;

/// A failure is noticed with the next heartbeat.
const GAP_NOISE_MS: u64 = 500;
/// Raft's timeouts are random, and the election of a new controller takes one round of them or two.
const ELECTION_NOISE_MS: u64 = 2000;

#[derive(PartialEq, Debug, Serialize)]
pub struct Compared {
    pub name: String,
    /// `None` if that report lacks the drill.
    pub old: Option<Outcome>,
    pub new: Option<Outcome>,
    /// Of the outcome.
    pub regressed: bool,
    pub measures: Vec<Change>,
}

#[derive(PartialEq, Debug, Serialize)]
pub struct Change {
    pub measure: Measure,
    pub old: Option<Amount>,
    pub new: Option<Amount>,
    pub regressed: bool,
}

pub fn compare(old: &Report, new: &Report, tolerance_percent: u16) -> Result<Vec<Compared>, &'static str> {
    if old.short != new.short {
        return Err("only one of the reports was made with --short; compare runs of the same form");
    }
    let mut pairs: BTreeMap<&str, [Option<&Verdict>; 2]> = BTreeMap::new();
    for (side, report) in [old, new].into_iter().enumerate() {
        for verdict in &report.drills {
            pairs.entry(&verdict.name).or_default()[side] = Some(verdict);
        }
    }
    if !pairs.values().any(|pair| pair.iter().all(Option::is_some)) {
        return Err("the reports have no drill in common; compare runs of the same drills");
    }
    let compared = |(name, pair): (&str, [Option<&Verdict>; 2])| {
        let faults = || pair.iter().flatten().flat_map(|verdict| &verdict.timeline.faults);
        let gap_noise_ms = if faults().any(|fault| fault.took_controller) { ELECTION_NOISE_MS } else { GAP_NOISE_MS };
        // They depend on when the node next looks at its pools.
        let fills_disk = faults().any(|fault| fault.action == Action::FillDisk);
        let is_chance =
            |measure| fills_disk && matches!(measure, Measure::WriteGap | Measure::ClientGap | Measure::Errors);
        let change = |measure| {
            let [old, new] = pair.map(|verdict| verdict?.measured(measure));
            let regressed = !is_chance(measure)
                && old.zip(new).is_some_and(|(old, new)| new > allowed(measure, old, tolerance_percent, gap_noise_ms));
            old.or(new).map(|_| Change { measure, old, new, regressed })
        };
        let [old, new] = pair.map(|verdict| Some(verdict?.outcome));
        let regressed = old == Some(Outcome::Passed) && new != old;
        Compared {
            name: name.to_string(),
            old,
            new,
            regressed,
            measures: Measure::ALL.into_iter().filter_map(change).collect(),
        }
    };
    Ok(pairs.into_iter().map(compared).collect())
}

/// The fixed part is what two runs of one build differ by: a heartbeat, a restart of a daemon, a retry of each client.
fn allowed(measure: Measure, old: Amount, tolerance_percent: u16, gap_noise_ms: u64) -> Amount {
    let grown = |old: u64, noise| (old.saturating_mul(100 + u64::from(tolerance_percent)) / 100).saturating_add(noise);
    match (measure, old) {
        (Measure::WriteGap, Amount::Ms(ms)) => Amount::Ms(grown(ms, gap_noise_ms)),
        (_, Amount::Ms(ms)) => Amount::Ms(grown(ms, 3000)),
        (Measure::Errors, Amount::Count(count)) => Amount::Count(grown(count, 10)),
        _ => old,
    }
}

pub fn regressions(all: &[Compared]) -> usize {
    all.iter()
        .map(|one| usize::from(one.regressed) + one.measures.iter().filter(|change| change.regressed).count())
        .sum()
}

pub fn table(all: &[Compared], width: u16) -> String {
    let mark = |regressed| if regressed { "REGRESSION" } else { "" }.to_string();
    let outcome =
        |outcome: Option<Outcome>| outcome.map_or_else(|| "missing".to_string(), |outcome| outcome.to_string());
    let mut rows = Vec::new();
    for one in all {
        rows.push(vec![one.name.clone(), "result".into(), outcome(one.old), outcome(one.new), mark(one.regressed)]);
        for Change { measure, old, new, regressed } in &one.measures {
            rows.push(vec![String::new(), measure.key().into(), or_dash(*old), or_dash(*new), mark(*regressed)]);
        }
    }
    format!(
        "{}\n\nregressions: {}",
        pgstead_cli::table(&["drill", "measure", "old", "new", ""], rows, width),
        regressions(all)
    )
}
