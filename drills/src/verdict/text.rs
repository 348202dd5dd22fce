//! The sentences and the table that every form of a report shares.

use super::record::{Outcome, Report, Verdict};
use crate::measure::{Amount, Measure};

pub const HEAD: [&str; 6] = ["Drill", "Result", "Write gap", "Rows lost", "Errors", "Recovery"];
pub const COLUMNS: [Measure; 4] = [Measure::WriteGap, Measure::RowsLost, Measure::Errors, Measure::Recovery];

pub fn or_dash(amount: Option<Amount>) -> String {
    amount.map_or_else(|| "-".to_string(), |amount| amount.to_string())
}

/// The columns of [`HEAD`] after the result.
pub fn figures(verdict: &Verdict) -> [String; 4] {
    COLUMNS.map(|measure| or_dash(verdict.measured(measure)))
}

/// Why the outcome is what it is.
pub fn reason(verdict: &Verdict) -> String {
    if verdict.outcome == Outcome::Passed {
        let ([gap, lost, errors, recovery], rows) = (figures(verdict), verdict.rows_acknowledged);
        let outage = verdict.measured(Measure::Outage).map(|outage| format!("outage {outage}, ")).unwrap_or_default();
        return format!(
            "write gap {gap}, {outage}{lost} of {rows} rows lost, errors {errors}, all members back after {recovery}"
        );
    }
    let missed =
        verdict.missed().filter(|one| one.measured.is_some() || verdict.why.is_none()).map(ToString::to_string);
    verdict.why.iter().cloned().chain(missed).collect::<Vec<_>>().join("; ")
}

pub fn line(verdict: &Verdict) -> String {
    pgstead_cli::one_line(&format!(
        "{} {}: {}",
        verdict.outcome.to_string().to_uppercase(),
        verdict.name,
        reason(verdict)
    ))
}

/// Such as "12 passed, 2 skipped".
pub fn tally(report: &Report) -> String {
    let outcomes = [Outcome::Failed, Outcome::Aborted, Outcome::Passed, Outcome::Skipped].into_iter();
    let counts = outcomes
        .filter(|outcome| report.count(*outcome) > 0)
        .map(|outcome| format!("{} {outcome}", report.count(outcome)));
    counts.collect::<Vec<_>>().join(", ")
}

pub fn about(report: &Report) -> String {
    format!("pgstead {}, {}{}", report.pgstead, report.started_at, if report.short { ", short form" } else { "" })
}

pub fn table(report: &Report, width: u16) -> String {
    let row = |verdict: &Verdict| {
        [verdict.name.clone(), verdict.outcome.to_string()].into_iter().chain(figures(verdict)).collect()
    };
    format!(
        "{}\n\ndrills: {}",
        pgstead_cli::table(&HEAD, report.drills.iter().map(row).collect(), width),
        tally(report)
    )
}
