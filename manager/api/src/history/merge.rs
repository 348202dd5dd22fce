//! Makes one series from the answers of several nodes.

use super::figures::Merge;
use super::messages::{MemberSeries, MemberWorkload};
use super::workload::Workload;
use pgstead_types::{MemberId, WallTime};
use std::collections::BTreeMap;

/// The series at position `figure` of the answers. A copy only fills the gaps of its original. If two members led in one step, their
/// values are merged.
pub(crate) fn one_series(all: &[&MemberSeries], figure: usize, merge: Merge, steps: u32) -> Vec<Option<f64>> {
    let mut all = all.to_vec();
    all.sort_by_key(|series| series.copy);
    let at = |step: usize| {
        let mut by_member: BTreeMap<MemberId, f64> = BTreeMap::new();
        for series in &all {
            if let Some(value) = series.values.get(figure).and_then(|values| *values.get(step)?) {
                by_member.entry(series.member).or_insert(value);
            }
        }
        merge.of(by_member.into_values()).map(rounded)
    };
    (0..steps as usize).map(at).collect()
}

/// The steps in which sessions worked, oldest first, each with its statements' texts. A copy only fills the gaps of its original.
pub(crate) fn workloads(mut all: Vec<MemberWorkload>) -> Vec<Workload> {
    all.sort_by_key(|member| member.copy);
    let mut by_time: BTreeMap<WallTime, BTreeMap<MemberId, Workload>> = BTreeMap::new();
    for MemberWorkload { member, steps, .. } in all {
        let mut texts = BTreeMap::new();
        for mut step in steps {
            for statement in &mut step.statements {
                let text = texts.entry(statement.id).or_insert_with(String::new);
                if statement.text.is_empty() {
                    statement.text.clone_from(text);
                } else {
                    text.clone_from(&statement.text);
                }
            }
            by_time.entry(step.at).or_default().entry(member).or_insert(step);
        }
    }
    by_time.values().map(|members| Workload::sum(members.values())).collect()
}

/// A step for which no node has a value stays a gap.
pub(crate) fn sum(all: &[&[Option<f64>]], steps: u32) -> Vec<Option<f64>> {
    let at = |step: usize| all.iter().filter_map(|values| *values.get(step)?).reduce(|sum, value| sum + value);
    (0..steps as usize).map(|step| at(step).map(rounded)).collect()
}

/// Keeps four digits of a fraction. The stored samples have no more.
pub(crate) fn rounded(value: f64) -> f64 {
    let digits = (3.0 - value.abs().log10().floor()).clamp(0.0, 6.0);
    let scale = 10_f64.powi(digits as i32);
    (value * scale).round() / scale
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::ClusterId;

    fn series(member: u128, copy: bool, values: [Option<f64>; 4]) -> MemberSeries {
        let member = MemberId::from_u128(member);
        MemberSeries { cluster: ClusterId::from_u128(1), member, copy, values: vec![values.to_vec()] }
    }

    #[test]
    fn a_copy_fills_gaps_and_a_step_without_samples_stays_a_gap() {
        let copy = series(1, true, [Some(9.0), Some(2.0), None, None]);
        let old = series(1, false, [Some(1.0), None, None, None]);
        let new = series(2, false, [None, Some(4.0), None, Some(0.0)]);
        let merged = one_series(&[&copy, &copy, &old, &new], 0, Merge::Mean, 5);
        assert_eq!(merged, [Some(1.0), Some(3.0), None, Some(0.0), None]);
        assert_eq!(sum(&[old.values[0].as_slice(), new.values[0].as_slice(), &[]], 3), [Some(1.0), Some(4.0), None]);
    }

    #[test]
    fn a_workload_and_its_copies_count_once_and_every_step_gets_the_text() {
        let steps = |times: &[i64]| {
            let step = |at: &i64| Workload { at: WallTime(*at), ..crate::history::causes::tests::calm() };
            MemberWorkload::new(MemberId::from_u128(1), times.len() > 2, times.iter().map(step).collect())
        };
        let (original, copy) = (steps(&[0, 10]), steps(&[0, 10, 20]));
        assert!(copy.steps[2].statements[0].text.is_empty());
        let merged = workloads(vec![copy.clone(), original, copy]);
        assert_eq!(Vec::from_iter(merged.iter().map(|step| step.seconds)), [10.0; 3]);
        assert!(merged.iter().all(|step| step.statements[0].text.starts_with("SELECT")));
    }

    #[test]
    fn fractions_keep_four_digits() {
        assert_eq!([99.899_4, 0.100_001, 123_456.7, 0.0].map(rounded), [99.9, 0.1, 123_457.0, 0.0]);
    }
}
