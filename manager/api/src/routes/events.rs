//! `/v1/events`: what happened, in one sequence, to be followed by long polls. The record has the newest events, and this node's
//! journal has the older ones.

use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Params, parse_since};
use crate::page::check_limit;
use crate::problem::{Code, Problem};
use crate::view::{EventPage, EventsView};
use crate::wait::check_wait;
use axum::Json;
use axum::extract::State;
use pgstead_types::access::audit::Requester;
use pgstead_types::record::{EventRecord, Record};
use pgstead_types::{AccessTokenId, ClusterId, WallTime};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// One request reads at most about this many events of the journal, so that a search with few matches still answers within a second.
const SCANNED_MAX: usize = 50_000;

pub(crate) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::new().routes(routes!(list))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct EventParams {
    /// Only events after this sequence number. Without `after`, `since` and `by`, only the last 1000 events are read.
    after: Option<u64>,
    /// Maximum number of items, 1 to 1000; 100 if absent.
    limit: Option<usize>,
    /// Only events of this cluster, by name or id. A name also matches the clusters that had it earlier.
    cluster: Option<String>,
    /// Only events that this token caused, by name or id.
    by: Option<String>,
    /// Only events from this time on: an age such as `7d`, or a time in RFC 3339.
    since: Option<String>,
    /// How long to wait if there is no event yet, such as `30s`; up to 60s.
    wait: Option<String>,
}

/// Events in order. `missed` counts the requested events that are no longer retained.
#[utoipa::path(get, path = "/v1/events", tag = "events", operation_id = "listEvents", params(EventParams), responses(
    (status = 200, body = EventsView),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(params): Params<EventParams>,
) -> Result<Json<EventsView>, Problem> {
    let wait = check_wait(params.wait.as_deref())?;
    let since = params.since.as_deref().map(|text| parse_since(text, WallTime::now())).transpose();
    let since = since.map_err(|why| Problem::new(Code::Malformed, format!("since: {why}")))?;
    let mut page = EventPage::new(params.after, since, check_limit(params.limit)?);
    // Subscribe before the record is read, so that no change falls between the two.
    let mut revision = app.watch_revision();
    revision.mark_unchanged();
    let record = app.record();
    let filter = Filter::new(&record, &caller, &params);
    page.view.unknown_token = params.by.as_deref().is_some_and(|by| record.access_tokens().find(by).is_none());
    let is_search = since.is_some() || params.by.is_some();
    let reads_journal = is_search || params.after.is_some() && page.next() < oldest_in(&record);
    if let Some(asked) = params.cluster.as_deref().filter(|_| !reads_journal && !filter.knows_cluster(&record)) {
        return Err(Problem::not_found("cluster", asked));
    }
    let mut scanned = 0;
    while reads_journal && page.next() < oldest_in(&record) && !page.view.more {
        if scanned >= SCANNED_MAX {
            page.view.more = true;
            break;
        }
        let from = page.next();
        let events = app.audit().journal(from, since.filter(|_| page.view.next_after.is_none())).await?;
        scanned += events.len();
        let older = events.iter().take_while(|event| event.sequence < oldest_in(&record));
        page.read(&record, older, &|event| filter.wants(event));
        if page.next() == from {
            break;
        }
    }
    page.read_record(&record, &|event| filter.wants(event));
    drop(record);
    if !wait.is_zero() {
        let news = async {
            // An error means that the node is stopping, so the page is answered as it is.
            while page.view.events.is_empty()
                && page.view.missed == 0
                && !page.view.more
                && revision.changed().await.is_ok()
            {
                // A rollback may have given the name and the scope another cluster meanwhile.
                let record = app.record();
                let filter = Filter::new(&record, &caller, &params);
                page.read_record(&record, &|event| filter.wants(event));
            }
        };
        // A wait that runs out is an ordinary end.
        let _ended = tokio::time::timeout(wait, news).await;
    }
    Ok(Json(page.view))
}

fn oldest_in(record: &Record) -> u64 {
    record.events.front().map_or(record.next_event, |event| event.sequence)
}

/// The events that a request asks for and that its token may see.
struct Filter<'a> {
    caller: Caller,
    /// The cluster as the request names it.
    cluster: Option<&'a str>,
    /// The id that the request gives, or the id of the cluster that has the name now.
    cluster_id: Option<ClusterId>,
    by: Option<&'a str>,
    by_id: Option<AccessTokenId>,
}

impl<'a> Filter<'a> {
    fn new(record: &Record, caller: &Caller, params: &'a EventParams) -> Self {
        let (cluster, by) = (params.cluster.as_deref(), params.by.as_deref());
        let id_of = |asked: &str| asked.parse().ok().or_else(|| record.cluster_named(asked).map(|held| held.id));
        let by_id = by.and_then(|by| by.parse().ok());
        Self { caller: caller.at(record), cluster, cluster_id: cluster.and_then(id_of), by, by_id }
    }

    fn sees(&self, cluster: Option<ClusterId>) -> bool {
        cluster.map_or_else(|| self.caller.sees_all(), |cluster| self.caller.sees(cluster))
    }

    /// A name also matches the clusters that had it before a rollback or a deletion.
    fn is_of_cluster(&self, event: &EventRecord) -> bool {
        let has_id = event.cluster.is_some() && event.cluster == self.cluster_id;
        self.sees(event.cluster) && (self.cluster.is_none() || has_id || event.cluster_name.as_deref() == self.cluster)
    }

    fn wants(&self, event: &EventRecord) -> bool {
        let is_sender =
            |by: &Requester| Some(by.name.as_str()) == self.by || by.token.is_some() && by.token == self.by_id;
        self.is_of_cluster(event) && (self.by.is_none() || event.by.as_ref().is_some_and(is_sender))
    }

    /// A cluster outside the token's scope counts as unknown.
    fn knows_cluster(&self, record: &Record) -> bool {
        self.cluster_id.is_some() && self.sees(self.cluster_id)
            || record.events.iter().any(|event| self.is_of_cluster(event))
    }
}
