//! A summary for a job's page or a pull request.

use super::record::{Outcome, Report};
use super::text::{HEAD, about, figures, reason, tally};

pub fn summary(report: &Report) -> String {
    let mut page =
        format!("## Failover drills: {}\n\n| {} |\n|---|---|--:|--:|--:|--:|\n", tally(report), HEAD.join(" | "));
    for verdict in &report.drills {
        let bold = if matches!(verdict.outcome, Outcome::Failed | Outcome::Aborted) { "**" } else { "" };
        page += &format!(
            "| {} | {bold}{}{bold} | {} |\n",
            escaped(&verdict.name),
            verdict.outcome,
            figures(verdict).join(" | ")
        );
    }
    for verdict in report.drills.iter().filter(|verdict| verdict.outcome != Outcome::Passed) {
        page += &format!("\n**{}** {}: {}\n", escaped(&verdict.name), verdict.outcome, escaped(&reason(verdict)));
    }
    page + &format!("\n{}\n", about(report))
}

fn escaped(text: &str) -> String {
    let escape = |letter| "\\`*_[]<>|&~$@#".contains(letter).then_some('\\').into_iter().chain([letter]);
    pgstead_cli::one_line(text).chars().flat_map(escape).collect()
}
