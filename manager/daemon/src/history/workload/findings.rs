//! Raises a finding for a trouble that lasts. Pure. A message names a statement only by its `queryid`, because findings reach every node.

use pgstead_api::history::causes::{Cause, find_cause};
use pgstead_api::history::sentences::{Naming, Speaker, Tense};
use pgstead_api::history::workload::Workload;
use pgstead_types::{Finding, FindingCode};

/// A cause must explain this many samples, which are five minutes. A batch job or a checkpoint is over by then.
const SAMPLES_MIN: u32 = 30;
/// A cause is over after this many samples in a row without it.
const MISSES_MAX: u32 = 6;
const BLOCKED_MIN: u32 = 3;
const BLOCKED_MS_MIN: f32 = 20_000.0;
const OLD_MS_MIN: f32 = 15.0 * 60_000.0;
/// With fewer later transactions, there are too few dead rows to matter.
const OLD_XIDS_MIN: u32 = 100_000;

struct Streak {
    cause: Cause,
    load: Workload,
    samples: u32,
    misses: u32,
}

#[derive(Default)]
pub struct Troubles {
    streak: Option<Streak>,
}

fn speaker(load: &Workload) -> Speaker<'_> {
    Speaker { load, naming: Naming::ById, tense: Tense::Present }
}

/// The finding for a cause that lasts. A database that merely uses the CPUs that it has gets none.
fn finding_for(cause: Cause, load: &Workload) -> Option<Finding> {
    let message = || speaker(load).sentence(cause);
    let host = load.host;
    let others = host.cpu_used.zip(host.cpu_of_member).map(|(used, own)| used - own);
    let is_starved = load.slowdown() >= Some(2.0) || others.zip(host.cpus).is_some_and(|(used, all)| used >= 0.8 * all);
    match cause {
        Cause::MorePages(_) | Cause::Slower(_) => Some(Finding::warning(FindingCode::StatementSlower, message())),
        Cause::DeadRows => Some(Finding::warning(FindingCode::OldTransaction, message())),
        Cause::HostCpu | Cause::CpuLimit if is_starved => Some(Finding::warning(FindingCode::ShortOfCpu, message())),
        Cause::SlowDisk => Some(Finding::warning(FindingCode::ShortOfDisk, message())),
        _ => None,
    }
}

impl Troubles {
    /// Takes each sample in turn. An idle one is an empty workload.
    pub fn note(&mut self, sample: &Workload) -> Vec<Finding> {
        let cause = find_cause(sample);
        self.follow(cause.filter(|cause| finding_for(*cause, sample).is_some()), sample);
        let mut found = Vec::new();
        if let Some(Streak { cause, load, samples: SAMPLES_MIN.., .. }) = &self.streak {
            found.extend(finding_for(*cause, load));
        }
        let is_large =
            sample.pile_up.as_ref().is_some_and(|it| it.blocked >= BLOCKED_MIN && it.waited_ms >= BLOCKED_MS_MIN);
        // A commit that waits for a standby has the finding `commits_wait`.
        if let Some(cause @ Cause::Blocked(_)) = cause.filter(|_| is_large) {
            found.push(Finding::warning(FindingCode::LockPileUp, speaker(sample).sentence(cause)));
        }
        let is_old =
            sample.old_transaction.as_ref().is_some_and(|it| it.age_ms >= OLD_MS_MIN && it.xids >= OLD_XIDS_MIN);
        if is_old && found.iter().all(|finding| finding.code != FindingCode::OldTransaction) {
            found.push(Finding::warning(FindingCode::OldTransaction, speaker(sample).old_transaction()));
        }
        found
    }

    fn follow(&mut self, cause: Option<Cause>, sample: &Workload) {
        match &mut self.streak {
            Some(streak) if Some(streak.cause) == cause => {
                streak.load = Workload::sum([&streak.load, sample]);
                (streak.samples, streak.misses) = (streak.samples.saturating_add(1), 0);
            }
            Some(streak) if streak.misses < MISSES_MAX.min(streak.samples) => streak.misses += 1,
            _ => self.streak = cause.map(|cause| Streak { cause, load: sample.clone(), samples: 1, misses: 0 }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::history::workload::{HostLoad, OldTransaction, PileUp, StatementLoad, Usual};

    fn sample(call_ms: f32) -> Workload {
        let statement = StatementLoad {
            text: "SELECT 'secret'".into(),
            calls: 1000.0,
            total_ms: 1000.0 * call_ms,
            usual: Some(Usual { call_ms: 5.0, ..Usual::default() }),
            ..StatementLoad::default()
        };
        let (executed_ms, usually_ms) = (statement.total_ms, 5000.0);
        Workload { seconds: 10.0, statements: vec![statement], executed_ms, usually_ms, ..Workload::default() }
    }

    fn after(troubles: &mut Troubles, count: u32, sample: &Workload) -> Vec<FindingCode> {
        let found = (0..count).map(|_| troubles.note(sample)).last().unwrap();
        assert!(found.iter().all(|finding| !finding.message.contains("secret")), "{found:?}");
        found.into_iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn a_slower_statement_is_told_after_five_minutes_and_until_a_minute_after_its_end() {
        let troubles = &mut Troubles::default();
        assert_eq!(after(troubles, 29, &sample(50.0)), [""; 0]);
        assert_eq!(after(troubles, 1, &sample(50.0)), ["statement_slower"]);
        assert_eq!(after(troubles, 6, &sample(5.0)), ["statement_slower"]);
        assert_eq!(after(troubles, 1, &Workload::default()), [""; 0]);
    }

    #[test]
    fn a_full_host_or_a_slow_disk_is_told_only_if_it_does_harm() {
        let full = HostLoad { cpus: Some(4.0), cpu_used: Some(4.0), cpu_of_member: Some(3.0), ..HostLoad::default() };
        let on_full = |call_ms| after(&mut Troubles::default(), 360, &Workload { host: full, ..sample(call_ms) });
        assert_eq!((on_full(5.0), on_full(12.0)), (vec![], vec![FindingCode::ShortOfCpu]));
        let mut slow = Workload { host: HostLoad { disk_ms: Some(40.0), ..HostLoad::default() }, ..sample(5.0) };
        assert_eq!(after(&mut Troubles::default(), 30, &slow), [""; 0]);
        slow.waits.add("IO:DataFileRead", 5.0);
        assert_eq!(after(&mut Troubles::default(), 30, &slow), ["short_of_disk"]);
    }

    #[test]
    fn only_large_pile_ups_and_old_transactions_with_later_writes_are_told() {
        let told = |blocked, waited_ms, xids| {
            let pile_up = Some(PileUp { blocked, waited_ms, ..PileUp::default() });
            let old_transaction = Some(OldTransaction { age_ms: OLD_MS_MIN, xids, ..OldTransaction::default() });
            after(&mut Troubles::default(), 1, &Workload { pile_up, old_transaction, ..sample(5.0) })
        };
        assert_eq!(told(13, 40_000.0, 100_000), ["lock_pile_up", "old_transaction"]);
        assert!(told(2, 40_000.0, 50).is_empty() && told(13, 5000.0, 50).is_empty());
    }
}
