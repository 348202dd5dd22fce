//! Makes the answer to "why is it slow?" from the steps of a workload: the causes in order, and the tables and series behind them. Pure.

use super::causes::{Cause, LOCKS, Telling, find_cause, scanning_statement};
use super::figures::Figure;
use super::grid::{FINE_SECONDS, Grid};
use super::sentences::{Naming, Speaker, Tense, meaning_of, quoted, time};
use super::workload::{StatementLoad, Workload};
use crate::view::{
    CauseView, ChangeKind, ChangeView, ComparedFigureView, FigureSeriesView, StatementLoadView, WaitView,
};
use pgstead_types::WallTime;
use pgstead_types::text::counted;
use std::collections::{BTreeMap, BTreeSet};

const CAUSES_MAX: usize = 3;
const CHANGES_NAMED_MAX: usize = 3;
const WAITS_MAX: usize = 8;
const STATEMENTS_MAX: usize = 10;
/// A statement with a smaller share of the time explains nothing.
const PERCENT_MIN: f64 = 0.5;
/// A change this shortly before a cause is named with it.
const RELATED_MS: i64 = 2 * 60_000;

/// A range of time as the nodes have kept it.
pub(crate) struct Period {
    pub grid: Grid,
    /// The steps in which sessions worked, oldest first.
    pub steps: Vec<Workload>,
    /// The ordinary series on the same grid. A step with a value was sampled, so it was idle if it has no workload.
    pub series: Vec<(Figure, Vec<Option<f64>>)>,
}

pub(crate) struct Change {
    pub at: WallTime,
    pub kind: ChangeKind,
    /// `None` for a change of the whole cluster.
    pub database: Option<String>,
    pub text: String,
}

/// The names that a remedy's commands need.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub cluster: &'a str,
    pub member: Option<&'a str>,
}

/// A figure's name, title and unit, and its value for a workload. The value of a rate is its amount, which is divided by the time.
struct Gauge(&'static str, &'static str, &'static str, Reading);

enum Reading {
    Rate(fn(&Workload) -> f32),
    Mean(fn(&Workload) -> Option<f32>),
}

const GAUGES: [Gauge; 6] = [
    Gauge("active_sessions", "Active sessions", "count", Reading::Rate(Workload::session_seconds)),
    Gauge("lock_sessions", "Waiting for a lock", "count", Reading::Rate(|load| load.waits.seconds_in(LOCKS))),
    Gauge("host_cpu_percent", "CPU of the host", "percent", Reading::Mean(|load| percent(load, load.host.cpu_used))),
    Gauge(
        "member_cpu_percent",
        "CPU of this Postgres",
        "percent",
        Reading::Mean(|load| percent(load, load.host.cpu_of_member)),
    ),
    Gauge("disk_latency_ms", "Disk latency", "milliseconds", Reading::Mean(|load| load.host.disk_latency_ms())),
    Gauge("commit_latency_ms", "Commit latency", "milliseconds", Reading::Mean(|load| load.host.commit_ms())),
];

fn percent(load: &Workload, used: Option<f32>) -> Option<f32> {
    Some((100.0 * used? / load.host.cpus?).min(100.0))
}

fn rounded(value: f32) -> f64 {
    super::merge::rounded(value.into())
}

impl Gauge {
    fn value(&self, load: &Workload, seconds: f32) -> Option<f64> {
        let value = match self.3 {
            Reading::Rate(amount) => (seconds > 0.0).then(|| amount(load) / seconds),
            Reading::Mean(mean) => mean(load),
        };
        value.map(rounded)
    }
}

impl Period {
    fn step_ms(&self) -> i64 {
        i64::from(self.grid.step_seconds) * 1000
    }

    /// The sampled time of each step. The last step may not be over.
    fn seconds_of_steps(&self, now: WallTime) -> impl Iterator<Item = (WallTime, f32)> {
        self.grid.times().enumerate().map(move |(index, at)| {
            let is_sampled = self.series.iter().any(|(_, values)| values.get(index).is_some_and(Option::is_some));
            let passed_ms = (now.0 - at.0).clamp(i64::from(FINE_SECONDS) * 1000, self.step_ms());
            (at, if is_sampled { passed_ms as f32 / 1000.0 } else { 0.0 })
        })
    }

    pub fn sampled_seconds(&self, now: WallTime) -> f32 {
        let covered: f32 = self.steps.iter().map(|step| step.seconds).sum();
        self.seconds_of_steps(now).map(|(_, seconds)| seconds).sum::<f32>().max(covered)
    }

    pub fn charts(&self, now: WallTime) -> Vec<FigureSeriesView> {
        let idle = Workload::default();
        let chart = |gauge: &Gauge| {
            let value = |(at, seconds): (WallTime, f32)| {
                let step =
                    self.steps.binary_search_by_key(&at, |step| step.at).map_or(&idle, |index| &self.steps[index]);
                gauge.value(step, seconds.max(step.seconds))
            };
            let values = self.seconds_of_steps(now).map(value).collect();
            FigureSeriesView { name: gauge.0.into(), title: gauge.1.into(), unit: gauge.2.into(), values }
        };
        GAUGES.iter().map(chart).collect()
    }

    /// The most telling first. Among equals, the cause that has cost the most time leads, and one that goes on counts threefold.
    /// `latest` is the newest sample, if it is fresh. A long step says neither whether a cause goes on, nor shows one that has just begun.
    pub fn causes(
        &self,
        changes: &[Change],
        latest: Option<&Workload>,
        subject: Subject<'_>,
        now: WallTime,
    ) -> Vec<CauseView> {
        let mut steps_of: BTreeMap<Cause, Vec<&Workload>> = BTreeMap::new();
        for step in &self.steps {
            find_cause(step).into_iter().for_each(|cause| steps_of.entry(cause).or_default().push(step));
        }
        // A table stays bloated after the old transaction has ended.
        let bloated = steps_of.get(&Cause::DeadRows).into_iter().flatten().filter_map(|step| scanning_statement(step));
        for id in BTreeSet::from_iter(bloated.map(|statement| statement.id)) {
            let mut aftermath = steps_of.remove(&Cause::MorePages(id)).unwrap_or_default();
            let steps = steps_of.entry(Cause::DeadRows).or_default();
            steps.append(&mut aftermath);
            steps.sort_by_key(|step| step.at);
        }
        let present = latest.and_then(find_cause);
        if let Some(cause) = present {
            steps_of.entry(cause).or_insert_with(|| Vec::from_iter(latest));
        }
        let rank = |(cause, steps): (Cause, Vec<&Workload>)| {
            let until = WallTime(steps.last().map_or(0, |last| last.at.0) + self.step_ms()).min(now);
            let tense = if present == Some(cause) { Tense::Present } else { Tense::Past };
            let telling = match cause.telling() {
                Telling::Standing if 2 * steps.len() < self.grid.steps as usize => Telling::Change,
                telling => telling,
            };
            let load = Workload::sum(steps);
            let cost = load.session_seconds().max(load.seconds) * if tense == Tense::Present { 3.0 } else { 1.0 };
            (telling, cost, Episode { cause, load, until, tense })
        };
        let mut ranked = Vec::from_iter(steps_of.into_iter().map(rank));
        ranked.sort_by(|one, other| other.0.cmp(&one.0).then(other.1.total_cmp(&one.1)));
        // An ordinary description adds nothing to another cause.
        let kept = ranked.iter().enumerate().filter(|(index, one)| *index == 0 || one.0 != Telling::Ordinary);
        kept.take(CAUSES_MAX).map(|(_, one)| one.2.view(changes, subject, self.grid)).collect()
    }
}

/// The steps that have one cause.
struct Episode {
    cause: Cause,
    load: Workload,
    until: WallTime,
    tense: Tense,
}

impl Episode {
    /// Such as `It began right after X`. A cause in the first step may be much older than any listed change.
    fn hint(&self, changes: &[Change], grid: Grid) -> Option<String> {
        let (began, step_ms) = (self.load.at, i64::from(grid.step_seconds) * 1000);
        // A migration that was blocked ends after its pile-up.
        if began <= grid.from || self.cause.telling() == Telling::Ordinary || matches!(self.cause, Cause::Blocked(_)) {
            return None;
        }
        let database = self.load.statements.first().map(|statement| &statement.database);
        let near = (began.0 - RELATED_MS.max(step_ms))..(began.0 + step_ms);
        let is_related = |change: &&Change| {
            near.contains(&change.at.0) && change.database.as_ref().is_none_or(|changed| Some(changed) == database)
        };
        let related = Vec::from_iter(changes.iter().filter(is_related).rev());
        let last = related.first()?;
        // The statements of one step have the same time, so any of them can be the last.
        let named = related.iter().take_while(|change| change.at == last.at).take(CHANGES_NAMED_MAX);
        let mut named = Vec::from_iter(named.map(|change| change.in_words().to_string()));
        let others = related.len() - named.len();
        named.extend((others > 0).then(|| counted(others, "other change", "other changes")));
        let lead = match began.0 - last.at.0 {
            _ if step_ms > RELATED_MS => "around the time of".to_string(),
            ms if ms > step_ms => format!("{} after", time(ms as f32)),
            _ => "right after".to_string(),
        };
        Some(format!("It began {lead} {}", named.join(" and ")))
    }

    fn view(&self, changes: &[Change], subject: Subject<'_>, grid: Grid) -> CauseView {
        let Self { cause, load, until, tense } = self;
        let speaker = Speaker { load, naming: Naming::ByText, tense: *tense };
        let hint = self.hint(changes, grid).map(|hint| format!(". {hint}"));
        let sentence = capitalised(&speaker.sentence(*cause)) + &hint.unwrap_or_default();
        let Subject { cluster, member } = subject;
        let target = member.map_or_else(|| cluster.to_string(), |member| format!("--member {member} {cluster}"));
        CauseView {
            code: cause.code().into(),
            sentence: sentence + ".",
            remedy: speaker.remedy(*cause, cluster, &target),
            from: load.at.to_string(),
            until: (*tense == Tense::Past).then(|| until.to_string()),
        }
    }
}

/// The statements that have changed the schema or the planner's statistics.
pub(crate) fn schema_changes(steps: &[Workload]) -> impl Iterator<Item = Change> {
    let all = steps.iter().flat_map(|step| &step.changes);
    all.map(|one| Change {
        at: one.at,
        kind: ChangeKind::Schema,
        database: Some(one.database.clone()),
        text: quoted(&one.text),
    })
}

impl Change {
    fn in_words(&self) -> &str {
        match self.kind {
            ChangeKind::Schema => &self.text,
            ChangeKind::Settings => "a change of the cluster's settings",
            ChangeKind::Leader => "a change of leader",
        }
    }

    pub fn view(&self) -> ChangeView {
        ChangeView { at: self.at.to_string(), kind: self.kind, text: self.text.clone() }
    }
}

fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

/// A figure's name, title and unit, with its value.
type Named = ([&'static str; 3], Option<f64>);

/// A period as a whole.
pub(crate) struct Total<'a> {
    period: &'a Period,
    pub load: Workload,
    seconds: f32,
}

impl<'a> Total<'a> {
    pub fn of(period: &'a Period, now: WallTime) -> Self {
        Self { period, load: Workload::sum(&period.steps), seconds: period.sampled_seconds(now) }
    }

    fn rate(&self, amount: f32) -> f64 {
        rounded(amount / self.seconds.max(1.0))
    }

    pub fn waits(&self) -> Vec<WaitView> {
        let all = self.load.waits.seconds();
        let view = |(event, seconds): (&str, f32)| WaitView {
            event: event.into(),
            meaning: meaning_of(event).into(),
            sessions: self.rate(seconds),
            percent: rounded(100.0 * seconds / all),
        };
        self.load.waits.longest_first().into_iter().take(WAITS_MAX).map(view).collect()
    }

    pub fn statements(&self, yesterday: &Self) -> Vec<StatementLoadView> {
        let all = self.load.session_seconds().max(f32::MIN_POSITIVE);
        let view = |one: &StatementLoad| {
            let earlier = yesterday.load.statement(one.id);
            StatementLoadView {
                query_id: one.id.1.to_string(),
                database: one.database.clone(),
                text: if one.text.is_empty() { format!("(queryid {})", one.id.1) } else { one.text.clone() },
                percent: rounded(100.0 * one.seconds() / all),
                main_wait: one.waits.longest_first().first().map(|(event, _)| event.to_string()),
                calls_per_second: self.rate(one.calls),
                mean_ms: one.per_call(one.total_ms).map(rounded),
                blocks_per_call: one.per_call(one.blocks).map(rounded),
                blocks_read_per_call: one.per_call(one.blocks_read).map(rounded),
                usual_mean_ms: one.usual.map(|usual| rounded(usual.call_ms)),
                yesterday_calls_per_second: earlier.map(|then| yesterday.rate(then.calls)),
                yesterday_mean_ms: earlier.and_then(|then| then.per_call(then.total_ms)).map(rounded),
            }
        };
        self.load.statements.iter().take(STATEMENTS_MAX).map(view).filter(|one| one.percent >= PERCENT_MIN).collect()
    }

    fn figures(&self) -> impl Iterator<Item = Named> {
        let gauges = GAUGES.iter().map(|gauge| ([gauge.0, gauge.1, gauge.2], gauge.value(&self.load, self.seconds)));
        gauges.chain(self.period.series.iter().map(|(figure, values)| {
            let value = figure.merge.of(values.iter().flatten().copied()).map(super::merge::rounded);
            ([figure.name, figure.title, figure.unit], value)
        }))
    }

    /// Both periods have the same series.
    pub fn compared_with(&self, yesterday: &Self) -> Vec<ComparedFigureView> {
        let view = |(([name, title, unit], value), (_, then)): (Named, Named)| {
            // Small figures double by chance.
            let least = match unit {
                "percent" | "per_second" => 10.0,
                "bytes_per_second" => 100_000.0,
                _ => 1.0,
            };
            let differs =
                value.zip(then).is_some_and(|(one, other)| one.max(other) >= (2.0 * one.min(other)).max(least));
            ComparedFigureView {
                name: name.into(),
                title: title.into(),
                unit: unit.into(),
                value,
                yesterday: then,
                differs,
            }
        };
        self.figures().zip(yesterday.figures()).map(view).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::causes::tests::{block, calm, slow_down};
    use crate::history::figures::FIGURES;
    use crate::history::workload::{OldTransaction, SchemaChange};

    const NOW: WallTime = WallTime(900_000);
    const APP: Subject = Subject { cluster: "app", member: None };

    /// Fifteen minutes, of which `change` gets each step with its number.
    fn period(change: impl Fn(usize, &mut Workload)) -> Period {
        let grid = Grid { from: WallTime(0), step_seconds: 10, steps: 90 };
        let mut steps = Vec::from_iter(grid.times().map(|at| Workload { at, ..calm() }));
        steps.iter_mut().enumerate().for_each(|(number, step)| change(number, step));
        Period { grid, steps, series: vec![(FIGURES[0], vec![Some(100.0); 90])] }
    }

    #[test]
    fn a_short_incident_leads_ten_minutes_later_although_another_trouble_never_ends() {
        let period = period(|number, step| match number {
            20..24 => block(step, "ClientRead"),
            _ => step.logins = 500.0,
        });
        let causes = period.causes(&[], period.steps.last(), APP, NOW);
        assert_eq!(Vec::from_iter(causes.iter().map(|cause| cause.code.as_str())), ["blocked", "reconnects"]);
        assert_eq!(causes[0].sentence, "One idle transaction (pid 398) blocked 13 sessions for 40 s.");
        assert!(causes[0].until.is_some() && causes[1].until.is_none());
        // The pid may be another session's by now.
        assert!(!causes[0].remedy.contains("398"));
    }

    #[test]
    fn a_cause_names_only_a_change_just_before_it_in_its_database_and_none_if_it_is_older_than_the_range() {
        let sentence = |slow_from| {
            let period = period(|number, step| {
                for (_, database) in
                    [(0, "app"), (57, "app"), (59, "other"), (70, "app")].iter().filter(|it| it.0 == number)
                {
                    let text = format!("DROP INDEX number_{number}");
                    step.changes.push(SchemaChange { at: step.at, database: database.to_string(), text });
                }
                if number >= slow_from {
                    slow_down(step, 50.0, 500.0);
                }
            });
            period.causes(&Vec::from_iter(schema_changes(&period.steps)), None, APP, NOW).remove(0).sentence
        };
        assert!(
            sentence(60).ends_with("instead of 4. It began 30 s after `DROP INDEX number_57`."),
            "{}",
            sentence(60)
        );
        assert!(sentence(0).ends_with("instead of 4."), "{}", sentence(0));
    }

    #[test]
    fn a_cause_names_each_change_of_the_last_step_before_it() {
        let period = period(|number, step| {
            for (_, text) in [(58, "A"), (60, "B"), (60, "C")].into_iter().filter(|it| it.0 == number) {
                step.changes.push(SchemaChange { at: step.at, database: "app".into(), text: text.into() });
            }
            if number >= 60 {
                slow_down(step, 50.0, 500.0);
            }
        });
        let sentence = period.causes(&Vec::from_iter(schema_changes(&period.steps)), None, APP, NOW).remove(0).sentence;
        assert!(sentence.ends_with("It began right after `C` and `B` and 1 other change."), "{sentence}");
    }

    #[test]
    fn the_bloat_that_an_old_transaction_leaves_counts_for_it() {
        let old = OldTransaction { pid: 9, database: "app".into(), age_ms: 9e4, xids: 5000 };
        let period = period(|number, step| {
            slow_down(step, 50.0, 500.0);
            step.old_transaction = (number < 3).then(|| old.clone());
        });
        assert_eq!(Vec::from_iter(period.causes(&[], None, APP, NOW).into_iter().map(|it| it.code)), ["dead_rows"]);
    }

    #[test]
    fn only_the_newest_sample_says_what_goes_on() {
        let (mut period, mut latest) = (period(|_, step| block(step, "ClientRead")), calm());
        period.steps.drain(..89);
        slow_down(&mut latest, 50.0, 500.0);
        let causes = period.causes(&[], Some(&latest), APP, NOW);
        let goes_on = Vec::from_iter(causes.iter().map(|cause| (cause.code.as_str(), cause.until.is_none())));
        assert_eq!(goes_on, [("more_pages", true), ("blocked", false)]);
        assert!(!causes[1].remedy.contains("cancel") && causes[1].remedy.contains("`worker` that ran `UPDATE orders"));
    }

    #[test]
    fn an_idle_step_is_zero_and_a_step_without_a_sample_is_a_gap() {
        let mut period = period(|_, _| ());
        period.steps.truncate(1);
        period.series[0].1[2] = None;
        assert_eq!(period.charts(NOW)[0].values[..3], [Some(0.1), Some(0.0), None]);
        assert!(period.causes(&[], None, APP, NOW).is_empty());
    }

    #[test]
    fn figures_and_statements_are_compared_with_yesterdays() {
        let (today, yesterday) = (period(|_, step| slow_down(step, 50.0, 1.0)), period(|_, _| ()));
        let (today, yesterday) = (Total::of(&today, NOW), Total::of(&yesterday, NOW));
        let differing = Vec::from_iter(today.compared_with(&yesterday).into_iter().filter(|figure| figure.differs));
        assert_eq!((differing.len(), differing[0].value, differing[0].yesterday), (1, Some(5.0), Some(0.1)));
        let statement = &today.statements(&yesterday)[0];
        assert_eq!((statement.mean_ms, statement.yesterday_mean_ms), (Some(50.0), Some(1.0)));
    }
}
