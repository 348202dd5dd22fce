//! Remembers each statement's counters, its text and its usual cost, and turns the growth of the counters into a step. Pure.

use super::level::{Learning, Level};
use super::texts::{changes_schema, kept_form};
use crate::history::ring::checksum;
use pgstead_api::history::causes::{SLOWER, SURGE};
use pgstead_api::history::workload::{SchemaChange, StatementLoad, Usual, Workload};
use pgstead_replication::instance::{ActiveGroup, StatementCounters, StatementKey, StatementText};
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::time::Duration;

/// The cost of a call is weighed by calls. A plan that has gone bad stays visible for hours.
const COST: Learning = Learning { weight_min: 10.0, unusual: SLOWER, horizon_seconds: 86_400.0 };
/// The rate is weighed by steps. Traffic changes with the time of day.
const RATE: Learning = Learning { weight_min: 2.0, unusual: SURGE, horizon_seconds: 1800.0 };
/// The weight of an inherited cost. It soon gives way to this host's own, unless those are unusual.
const INHERITED_CALLS: f32 = 100.0;
const NEW_FOR: Duration = Duration::from_secs(1800);
/// After a start or a promotion, every statement appears within this many steps. Those are not new.
const SETTLING_STEPS: u32 = 2;
/// A flood of different statements must not make one answer large. The others get their texts in later steps.
const TEXTS_AT_ONCE: usize = 200;

#[derive(Default)]
struct Known {
    counters: Option<StatementCounters>,
    /// The database and the text. They are asked for when the statement first runs.
    names: Option<(String, String)>,
    changes_schema: bool,
    appeared: Option<Tick>,
    /// The number and the time of the last step in which a call ended.
    ran: Option<(u32, Tick)>,
    call_ms: Level,
    blocks: Level,
    rate: Level,
}

#[derive(Default)]
pub struct Statements {
    known: BTreeMap<StatementKey, Known>,
    /// The steps that had statements.
    steps: u32,
    has_read_counters: bool,
    /// What was usual before this member led, or before this daemon started.
    inherited: BTreeMap<StatementKey, Usual>,
}

/// The statements of the step that is being made.
#[derive(Default)]
pub struct Growth(BTreeMap<StatementKey, StatementLoad>);

impl Known {
    fn usual(&self) -> Option<Usual> {
        let (call_ms, blocks_per_call) = (self.call_ms.usual(COST)?, self.blocks.usual(COST)?);
        Some(Usual { call_ms, blocks_per_call, calls_per_second: self.rate.usual(RATE) })
    }

    fn learn_cost(&mut self, calls: f32, total_ms: f32, blocks: f32, seconds: f32) {
        self.call_ms.learn(total_ms / calls, calls.into(), seconds, COST);
        self.blocks.learn((blocks / calls).max(1.0), calls.into(), seconds, COST);
    }
}

/// `None` if nothing has grown. Counters that have fallen were reset, or Postgres has forgotten one role's part of them.
fn growth_of(before: Option<StatementCounters>, now: StatementCounters) -> Option<StatementLoad> {
    let grown = |counter: fn(&StatementCounters) -> f64| (counter(&now) - before.as_ref().map_or(0.0, counter)) as f32;
    let load = StatementLoad {
        calls: grown(|it| it.calls),
        total_ms: grown(|it| it.total_ms),
        blocks: grown(|it| it.blocks),
        blocks_read: grown(|it| it.blocks_read),
        temp_blocks: grown(|it| it.temp_blocks),
        ..StatementLoad::default()
    };
    let counters = [load.total_ms, load.blocks, load.blocks_read, load.temp_blocks];
    (load.calls > 0.0 && counters.iter().all(|grown| *grown >= 0.0)).then_some(load)
}

impl Statements {
    fn entry(&mut self, key: StatementKey, now: Tick) -> &mut Known {
        let appeared = (self.steps >= SETTLING_STEPS).then_some(now);
        self.known.entry(key).or_insert_with(|| {
            let Some(usual) = self.inherited.remove(&key) else { return Known { appeared, ..Known::default() } };
            let (mut known, calls) = (Known::default(), INHERITED_CALLS);
            known.learn_cost(calls, usual.call_ms * calls, usual.blocks_per_call * calls, 0.0);
            known
        })
    }

    /// Takes the usual costs from the cluster's last steps, oldest first. Otherwise a switchover would seem to cure a slow statement.
    pub fn inherit(&mut self, steps: &[Workload]) {
        let statements = steps.iter().flat_map(|step| &step.statements);
        self.inherited = statements.filter_map(|one| Some((StatementKey(one.id.0, one.id.1), one.usual?))).collect();
    }

    /// The first reading has no growth. It gives the usual costs instead, because Postgres keeps its counters through a restart.
    pub fn count(&mut self, all: Vec<StatementCounters>, now: Tick) -> Growth {
        let (is_first, mut growth) = (!std::mem::replace(&mut self.has_read_counters, true), Growth::default());
        let mut before = std::mem::take(&mut self.known);
        for counters in all {
            if let Some(known) = before.remove(&counters.key) {
                self.known.insert(counters.key, known);
            }
            let known = self.entry(counters.key, now);
            let Some(load) = growth_of(known.counters.replace(counters), counters) else { continue };
            if is_first {
                known.appeared = None;
                known.learn_cost(load.calls, load.total_ms, load.blocks, 0.0);
            } else {
                growth.0.insert(counters.key, load);
            }
        }
        // A statement whose first call still runs has no counters yet.
        let is_running =
            |known: &Known| known.counters.is_none() && known.appeared.is_some_and(|at| now.since(at) < NEW_FOR);
        self.known.extend(before.into_iter().filter(|(_, known)| is_running(known)).take(TEXTS_AT_ONCE));
        growth
    }

    /// The statements that have run, and whose text is unknown. The most time comes first.
    pub fn lacking_texts(&self, growth: &Growth) -> Vec<StatementKey> {
        let lacks = |key: &StatementKey| self.known.get(key).is_some_and(|known| known.names.is_none());
        let mut lacking = Vec::from_iter(growth.0.iter().filter(|(key, _)| lacks(key)));
        lacking.sort_by(|one, other| other.1.total_ms.total_cmp(&one.1.total_ms));
        lacking.into_iter().take(TEXTS_AT_ONCE).map(|(key, _)| *key).collect()
    }

    pub fn name(&mut self, texts: Vec<StatementText>) {
        for StatementText { key, database, text } in texts {
            if let Some(known) = self.known.get_mut(&key) {
                (known.changes_schema, known.names) = (changes_schema(&text), Some((database, kept_form(&text))));
            }
        }
    }

    /// Adds a group that a look has seen, as if it had lasted for `seconds`.
    pub fn sample(&mut self, growth: &mut Growth, group: &ActiveGroup, seconds: f32, now: Tick) {
        let by_text = || i64::from(checksum(&Vec::from_iter(group.text.bytes().filter(|byte| !byte.is_ascii_digit()))));
        let key = StatementKey(group.database_oid, group.query_id.unwrap_or_else(by_text));
        if group.query_id.is_some() && self.has_read_counters {
            self.entry(key, now);
        }
        let load = growth.0.entry(key).or_default();
        if load.text.is_empty() {
            (load.database, load.text) = (group.database.clone(), kept_form(&group.text));
        }
        load.waits.add(&group.wait, group.sessions as f32 * seconds);
    }

    /// Puts the statements into the step, each with what was usual before it. Then learns from them.
    pub fn finish(&mut self, growth: Growth, step: &mut Workload, now: Tick) {
        self.steps = self.steps.saturating_add((!growth.0.is_empty()).into());
        for (key, mut load) in growth.0 {
            load.id = (key.0, key.1);
            if let Some(known) = self.known.get_mut(&key) {
                (load.usual, load.is_new) = (known.usual(), known.appeared.is_some_and(|at| now.since(at) < NEW_FOR));
                if let Some(names) = &known.names {
                    (load.database, load.text) = names.clone();
                }
                if load.calls > 0.0 {
                    note_calls(known, &load, step, (self.steps, now));
                }
            }
            step.statements.push(load);
        }
        step.rank_statements();
    }
}

fn note_calls(known: &mut Known, load: &StatementLoad, step: &mut Workload, now: (u32, Tick)) {
    let before = known.ran.replace(now);
    let is_continuous = before.is_some_and(|(number, _)| number + 1 == now.0);
    // An application that creates and drops a table all the time changes nothing.
    if known.changes_schema && !is_continuous && load.calls <= 2.0 {
        step.changes.push(SchemaChange { at: step.at, database: load.database.clone(), text: load.text.clone() });
    }
    // A bad plan says nothing about the speed of the host.
    if let Some(usual) = load.usual.filter(|_| !load.uses_more_pages(SLOWER)) {
        step.executed_ms += load.total_ms;
        step.usually_ms += usual.call_ms * load.calls;
    }
    let seconds = before.map_or(step.seconds, |(_, at)| now.1.since(at).as_secs_f32().min(3600.0));
    known.learn_cost(load.calls, load.total_ms, load.blocks, seconds);
    // The step in which a statement begins to run has only a part of its rate.
    if is_continuous {
        known.rate.learn(step.per_second(load.calls), 1.0, step.seconds, RATE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each statement has its id, and its totals of calls and of ms.
    fn step(statements: &mut Statements, second: u64, totals: &[(i64, f64, f64)]) -> Workload {
        let counters = |&(id, calls, total_ms): &(i64, f64, f64)| StatementCounters {
            key: StatementKey(5, id),
            calls,
            total_ms,
            blocks: total_ms,
            blocks_read: 0.0,
            temp_blocks: 0.0,
        };
        let (now, mut step) = (Tick::from_millis(second * 1000), Workload { seconds: 10.0, ..Workload::default() });
        let growth = statements.count(totals.iter().map(counters).collect(), now);
        let text = |key: StatementKey| {
            let text = if key.1 == 9 { "DROP INDEX i" } else { "SELECT 1" };
            StatementText { key, database: "app".into(), text: text.into() }
        };
        statements.name(statements.lacking_texts(&growth).into_iter().map(text).collect());
        statements.finish(growth, &mut step, now);
        step
    }

    #[test]
    fn a_cheap_statement_among_thousands_has_its_usual_cost_once_it_is_slow() {
        let mut statements = Statements::default();
        let mut totals = Vec::from_iter((10..5010).map(|id| (id, 1000.0, id as f64 * 100.0)));
        assert!(step(&mut statements, 0, &totals).statements.is_empty());
        for (second, grown) in [(10, 1.0), (20, 2.0)] {
            totals[0] = (10, 1000.0 + grown * 100.0, 1000.0 + grown * 9000.0);
            let slow = step(&mut statements, second, &totals).statements.remove(0);
            assert_eq!(
                (slow.calls, slow.total_ms, slow.text.as_str(), slow.is_new),
                (100.0, 9000.0, "SELECT 1", false)
            );
            assert!((slow.usual.unwrap().call_ms - 1.0).abs() < 0.01);
        }
    }

    #[test]
    fn a_new_leader_knows_what_was_usual_on_the_old_one() {
        let (mut old, mut new) = (Statements::default(), Statements::default());
        step(&mut old, 0, &[(1, 100.0, 100.0)]);
        new.inherit(&[step(&mut old, 10, &[(1, 200.0, 5100.0)])]);
        step(&mut new, 20, &[(1, 100.0, 5000.0)]);
        let usual = step(&mut new, 30, &[(1, 200.0, 10_000.0)]).statements[0].usual.unwrap();
        assert!((usual.call_ms - 1.0).abs() < 0.01, "{usual:?}");
    }

    #[test]
    fn a_reset_gives_no_growth_and_forgotten_statements_leave_the_memory() {
        let mut statements = Statements::default();
        step(&mut statements, 0, &[(1, 500.0, 500.0), (2, 5.0, 5.0)]);
        assert!(step(&mut statements, 10, &[(1, 3.0, 3.0)]).statements.is_empty());
        assert_eq!((step(&mut statements, 20, &[(1, 7.0, 7.0)]).statements[0].calls, statements.known.len()), (4.0, 1));
    }

    #[test]
    fn only_a_statement_that_appears_beside_settled_traffic_is_new_and_only_a_rare_one_is_a_change() {
        let mut statements = Statements::default();
        step(&mut statements, 0, &[]);
        assert!(!step(&mut statements, 10, &[(1, 10.0, 10.0)]).statements[0].is_new);
        step(&mut statements, 20, &[(1, 20.0, 20.0)]);
        let migrated = step(&mut statements, 30, &[(1, 30.0, 30.0), (9, 1.0, 99.0)]);
        assert!(migrated.statements[0].is_new && migrated.changes[0].text == "DROP INDEX i");
        assert!(step(&mut statements, 40, &[(1, 40.0, 40.0), (9, 2.0, 199.0)]).changes.is_empty());
    }
}
