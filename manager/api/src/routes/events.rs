//! `/v1/events`: what happened, in one sequence, to be followed by long polls. The record has the newest events, and this node's
//! journal has the older ones.

use crate::app::App;
use crate::caller::Caller;
use crate::events::{EventFilter, has_quorum, let_failover_pass, oldest_in, parse_kinds, read_forward, read_last};
use crate::extract::{Params, parse_since};
use crate::page::{LIMIT_DEFAULT, LIMIT_MAX, check_limit};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{EventPage, EventsView};
use crate::wait::check_wait;
use crate::waiting::{Waiter, WaitsFor};
use axum::Json;
use axum::extract::State;
use pgstead_types::WallTime;
use pgstead_types::access::sso::recorded_name;
use pgstead_types::record::Record;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often a long poll looks whether its node has lost the quorum. No change of the record announces that.
const QUORUM_CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct EventParams {
    /// Only events after this sequence number; `now` stands for the newest one. Without `after`, `since` and `by`, only the last 1000
    /// events are read.
    #[param(value_type = Option<u64>)]
    after: Option<String>,
    /// Maximum number of items, 1 to 1000; 100 if absent.
    limit: Option<usize>,
    /// Only events of this cluster, by name or id. A name also matches the clusters that had it earlier.
    cluster: Option<String>,
    /// Only events that this token caused, by name or id.
    by: Option<String>,
    /// Only events from this time on: an age such as `7d`, or a time in RFC 3339.
    since: Option<String>,
    /// Only events of these kinds, separated by commas.
    #[param(pattern = "^[a-z0-9_]{1,64}(,[a-z0-9_]{1,64}){0,99}$")]
    kinds: Option<String>,
    /// Only the newest events, 1 to 1000 of them. Not together with `after`, `limit` or `wait`.
    #[param(minimum = 1, maximum = 1000)]
    last: Option<usize>,
    /// Only the newest events before this sequence number: `last` of them, or 100.
    before: Option<u64>,
    /// How long to wait if there is no event yet, such as `30s`; up to 60s.
    wait: Option<String>,
}

/// Events in order. `missed` counts the requested events that are no longer retained.
#[route(get, path = "/v1/events", tag = "events", operation_id = "listEvents", params(EventParams), responses(
    (status = 200, body = EventsView),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    waiter: Waiter,
    Params(params): Params<EventParams>,
) -> Result<Json<EventsView>, Problem> {
    let wait = check_wait(params.wait.as_deref())?;
    let since = params.since.as_deref().map(|text| parse_since(text, WallTime::now())).transpose();
    let since = since.map_err(|why| malformed(format!("since: {why}")))?;
    // Subscribe before the record is read, so that no change falls between the two.
    let mut revision = app.watch_revision();
    revision.mark_unchanged();
    let record = app.record();
    let mut filter = filter_of(&record, &caller, params.cluster.clone(), params.by.clone(), params.kinds.as_deref())?;
    let after = params.after.as_deref().map(|text| parse_cursor("after", text, &record)).transpose()?.flatten();
    let mut page = EventPage::new(after, since, check_limit(params.limit)?);
    let last = check_last(&params)?;
    let is_search = since.is_some() || params.by.is_some() || params.before.is_some();
    if !is_search && (after.is_none() || page.next() >= oldest_in(&record)) {
        check_cluster(&record, &filter)?;
    }
    let unknown_token = filter.by.as_deref().is_some_and(|by| record.access_tokens().find(by).is_none());
    // A held copy would make Raft clone the record for its next entry.
    drop(record);
    let view = match last {
        Some(count) => read_last(&*app, &filter, count, params.before, since).await?,
        None => {
            read_forward(&*app, &filter, &mut page).await?;
            let slot = (!wait.is_zero() && page.is_empty()).then(|| waiter.take_slot(WaitsFor::Events, &caller));
            if let Some(slot) = slot.transpose()? {
                let had_quorum = has_quorum(&*app);
                let mut over = std::pin::pin!(tokio::time::sleep(wait));
                // A node that had no quorum from the start waits as usual. Otherwise a client without another node would ask in a loop.
                while page.is_empty() && (has_quorum(&*app) || !had_quorum) {
                    tokio::select! {
                        () = &mut over => break,
                        () = waiter.link.stopped() => break,
                        () = tokio::time::sleep(QUORUM_CHECK_EVERY) => continue,
                        changed = revision.changed() => if changed.is_err() { break },
                    }
                    let_failover_pass(&*app, &slot, page.next()).await;
                    // A rollback may have given the scope another cluster meanwhile.
                    filter.scope = caller.at(&app.record()).scope;
                    read_forward(&*app, &filter, &mut page).await?;
                }
            }
            page.view
        }
    };
    Ok(Json(EventsView { unknown_token, quorum: Some(has_quorum(&*app)), ..view }))
}

fn malformed(why: String) -> Problem {
    Problem::new(Code::Malformed, why)
}

fn check_last(params: &EventParams) -> Result<Option<usize>, Problem> {
    match params.last.or(params.before.map(|_| LIMIT_DEFAULT)) {
        Some(_) if params.after.is_some() || params.limit.is_some() || params.wait.is_some() => Err(malformed(
            "last and before read backwards, so they take no after, limit or wait; leave those out".into(),
        )),
        Some(count) if !(1..=LIMIT_MAX).contains(&count) => {
            Err(malformed(format!("last is {count}; expected 1 to {LIMIT_MAX}")))
        }
        last => Ok(last),
    }
}

/// Parses a sequence number, or `now`. Returns `None` for `now` if there has never been an event.
pub(super) fn parse_cursor(name: &str, text: &str, record: &Record) -> Result<Option<u64>, Problem> {
    if text == "now" {
        return Ok(record.next_event.checked_sub(1));
    }
    text.parse().map(Some).map_err(|_| {
        let shown: String = text.chars().take(40).collect();
        malformed(format!("{name} is {shown:?}; expected the sequence number of an event, or now"))
    })
}

pub(super) fn filter_of(
    record: &Record,
    caller: &Caller,
    cluster: Option<String>,
    by: Option<String>,
    kinds: Option<&str>,
) -> Result<EventFilter, Problem> {
    let kinds = kinds.map_or_else(|| Ok(BTreeSet::new()), parse_kinds);
    let kinds = kinds.map_err(|why| malformed(format!("kinds: {why}")))?;
    Ok(EventFilter { scope: caller.at(record).scope, cluster, by: by.as_deref().map(recorded_name), kinds })
}

/// Refuses a cluster of which the record has no trace. A reader of the journal may name such a cluster.
pub(super) fn check_cluster(record: &Record, filter: &EventFilter) -> Result<(), Problem> {
    match &filter.cluster {
        Some(asked) if !filter.at(record).knows_cluster(record) => Err(Problem::not_found("cluster", asked)),
        _ => Ok(()),
    }
}
