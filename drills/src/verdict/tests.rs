//! Every form of a stored report, and comparisons.

use super::compare::{compare, regressions};
use super::record::{Outcome, Report, UserCommand};
use super::{files, html, junit, markdown, text};
use crate::measure::{Amount, Measure};
use std::path::Path;

/// A report of format 1, with a drill of each outcome. Baselines of it must stay readable.
fn stored() -> Report {
    files::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("stored/1.json")).unwrap()
}

#[test]
fn a_report_is_told_in_lines_markdown_and_junit() {
    let report = stored();
    let lines: Vec<String> = report.drills.iter().map(text::line).collect();
    let forms = [lines.join("\n"), text::table(&report, 100), markdown::summary(&report), junit::xml(&report)];
    insta::with_settings!({ snapshot_path => "golden", prepend_module_to_snapshot => false }, {
        insta::assert_snapshot!("every_form", forms.join("\n\n"));
    });
}

#[test]
fn users_text_stays_text() {
    let (mut report, text) = (stored(), "<img src=x>|\"\u{1b}\n# ".to_string());
    for verdict in &mut report.drills {
        (verdict.name, verdict.description, verdict.why) = (text.clone(), text.clone(), Some(text.clone()));
        verdict.errors.insert(text.clone(), 1);
        verdict.command = Some(UserCommand { text: text.clone(), first_failure_output: Some(text.clone()) });
        verdict.timeline.lanes.iter_mut().for_each(|lane| lane.node.clone_from(&text));
    }
    let (page, xml, summary) = (html::page(&report), junit::xml(&report), markdown::summary(&report));
    assert!(page.contains("&lt;img") && !page.contains("<img") && !page.contains('\u{1b}'));
    assert!(page.contains("<code>&lt;img") && page.contains("<pre>&lt;img"));
    assert!(xml.contains("&lt;img src=x&gt;|&quot;") && !xml.contains("<img") && !xml.contains('\u{1b}'));
    assert!(summary.contains("\\<img src=x\\>\\|") && !summary.contains("\n# "), "{summary}");
}

#[test]
fn the_page_draws_the_timeline_and_refers_to_nothing_else() {
    let page = html::page(&stored());
    for part in ["class=\"span leader\"", "class=\"span fault\"", "class=\"span gap\"", "Latency over time"] {
        assert!(page.contains(part), "{part}");
    }
    for part in ["Longest write gap: 8.10 s (at most 6 s)", "class=\"missed\">8.10 s", "2026-12-25 09:55 UTC"] {
        assert!(page.contains(part), "{part}");
    }
    assert!(page.contains("<div class=\"mark\" style=\"bottom:50%\">"), "the charts have a vertical axis");
    for part in ["://", "src=", "<script", "url(", "NaN"] {
        assert!(!page.contains(part), "{part}");
    }
}

#[test]
fn noise_is_no_regression_and_one_lost_row_is() {
    let with = |measure, amount| {
        let mut report = stored();
        report.drills[0].expectations.iter_mut().find(|one| one.measure == measure).unwrap().measured = Some(amount);
        report
    };
    for (measure, old, new, expected) in [
        (Measure::WriteGap, Amount::Ms(2000), Amount::Ms(3000), 0),
        (Measure::WriteGap, Amount::Ms(2000), Amount::Ms(3001), 1),
        (Measure::Errors, Amount::Count(4), Amount::Count(15), 0),
        (Measure::Errors, Amount::Count(4), Amount::Count(16), 1),
        (Measure::RowsLost, Amount::Count(0), Amount::Count(1), 1),
    ] {
        assert_eq!(regressions(&compare(&with(measure, old), &with(measure, new), 25).unwrap()), expected, "{new}");
    }
    let mut without_controller = with(Measure::WriteGap, Amount::Ms(2000));
    without_controller.drills[0].timeline.faults[0].took_controller = true;
    for (new_ms, expected) in [(4500, 0), (4501, 1)] {
        let new = with(Measure::WriteGap, Amount::Ms(new_ms));
        assert_eq!(regressions(&compare(&without_controller, &new, 25).unwrap()), expected, "{new_ms}");
    }
}

#[test]
fn a_drill_that_is_no_longer_run_is_a_regression_and_nothing_run_is_no_pass() {
    let mut skipped = stored();
    skipped.drills.retain(|verdict| verdict.outcome == Outcome::Skipped);
    assert_eq!(regressions(&compare(&stored(), &skipped, 25).unwrap()), 1);
    assert_eq!(skipped.outcome(), Outcome::Failed);
    assert!(compare(&stored(), &Report { drills: Vec::new(), ..stored() }, 25).is_err());
    assert!(compare(&stored(), &Report { short: !skipped.short, ..stored() }, 25).is_err());
}

#[test]
fn a_written_report_is_read_back_unless_its_format_is_newer() {
    let directory = tempfile::tempdir().unwrap();
    files::write(&stored(), directory.path()).unwrap();
    assert_eq!(files::read(directory.path()), Ok(stored()));
    files::write(&Report { format: 2, ..stored() }, directory.path()).unwrap();
    assert!(files::read(directory.path()).unwrap_err().contains("upgrade pgstead"));
}
