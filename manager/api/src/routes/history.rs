//! `/v1/series`, and a cluster's `series`, `logs` and `oldest-sessions`. The answering node collects them from its peers, so they need no
//! controller.

use super::history_search::{Found, Search};
use super::noted_reads::{Read, note_read};
use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Asked, Params, find_cluster, parse_duration, parse_since};
use crate::history::figures::{self, FIGURES, Figure};
use crate::history::grid::{FINE_SECONDS, Grid};
use crate::history::log_filter::LogFilter;
use crate::history::merge;
use crate::history::messages::{LINES_MAX, LogLine, LogPage, LogPart, Question};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{
    ClusterRef, ClusterSeriesView, FigureSeriesView, MemberRef, OldestSessionsView, SeriesOverviewView, SeriesView,
    ServerLogLineView, ServerLogView,
};
use axum::Json;
use axum::extract::State;
use http::request::Parts;
use pgstead_types::{ClusterId, Tick, WallTime};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

const TAIL_DEFAULT: usize = 200;
/// A search answers with `more` after this time, well before a client gives up.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
const OVERVIEW_CLUSTERS_MAX: usize = 50;
const OVERVIEW_MS_MAX: i64 = 3_600_000;

pub(super) fn time(parameter: &str, text: &str, now: WallTime) -> Result<WallTime, Problem> {
    parse_since(text, now).map_err(|why| Problem::new(Code::Malformed, format!("{parameter}: {why}")))
}

pub(super) fn figure_named(name: &str) -> Result<Figure, Problem> {
    figures::position(name).map(|position| FIGURES[position]).ok_or_else(|| {
        let (name, known) = (name.chars().take(80).collect::<String>(), FIGURES.map(|figure| figure.name).join(", "));
        Problem::new(Code::Invalid, format!("there is no series {name:?}; expected one of {known}"))
    })
}

fn figure_view(figure: Figure, values: Vec<Option<f64>>) -> FigureSeriesView {
    FigureSeriesView { name: figure.name.into(), title: figure.title.into(), unit: figure.unit.into(), values }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SeriesParams {
    /// The series, separated by commas, such as `commits_per_second,lag_bytes`; all if absent.
    names: Option<String>,
    /// The start: an age such as `12h`, or a time in RFC 3339. An hour before the end if absent.
    since: Option<String>,
    /// The end, in the same forms; now if absent.
    until: Option<String>,
    /// Such as `1m`. It is rounded up to a multiple of 10 s, or of 5 min for a start more than 24 h ago.
    step: Option<String>,
    /// A present or former member, by name or id. The leader of each moment if absent.
    member: Option<String>,
}

impl SeriesParams {
    fn figures(&self) -> Result<Vec<Figure>, Problem> {
        let Some(names) = &self.names else { return Ok(FIGURES.to_vec()) };
        let mut seen = BTreeSet::new();
        names.split(',').filter(|name| seen.insert(*name)).map(figure_named).collect()
    }

    fn grid(&self, now: WallTime) -> Result<Grid, Problem> {
        let until = self.until.as_deref().map_or(Ok(now), |text| time("until", text, now))?;
        let hour_before = WallTime(until.0.saturating_sub(3_600_000));
        let since = self.since.as_deref().map_or(Ok(hour_before), |text| time("since", text, now))?;
        let step = self.step.as_deref().map(parse_duration).transpose();
        let step = step.map_err(|why| Problem::new(Code::Malformed, format!("step: {why}")))?;
        Grid::covering(since, until, step, now).map_err(|why| Problem::new(Code::Invalid, why))
    }
}

/// The main figures of a cluster over time. A step without a sample is `null`.
#[route(get, path = "/v1/clusters/{cluster}/series", tag = "history", operation_id = "getSeries",
    params(("cluster" = String, Path, description = "Name or id, also of a deleted cluster"), SeriesParams), responses(
    (status = 200, body = SeriesView),
))]
async fn series(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Params(params): Params<SeriesParams>,
) -> Result<Json<SeriesView>, Problem> {
    let (figures, grid) = (params.figures()?, params.grid(WallTime::now())?);
    let mut search = Search::begin(&app, &caller, &asked).await?;
    let member = params.member.as_deref().map(|asked| search.member_named(asked)).transpose()?;
    let values = search.series(member.as_ref(), &figures, grid).await;
    Ok(Json(SeriesView {
        member,
        from: grid.from.to_string(),
        step_seconds: grid.step_seconds,
        series: values.into_iter().map(|(figure, values)| figure_view(figure, values)).collect(),
        members: search.members(),
        incomplete_nodes: search.incomplete_nodes(),
        deleted: search.is_deleted(),
        cluster: search.cluster,
    }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct OverviewParams {
    /// The series; `commits_per_second` if absent.
    name: Option<String>,
    /// Up to 50 clusters by name or id, separated by commas. If absent, only the total is given.
    clusters: Option<String>,
    /// An age of up to `1h`, or a time in RFC 3339; `15m` if absent.
    since: Option<String>,
}

/// One recent figure of many clusters' leaders, and its sum over all clusters.
#[route(get, path = "/v1/series", tag = "history", operation_id = "getSeriesOverview", params(OverviewParams), responses(
    (status = 200, body = SeriesOverviewView),
))]
async fn overview(
    State(app): State<App>,
    caller: Caller,
    Params(params): Params<OverviewParams>,
) -> Result<Json<SeriesOverviewView>, Problem> {
    let (record, now) = (app.record(), WallTime::now());
    let figure = figure_named(params.name.as_deref().unwrap_or("commits_per_second"))?;
    let since = time("since", params.since.as_deref().unwrap_or("15m"), now)?;
    if now.0.saturating_sub(since.0) > OVERVIEW_MS_MAX {
        let why = "since is more than 1h ago; GET /v1/clusters/{cluster}/series gives longer ranges";
        return Err(Problem::new(Code::Invalid, why));
    }
    let grid = Grid::covering(since, now, Some(Duration::from_secs(FINE_SECONDS.into())), now);
    let grid = grid.map_err(|why| Problem::new(Code::Invalid, why))?;
    let names: Vec<&str> = params.clusters.iter().flat_map(|names| names.split(',')).collect();
    if names.len() > OVERVIEW_CLUSTERS_MAX {
        let why = format!("the request names {} clusters; expected at most {OVERVIEW_CLUSTERS_MAX}", names.len());
        return Err(Problem::new(Code::Invalid, why));
    }
    let listed = names.iter().filter_map(|name| find_cluster(&record, name).ok()).filter(|held| caller.sees(held.id));
    let listed: Vec<ClusterRef> = listed.map(|held| ClusterRef { id: held.id, name: held.spec.name.clone() }).collect();
    let in_scope = || record.clusters.keys().copied().filter(|id| caller.sees(*id)).collect::<BTreeSet<ClusterId>>();
    let question = Question::Leaders {
        clusters: listed.iter().map(|cluster| cluster.id).collect(),
        summed: (!caller.sees_all()).then(in_scope),
        name: figure.name.to_string(),
        grid,
    };
    let nodes: Vec<_> = record.nodes.keys().copied().collect();
    let answers = app.history().ask(&nodes, &question).await;
    let view = |cluster: ClusterRef| {
        let all = answers.values().flat_map(|answer| &answer.series).filter(|series| series.cluster == cluster.id);
        let values = merge::one_series(&all.collect::<Vec<_>>(), 0, figure.merge, grid.steps);
        ClusterSeriesView { cluster, values }
    };
    let totals: Vec<&[Option<f64>]> = answers.values().map(|answer| answer.total.as_slice()).collect();
    let silent = record.nodes.values().filter(|node| !answers.contains_key(&node.id));
    Ok(Json(SeriesOverviewView {
        from: grid.from.to_string(),
        step_seconds: grid.step_seconds,
        total: figure_view(figure, merge::sum(&totals, grid.steps)),
        clusters: listed.into_iter().map(view).collect(),
        incomplete_nodes: silent.map(|node| node.name.clone()).collect(),
    }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct LogParams {
    /// A present or former member, by name or id. The leader, or the last one, if absent.
    member: Option<String>,
    /// Only lines from this time on: an age such as `10m`, or a time in RFC 3339. Without `tail`, the answer begins there.
    since: Option<String>,
    /// Only the last lines, up to 1000. 200 if `since` and `after` are absent too.
    #[param(minimum = 0, maximum = 1000)]
    tail: Option<usize>,
    /// The `next_after` of the previous answer for this member. It replaces `since` and `tail`.
    after: Option<u64>,
    /// Only the entries with this text in any line, in any case of letters. The search reads on for up to 5 s, or until it has about
    /// 200 lines. It begins at the start of the log, unless `since`, `after` or `tail` is given.
    contains: Option<String>,
    /// Searches likewise for the entries of at least this severity: `error`, `warning` or `info`.
    severity: Option<String>,
}

impl LogParams {
    fn filter(&self) -> Result<Option<LogFilter>, Problem> {
        let filter = LogFilter::new(self.contains.as_deref().unwrap_or_default(), self.severity.as_deref());
        filter.map(|filter| self.searches().then_some(filter)).map_err(|why| Problem::new(Code::Malformed, why))
    }

    fn searches(&self) -> bool {
        self.contains.is_some() || self.severity.is_some()
    }

    fn part(&self, now: WallTime) -> Result<LogPart, Problem> {
        let since = self.since.as_deref().map(|text| time("since", text, now)).transpose()?;
        match (self.after, self.tail, since) {
            (_, Some(tail), _) if tail > LINES_MAX => Err(Problem::new(
                Code::Malformed,
                format!("tail is {tail}; expected at most {LINES_MAX}. Use since to read more"),
            )),
            (Some(after), ..) => Ok(LogPart::After(after)),
            (None, None, Some(since)) => Ok(LogPart::Since(since)),
            (None, None, None) if self.searches() => Ok(LogPart::After(0)),
            (None, tail, since) => Ok(LogPart::Last { count: tail.unwrap_or(TAIL_DEFAULT), since }),
        }
    }
}

/// The answering node filters the pages, so a search also works on the log of a node with an earlier version.
async fn read_log(
    search: &mut Search,
    member: &MemberRef,
    mut part: LogPart,
    mut filter: Option<LogFilter>,
) -> Result<Found<LogPage>, Problem> {
    let until = Tick::now() + SEARCH_TIME_MAX;
    loop {
        let mut found = search.read(member, &Question::Log { member: member.id, part }, |answer| answer.log).await?;
        let Some(mut running) = filter else { return Ok(found) };
        running.read(std::mem::take(&mut found.content.lines));
        if !found.content.more || running.count() >= TAIL_DEFAULT || Tick::now() >= until {
            found.content.lines = running.finish();
            return Ok(found);
        }
        (part, filter) = (LogPart::After(found.content.next_after), Some(running));
    }
}

/// Lines of a member's server log, from its node or else from a copy.
#[route(get, path = "/v1/clusters/{cluster}/logs", tag = "history", operation_id = "getLogs",
    params(("cluster" = String, Path, description = "Name or id, also of a deleted cluster"), LogParams), responses(
    (status = 200, body = ServerLogView),
))]
async fn logs(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Params(params): Params<LogParams>,
    parts: Parts,
) -> Result<Json<ServerLogView>, Problem> {
    let (part, filter) = (params.part(WallTime::now())?, params.filter()?);
    let mut search = Search::begin(&app, &caller, &asked).await?;
    let member = search.member_or_last_leader(params.member.as_deref())?;
    let found = read_log(&mut search, &member, part, filter).await?;
    note_read(&app, &parts, search.cluster.id, Read::Log).await;
    let view = |line: LogLine| ServerLogLineView {
        at: line.at.map(|at| at.to_string()),
        severity: line.severity,
        text: line.text,
        gap_before: line.gap_before,
    };
    Ok(Json(ServerLogView {
        member,
        node: found.node_name,
        copy: found.copy,
        lines: found.content.lines.into_iter().map(view).collect(),
        next_after: found.content.next_after,
        more: found.content.more,
        members: search.members(),
        incomplete_nodes: search.incomplete_nodes(),
        deleted: search.is_deleted(),
        cluster: search.cluster,
    }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct OldestSessionsParams {
    /// A present or former member, by name or id. The leader, or the last one, if absent.
    member: Option<String>,
}

/// The ten oldest transactions at a member's last sample, from its node or else from a copy.
#[route(get, path = "/v1/clusters/{cluster}/oldest-sessions", tag = "history", operation_id = "getOldestSessions",
    params(("cluster" = String, Path, description = "Name or id, also of a deleted cluster"), OldestSessionsParams), responses(
    (status = 200, body = OldestSessionsView),
))]
async fn oldest_sessions(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Params(params): Params<OldestSessionsParams>,
    parts: Parts,
) -> Result<Json<OldestSessionsView>, Problem> {
    let mut search = Search::begin(&app, &caller, &asked).await?;
    let member = search.member_or_last_leader(params.member.as_deref())?;
    let found = search.read(&member, &Question::Sessions { member: member.id }, |answer| answer.sessions).await?;
    note_read(&app, &parts, search.cluster.id, Read::RunningQueries).await;
    Ok(Json(OldestSessionsView {
        member,
        node: found.node_name,
        copy: found.copy,
        sampled_at: found.content.at.map(|at| at.to_string()),
        sessions: found.content.sessions,
        incomplete_nodes: search.incomplete_nodes(),
        cluster: search.cluster,
    }))
}
