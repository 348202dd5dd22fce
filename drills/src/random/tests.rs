//! What the draw promises of every round, and the sums of the summary.

use super::kinds::Kind;
use super::round::{Needs, Round, deck, stage};
use super::summary::Summary;
use crate::drill::file::parse;
use crate::drill::groups::groups;
use crate::drill::parts::{Action, Aim, Drill};
use crate::drill::signals::SIGNALS;
use crate::measure::{Amount, Measure};
use crate::verdict::record::{Expectation, Outcome, Verdict};
use std::collections::BTreeSet;

fn drills(seed: u64, rounds: u32) -> impl Iterator<Item = Drill> {
    (1..=rounds).map(move |number| parse("mine", &Round::draw(seed, number, &[]).text).unwrap())
}

#[test]
fn a_round_depends_only_on_its_seed_and_number() {
    let texts = |seed| (1..=30).map(|number| Round::draw(seed, number, &[]).text).collect::<Vec<_>>();
    let faults = |seed| texts(seed).iter().map(|text| text.split_once('\n').unwrap().1).collect::<String>();
    assert_eq!(Round::draw(7, 30, &[]).text, texts(7)[29]);
    assert_ne!(faults(7), faults(8));
}

#[test]
fn each_pass_deals_every_kind_in_another_order() {
    let size = deck().len() as u32;
    let pass = |first: u32| (first..first + size).map(|number| Round::draw(3, number, &[]).kind).collect::<Vec<_>>();
    let [mut first, mut second] = [pass(1), pass(1 + size)];
    assert_ne!(first, second);
    first.sort();
    second.sort();
    assert_eq!([first, second], [deck(), deck()]);
}

#[test]
fn every_round_is_one_group_that_can_pass_on_the_shared_cluster() {
    let shared = stage(Needs::Root);
    assert!(shared.needs_root() && !stage(Needs::Nothing).needs_root());
    for number in 1..=1000 {
        let round = Round::draw(1, number, &[]);
        let drill = round.drill().unwrap_or_else(|mistake| panic!("{mistake}\n{}", round.text));
        assert!(groups(&drill.faults).count() == 1 && drill.spec == shared.spec, "{}", round.text);
    }
}

/// pgstead cannot know what a standby has forgotten, and would elect without the leader's copy.
#[test]
fn a_standby_never_forgets_commits_while_only_the_leader_is_away() {
    let forgets = |action| matches!(action, Action::LoseWal | Action::OlderDisk);
    let chosen: Vec<Drill> = drills(2, 500).filter(|drill| drill.has(forgets)).collect();
    assert!(chosen.len() > 30);
    for drill in chosen {
        let [killed, damaged] = &drill.faults[..] else { panic!("{drill:?}") };
        assert!(killed.on == damaged.on || killed.on == [Aim::All], "{drill:?}");
    }
}

#[test]
fn a_long_run_sends_every_signal_and_hits_every_process() {
    let sent: Vec<_> = drills(4, 2000).flat_map(|drill| drill.faults).filter_map(|fault| fault.signal).collect();
    let names: BTreeSet<String> = sent.iter().map(|sent| sent.name.into()).collect();
    let processes: BTreeSet<String> = sent.iter().map(|sent| sent.process.to_string()).collect();
    assert_eq!((names.len(), processes.len()), (SIGNALS.len(), 12));
}

#[test]
fn only_a_fault_beside_a_stalled_disk_may_cause_a_longer_outage() {
    let outage = |number| Round::draw(303, number, &[]).drill().unwrap().limits[&Measure::Outage].0;
    assert_eq!([5, 6].map(outage), [Amount::Ms(20_000), Amount::Ms(45_000)]);
    assert!((1..=1000).map(outage).filter(|most| *most != Amount::Ms(20_000)).count() < 20);
}

#[test]
fn the_file_of_a_round_has_the_expectations_of_the_command_line() {
    let expected = ["outage=1500ms", "errors=70"].map(|limit| limit.parse().unwrap());
    let limits = Round::draw(1, 1, &expected).drill().unwrap().limits;
    let most = [Measure::Outage, Measure::Errors, Measure::RowsLost].map(|measure| limits[&measure].0);
    assert_eq!(most, [Amount::Ms(1500), Amount::Count(70), Amount::Count(0)]);
}

#[test]
fn the_summary_keeps_the_longest_time_and_the_file_of_each_failure() {
    let verdict = |outcome, gap_ms, lost| Verdict {
        expectations: [(Measure::WriteGap, Amount::Ms(gap_ms)), (Measure::RowsLost, Amount::Count(lost))]
            .map(|(measure, amount)| Expectation::new(measure, None, Some(amount)))
            .into(),
        ..Verdict::new(&stage(Needs::Nothing), outcome, None)
    };
    let mut summary = Summary::default();
    summary.add(Kind::Crash, "first", &verdict(Outcome::Passed, 2000, 0));
    summary.add(Kind::Crash, "second", &verdict(Outcome::Aborted, 1000, 5));
    let table = summary.table(200);
    let row: Vec<&str> = table.lines().find(|line| line.contains("crash")).unwrap().split_whitespace().collect();
    assert_eq!(row, ["crash", "2", "1", "5", "2", "s", "-", "-", "-"]);
    assert_eq!(summary.failures.iter().map(|one| one.drill.as_str()).collect::<Vec<_>>(), ["second"]);
}
