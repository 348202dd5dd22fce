//! From what the clients and the watch saw to a verdict. Pure.

use super::log::{CommandRun, Lists, Log, Restored};
use super::outages::{longest_false_healthy, longest_outage, refusals};
use super::watch::Watched;
use crate::drill::parts::{Action, Drill};
use crate::load::{Fault, History, Visit};
use crate::measure::{Amount, Measure, millis};
use crate::verdict::record::{Expectation, Outcome, Point, RunSpan, Timeline, UserCommand, Verdict};
use pgstead_types::Tick;
use std::collections::BTreeSet;
use std::time::Duration;

/// A report stays small however long the drill was.
const POINTS_MAX: u64 = 300;
const STEP_MS_MIN: u64 = 200;
const EXAMPLES_MAX: usize = 5;

#[derive(Default)]
pub struct Evidence {
    pub begun: Tick,
    pub ended: Tick,
    pub history: History,
    /// `None` if they could not be read in the end.
    pub lists: Option<Lists>,
    /// The lists of the drill before on the same cluster: as that drill found them, and as they are now.
    pub earlier: Lists,
    pub earlier_now: Lists,
    pub visits: Vec<Visit>,
    pub log: Log,
    pub watched: Watched,
    pub asynchronous: bool,
    /// `None` without a command.
    pub command_failures: Option<usize>,
    pub command: Option<UserCommand>,
    pub command_runs: Vec<CommandRun>,
    pub aborted: Option<String>,
}

/// What is wrong with the data, in words.
#[derive(Default)]
struct Damage {
    lost: Vec<String>,
    anomalies: Vec<String>,
}

/// Whether the cluster has said that it may lose acknowledged commits.
#[derive(Clone, Copy, PartialEq)]
enum Loss {
    Possible,
    Impossible,
}

impl Evidence {
    pub fn judge(mut self, drill: &Drill) -> Verdict {
        let gaps = self.gaps(None);
        for fault in &mut self.log.faults {
            let during = |(from, until): &&(u64, u64)| {
                *until > fault.from_ms && fault.recovered_ms.is_none_or(|end| *from < end)
            };
            fault.write_gap_ms = gaps.iter().filter(during).map(|(from, until)| until - from).max();
        }
        let run_span = |run: &CommandRun| RunSpan {
            from_ms: self.offset_ms(run.begun),
            until_ms: self.offset_ms(run.ended),
            succeeded: run.succeeded,
        };
        let command_runs = self.command_runs.iter().map(run_span).collect();
        let (gap_from_ms, gap_until_ms) = self.longest_gap(None);
        let clients: BTreeSet<usize> = self.history.appends.iter().map(|append| append.client).collect();
        let client_gap =
            clients.into_iter().map(|client| self.longest_gap(Some(client))).map(|(from, until)| until - from).max();
        let is_loss_reported = drill.loss_finding.as_ref().is_some_and(|code| self.watched.findings.contains_key(code));
        let damage = self.lists.as_ref().map(|lists| {
            self.damage(lists, if self.asynchronous || is_loss_reported { Loss::Possible } else { Loss::Impossible })
        });
        let timelines: BTreeSet<_> = self.history.acknowledged().map(|(_, _, stamp, _)| stamp.leadership()).collect();
        // The faults of a group share their recovery. It begins when the last of them has ended.
        let groups = self.log.faults.chunk_by(|one, next| one.recovered_ms == next.recovered_ms);
        let recoveries: Option<Vec<u64>> = groups
            .map(|group| Some(group[0].recovered_ms? - group.iter().map(|fault| fault.until_ms).max()??))
            .collect();
        let expectation = |measure| {
            let measured = match measure {
                Measure::WriteGap => Some(Amount::Ms(gap_until_ms - gap_from_ms)),
                Measure::ClientGap => client_gap.map(Amount::Ms),
                Measure::RowsLost => damage.as_ref().map(|damage| damage.lost.len().into()),
                Measure::Anomalies => damage.as_ref().map(|damage| damage.anomalies.len().into()),
                Measure::Errors => Some(self.history.errors.values().sum::<usize>().into()),
                Measure::Recovery => recoveries.iter().flatten().max().copied().map(Amount::Ms),
                Measure::LeaderChanges => Some(timelines.len().saturating_sub(1).into()),
                Measure::Restore if !drill.has(|action| action == Action::Restore) => return None,
                Measure::Restore => self.log.restores.iter().map(|restored| restored.took.into()).max(),
                Measure::CommandFailures => Some(self.command_failures?.into()),
                Measure::Outage | Measure::FalseHealthy if !drill.has_new_clients() => return None,
                Measure::Outage => {
                    let at = |ms| self.begun + Duration::from_millis(ms);
                    let all = gaps.iter().map(|(from, until)| (at(*from), at(*until))).chain(refusals(&self.visits));
                    Some(longest_outage(all, &self.log.no_safe_way).into())
                }
                Measure::FalseHealthy => Some(longest_false_healthy(&self.visits, &self.watched.said_healthy).into()),
            };
            let limit = drill.limits.get(&measure).filter(|_| !(measure == Measure::RowsLost && is_loss_reported));
            Some(Expectation::new(measure, limit.map(|(most, _)| *most), measured))
        };
        let expectations: Vec<Expectation> = Measure::ALL.into_iter().filter_map(expectation).collect();
        let outcome = match &self.aborted {
            Some(_) => Outcome::Aborted,
            None if expectations.iter().all(|one| one.met) => Outcome::Passed,
            None => Outcome::Failed,
        };
        let length_ms = self.offset_ms(self.ended);
        let step_ms = length_ms.div_ceil(POINTS_MAX).max(STEP_MS_MIN);
        let points = self.points(length_ms, step_ms);
        let Damage { lost, anomalies } = damage.unwrap_or_default();
        let mut lanes: Vec<_> = self.watched.lanes.into_values().collect();
        lanes.sort_by(|one, other| one.node.cmp(&other.node));
        Verdict {
            expectations,
            rows_acknowledged: self.history.acknowledged_count(),
            damage: [lost, anomalies].into_iter().flat_map(|all| all.into_iter().take(EXAMPLES_MAX)).collect(),
            errors: self.history.errors,
            findings: self.watched.findings,
            command: self.command,
            timeline: Timeline {
                length_ms,
                gap_from_ms,
                gap_until_ms,
                faults: self.log.faults,
                lanes,
                command_runs,
                step_ms,
                points,
            },
            ..Verdict::new(drill, outcome, self.aborted)
        }
    }

    fn offset_ms(&self, at: Tick) -> u64 {
        millis(at.min(self.ended).since(self.begun))
    }

    /// Of one client or of all together, from the first acknowledgement on. A gap that had not ended counts until the end.
    fn gaps(&self, client: Option<usize>) -> Vec<(u64, u64)> {
        let own =
            self.history.acknowledged().filter(|(append, ..)| client.is_none_or(|client| append.client == client));
        let times = own.map(|(_, at, _, _)| at).chain([self.ended]);
        let mut times: Vec<u64> = times.map(|at| self.offset_ms(at)).collect();
        times.sort_unstable();
        times.windows(2).map(|pair| (pair[0], pair[1])).collect()
    }

    fn longest_gap(&self, client: Option<usize>) -> (u64, u64) {
        self.gaps(client)
            .into_iter()
            .max_by_key(|(from, until)| until - from)
            .unwrap_or((0, self.offset_ms(self.ended)))
    }

    fn damage(&self, lists: &Lists, loss: Loss) -> Damage {
        let mut damage = Damage::default();
        for (key, list) in &self.earlier {
            let gone = list.iter().filter(|value| !self.earlier_now.get(key).is_some_and(|now| now.contains(value)));
            damage.lost.extend(gone.map(|value| format!("row {value} was there after the round before, and is gone")));
        }
        for fault in self.history.faults(lists) {
            match fault {
                Fault::Lost { .. } => damage.lost.push(fault.to_string()),
                // Clients had seen the commits that such a cluster may lose.
                Fault::NotABeginning { .. } | Fault::Forgotten { .. } if loss == Loss::Possible => {}
                _ => damage.anomalies.push(fault.to_string()),
            }
        }
        for split in self.history.split_brain() {
            let (older, newer, overlap) = (split.older, split.newer, Amount::from(split.overlap));
            damage
                .anomalies
                .push(format!("two primaries: timelines {older} and {newer} both acknowledged for {overlap}"));
        }
        for Restored { after, before, lists, .. } in &self.log.restores {
            for (append, at, ..) in self.history.acknowledged() {
                let value = append.value;
                match lists.get(&append.key).is_some_and(|list| list.contains(&value)) {
                    false if at < *after => damage.lost.push(format!("row {value} is missing in the restored copy")),
                    true if append.begun > *before => {
                        damage.anomalies.push(format!("row {value} is newer than the restored moment"))
                    }
                    _ => {}
                }
            }
        }
        damage
    }

    /// The last, incomplete step is left out: it would look like a drop.
    fn points(&self, length_ms: u64, step_ms: u64) -> Vec<Point> {
        let mut points = vec![Point::default(); (length_ms / step_ms) as usize];
        let step = |at| (self.offset_ms(at) / step_ms) as usize;
        for (append, at, ..) in self.history.acknowledged() {
            let Some(point) = points.get_mut(step(at)) else { continue };
            point.writes += 1;
            point.latency_ms_max = point.latency_ms_max.max(millis(at.since(append.begun)).max(1));
        }
        for (at, lag) in &self.watched.lag {
            let Some(point) = points.get_mut(step(*at)) else { continue };
            point.lag_bytes_max = point.lag_bytes_max.max(lag.0);
        }
        points
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::file::parse;
    use crate::load::{self, Append, Stamp};

    /// Rows 1, 2 and 3 are acknowledged at 100, 200 and 900 ms, and the drill ends at 1 s.
    fn evidence() -> Evidence {
        let append = |(value, ms): (i64, u64)| {
            let stamp = Stamp { major: 15, timeline: 2, member: "a".into() };
            let outcome = load::Outcome::Acknowledged { at: Tick::from_millis(ms), stamp, list: (1..=value).collect() };
            Append { key: 0, value, client: 0, begun: Tick::from_millis(ms - 10), outcome }
        };
        let history = History { appends: (1..).zip([100, 200, 900]).map(append).collect(), ..History::default() };
        Evidence {
            ended: Tick::from_millis(1000),
            history,
            lists: Some([(0, vec![1, 2, 3])].into()),
            ..Evidence::default()
        }
    }

    fn missed(evidence: Evidence, expect: &str) -> Vec<Measure> {
        let verdict =
            evidence.judge(&parse("mine", &format!("[[fault]]\ndo = 'restore'\n[expect]\n{expect}")).unwrap());
        let missed: Vec<Measure> = verdict.missed().map(|one| one.measure).collect();
        assert_eq!(verdict.outcome == Outcome::Passed, missed.is_empty());
        missed
    }

    #[test]
    fn a_gap_is_held_against_its_limit_also_if_it_never_ended() {
        assert_eq!(missed(evidence(), "write_gap = '700ms'"), []);
        assert_eq!(missed(evidence(), "write_gap = '699ms'"), [Measure::WriteGap]);
        assert_eq!(
            missed(Evidence { ended: Tick::from_millis(1601), ..evidence() }, "write_gap = '700ms'"),
            [Measure::WriteGap]
        );
    }

    #[test]
    fn each_fault_gets_the_longest_gap_that_touches_it() {
        let fault = |(from_ms, end): (u64, u64)| {
            let times = serde_json::json!({ "action": "restart", "nodes": [], "from_ms": from_ms, "until_ms": end, "recovered_ms": end });
            serde_json::from_value(times).unwrap()
        };
        let log = Log { faults: [(110, 190), (500, 950)].map(fault).into(), ..Log::default() };
        let verdict = Evidence { log, ..evidence() }.judge(&parse("mine", "[[fault]]\ndo = 'restart'").unwrap());
        let gaps: Vec<_> = verdict.timeline.faults.iter().map(|fault| fault.write_gap_ms).collect();
        assert_eq!(gaps, [Some(100), Some(700)]);
    }

    #[test]
    fn the_recovery_from_a_group_begins_when_its_last_fault_ends() {
        let fault = |until_ms: u64| {
            let times = serde_json::json!({ "action": "kill-host", "nodes": [], "from_ms": 0, "until_ms": until_ms, "recovered_ms": 900 });
            serde_json::from_value(times).unwrap()
        };
        let group = || Evidence { log: Log { faults: [700, 100].map(fault).into(), ..Log::default() }, ..evidence() };
        assert_eq!(missed(group(), "recovery = '200ms'"), []);
        assert_eq!(missed(group(), "recovery = '199ms'"), [Measure::Recovery]);
    }

    #[test]
    fn what_was_not_measured_is_not_met() {
        let unread = Evidence { lists: None, ..evidence() };
        assert_eq!(missed(unread, "recovery = '1m'"), [Measure::RowsLost, Measure::Anomalies, Measure::Recovery]);
    }

    #[test]
    fn only_an_asynchronous_cluster_loses_a_row_without_an_anomaly() {
        let lost = |asynchronous| Evidence { lists: Some([(0, vec![1, 2])].into()), asynchronous, ..evidence() };
        assert_eq!(missed(lost(true), ""), [Measure::RowsLost]);
        assert_eq!(missed(lost(true), "rows_lost = 1"), []);
        assert_eq!(missed(lost(false), "rows_lost = 1"), [Measure::Anomalies]);
    }

    #[test]
    fn a_row_of_the_round_before_must_stay() {
        let with = |now: &[i64]| Evidence {
            earlier: [(-1, vec![8, 9])].into(),
            earlier_now: [(-1, now.to_vec())].into(),
            ..evidence()
        };
        assert_eq!(missed(with(&[8, 9]), ""), []);
        assert_eq!(missed(with(&[8]), ""), [Measure::RowsLost]);
    }

    #[test]
    fn a_loss_passes_only_with_the_finding_that_the_drill_names() {
        let outcome = |code: &str| {
            let watched = Watched { findings: [(code.to_string(), String::new())].into(), ..Watched::default() };
            let drill = parse("mine", "loss_finding = 'gone'\n[[fault]]\ndo = 'restart'").unwrap();
            let verdict = Evidence { lists: Some([(0, vec![1, 2])].into()), watched, ..evidence() }.judge(&drill);
            (verdict.outcome, verdict.measured(Measure::RowsLost))
        };
        assert_eq!(outcome("gone"), (Outcome::Passed, Some(Amount::Count(1))));
        assert_eq!(outcome("no_quorum").0, Outcome::Failed);
    }

    #[test]
    fn an_outage_is_that_of_open_sessions_or_of_new_clients_while_a_safe_way_exists() {
        let at = Tick::from_millis;
        let excused =
            || Evidence { log: Log { no_safe_way: vec![(at(200), at(600))], ..Log::default() }, ..evidence() };
        assert_eq!(missed(evidence(), "outage = '300ms'"), [Measure::Outage]);
        assert_eq!(missed(excused(), "outage = '300ms'"), []);
        let mut refused =
            Evidence { visits: vec![Visit { begun: at(500), ended: at(1000), committed: false }], ..excused() };
        refused.watched.said_healthy = vec![(at(0), true), (at(1000), true)];
        assert_eq!(
            missed(refused, "outage = '300ms'\nfalse_healthy = '499ms'"),
            [Measure::Outage, Measure::FalseHealthy]
        );
    }

    #[test]
    fn a_restored_copy_must_end_at_its_moment() {
        let restored = |list: &[i64]| {
            let (after, before, took) = (Tick::from_millis(500), Tick::from_millis(502), Duration::from_secs(2));
            let restores = vec![Restored { after, before, took, lists: [(0, list.to_vec())].into() }];
            Evidence { log: Log { restores, ..Log::default() }, ..evidence() }
        };
        assert_eq!(missed(restored(&[1, 2]), "restore = '1s'"), [Measure::Restore]);
        assert_eq!(missed(restored(&[1]), ""), [Measure::RowsLost]);
        assert_eq!(missed(restored(&[1, 2, 3]), ""), [Measure::Anomalies]);
    }
}
