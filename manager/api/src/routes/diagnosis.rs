//! A cluster's `why`: collects its workload, its series and its changes from the nodes, for the range and for the day before.

use super::history::{figure_named, time};
use super::history_search::Search;
use super::noted_reads::{Read, note_read};
use crate::app::App;
use crate::caller::Caller;
use crate::events::{EventFilter, read_last};
use crate::extract::{Asked, Params};
use crate::history::diagnosis::{Change, Period, Subject, Total, schema_changes};
use crate::history::grid::{COARSE_KEPT_SECONDS, COARSE_SECONDS, Grid};
use crate::history::workload::{FINE_KEPT_SECONDS, Workload};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{ChangeKind, DiagnosisView, EventView, MemberRef};
use axum::Json;
use axum::extract::State;
use http::request::Parts;
use pgstead_types::{ClusterId, EventKind, WallTime};
use serde::Deserialize;
use std::time::Duration;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
const RANGE_MS_DEFAULT: i64 = 15 * MINUTE_MS;
/// A node reads and adds up every step of the range. A client that computes `since` by its own clock gets a minute more.
const RANGE_MS_MAX: i64 = 2 * DAY_MS;
const STEPS_MAX: i64 = 120;
/// A change before the range can explain a cause at its start.
const CHANGES_BEFORE_MS: i64 = 5 * MINUTE_MS;
/// The newest sample is at most this old, unless the member is idle.
const FRESH_MS: i64 = 15_000;
const CHANGES_MAX: usize = 20;
/// The series that are compared with yesterday's.
const COMPARED: [&str; 7] = [
    "commits_per_second",
    "rows_read_per_second",
    "rows_written_per_second",
    "blocks_read_per_second",
    "temp_bytes_per_second",
    "wal_bytes_per_second",
    "sessions",
];

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct WhyParams {
    /// The start: an age such as `2h`, or a time in RFC 3339. 15 minutes before the end if absent, and at most 48 hours before it.
    since: Option<String>,
    /// The end, in the same forms; now if absent.
    until: Option<String>,
    /// A present or former member, by name or id. The leader of each moment if absent.
    member: Option<String>,
}

impl WhyParams {
    fn range(&self, now: WallTime) -> Result<(WallTime, WallTime), Problem> {
        let until = self.until.as_deref().map_or(Ok(now), |text| time("until", text, now))?.min(now);
        let usual = WallTime(until.0.saturating_sub(RANGE_MS_DEFAULT));
        let since = self.since.as_deref().map_or(Ok(usual), |text| time("since", text, now))?;
        let why = if until < oldest_kept(now) {
            format!("until ({until}) is more than 14 days ago; the history keeps nothing that old")
        } else if since > until {
            format!("since ({since}) is after the end of the range ({until}); expected an earlier time")
        } else if until.0.saturating_sub(since.0) > RANGE_MS_MAX + MINUTE_MS {
            format!("the range from {since} is longer than 48 hours; expected a later since, or an earlier until")
        } else {
            return Ok((since, until));
        };
        Err(Problem::new(Code::Invalid, why))
    }
}

fn oldest_kept(now: WallTime) -> WallTime {
    WallTime(now.0 - i64::from(COARSE_KEPT_SECONDS) * 1000)
}

fn grid_of(since: WallTime, until: WallTime, now: WallTime) -> Result<Grid, Problem> {
    let seconds = ((until.0 - since.0) / STEPS_MAX / 1000).max(1) as u64;
    let is_coarse = now.0 - since.0 > i64::from(FINE_KEPT_SECONDS) * 1000;
    let step = if is_coarse { seconds.next_multiple_of(COARSE_SECONDS.into()) } else { seconds };
    Grid::covering(since, until, Some(Duration::from_secs(step)), now).map_err(|why| Problem::new(Code::Invalid, why))
}

async fn read_period(search: &mut Search, member: Option<&MemberRef>, grid: Grid) -> Result<Period, Problem> {
    let figures = COMPARED.into_iter().map(figure_named).collect::<Result<Vec<_>, _>>()?;
    Ok(Period { grid, steps: search.workload(member, grid).await, series: search.series(member, &figures, grid).await })
}

/// The changes of the leader and of the settings. An unreadable journal costs the answer only these.
async fn recorded_changes(app: &App, caller: &Caller, cluster: ClusterId, since: WallTime) -> Vec<Change> {
    let kinds = [EventKind::LeaderConfirmed, EventKind::SettingsChanged, EventKind::SettingsReverted];
    let filter = EventFilter {
        scope: caller.at(&app.record()).scope,
        cluster: Some(cluster.to_string()),
        by: None,
        kinds: kinds.iter().map(EventKind::to_string).collect(),
    };
    let read = read_last(&**app, &filter, 1000, None, Some(since)).await;
    let change = |event: EventView| {
        let kind = if event.kind == EventKind::LeaderConfirmed { ChangeKind::Leader } else { ChangeKind::Settings };
        Some(Change { at: WallTime::parse(&event.at).ok()?, kind, database: None, text: event.message })
    };
    let is_first_leader = |event: &EventView| {
        event.kind == EventKind::LeaderConfirmed && event.data.as_ref().is_some_and(|data| data.epoch == Some(1))
    };
    read.into_iter().flat_map(|view| view.events).filter(|event| !is_first_leader(event)).filter_map(change).collect()
}

/// What the answer lacks.
fn notes(load: &Workload, cluster: &str) -> Vec<String> {
    let lack = if load.seconds > 0.0 && !load.has_counters {
        "pg_stat_statements was not read, so the answer has no calls, no usual times and no changes of the schema."
    } else if load.lacks_texts {
        "Postgres did not give the texts of some statements, so changes of the schema may be missing too."
    } else {
        return Vec::new();
    };
    vec![format!("{lack} `pgstead queries {cluster} --top` says why.")]
}

/// Why a cluster is or was slow: the causes with their remedies, the waits, the statements, and the differences from the day before.
#[route(get, path = "/v1/clusters/{cluster}/why", tag = "history", operation_id = "getDiagnosis",
    params(("cluster" = String, Path, description = "Name or id, also of a deleted cluster"), WhyParams), responses(
    (status = 200, body = DiagnosisView),
))]
async fn why(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Params(params): Params<WhyParams>,
    parts: Parts,
) -> Result<Json<DiagnosisView>, Problem> {
    let now = WallTime::now();
    let (since, until) = params.range(now)?;
    let mut search = Search::begin(&app, &caller, &asked).await?;
    let member = params.member.as_deref().map(|asked| search.member_named(asked)).transpose()?;
    let period = read_period(&mut search, member.as_ref(), grid_of(since, until, now)?).await?;
    let (from, step_seconds) = (period.grid.from, period.grid.step_seconds);
    let end = from.plus(Duration::from_secs(step_seconds.into()) * period.grid.steps);

    let [then_since, then_until] = [since, until].map(|at| WallTime(at.0 - DAY_MS));
    let mut yesterday = read_period(&mut search, member.as_ref(), grid_of(then_since, then_until, now)?).await?;
    // The grid of a range that is no longer kept has moved to the oldest step.
    if then_until < oldest_kept(now) {
        yesterday.steps.clear();
        yesterday.series.iter_mut().for_each(|(_, values)| values.clear());
    }
    let earlier = WallTime(from.0 - CHANGES_BEFORE_MS);
    let before = search.workload(member.as_ref(), grid_of(earlier, from, now)?).await;
    let mut changes = recorded_changes(&app, &caller, search.cluster.id, earlier).await;
    changes.extend(schema_changes(&before).filter(|change| change.at < from).chain(schema_changes(&period.steps)));
    changes.retain(|change| change.at < end);
    changes.sort_by_key(|change| change.at);
    let latest = match now.0 - until.0 < FRESH_MS {
        true => search.workload(member.as_ref(), grid_of(WallTime(now.0 - FRESH_MS), now, now)?).await.pop(),
        false => None,
    };
    note_read(&app, &parts, search.cluster.id, Read::Workload).await;

    let cluster = search.cluster.name.as_str();
    let subject = Subject { cluster, member: member.as_ref().map(|it| it.name.as_str()) };
    let causes = period.causes(&changes, latest.as_ref(), subject, now);
    let (total, yesterday) = (Total::of(&period, now), Total::of(&yesterday, now));
    let answer = match causes.first() {
        Some(cause) => &cause.sentence,
        None if period.sampled_seconds(now) == 0.0 => {
            "There is no sample of this time. Postgres did not run, or did not answer."
        }
        None => "Postgres had little to do, so any delay arose in the application or on the way to the database.",
    };
    Ok(Json(DiagnosisView {
        from: from.to_string(),
        until: end.to_string(),
        step_seconds,
        answer: answer.to_string(),
        waits: total.waits(),
        statements: total.statements(&yesterday),
        figures: total.compared_with(&yesterday),
        series: period.charts(now),
        changes: changes[changes.len().saturating_sub(CHANGES_MAX)..].iter().map(Change::view).collect(),
        notes: notes(&total.load, cluster),
        causes,
        member,
        incomplete_nodes: search.incomplete_nodes(),
        cluster: search.cluster,
    }))
}
