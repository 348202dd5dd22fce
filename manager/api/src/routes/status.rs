//! `/v1/status` and `/v1/findings`: the whole deployment in one answer.
//!
//! Many pages poll these routes on the controller. So requests share one survey, which is made outside the runtime's threads.

use super::Look;
use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Params, find_cluster, find_node_or_witness};
use crate::page::{check_limit, check_offset};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{ClusterFilter, FindingFilter, FindingsView, Survey};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use http::{HeaderMap, StatusCode, header};
use pgstead_types::access::retries::request_sha256;
use pgstead_types::record::Record;
use pgstead_types::{NodeId, Severity, Tick};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// A page shows this many clusters without paging.
const CLUSTERS_DEFAULT: usize = 50;

/// A survey with the snapshot that it was made of.
struct Taken {
    at: Tick,
    look: Look,
    survey: Survey,
}

/// The newest survey, while it may be reused. The lock is held while one is made.
#[derive(Clone, Default)]
pub(crate) struct Surveys(Arc<Mutex<Option<Arc<Taken>>>>);

impl Surveys {
    /// Returns a survey, and for how long it has been reused.
    async fn get(self, app: App) -> Result<(Arc<Taken>, Duration), Problem> {
        let mut newest = self.0.clone().lock_owned().await;
        // A survey without observations is outdated as soon as this node is the controller.
        let is_controller = app.controller() == Some(app.node());
        if let Some(taken) = newest.as_ref().filter(|taken| taken.look.observed.is_some() || !is_controller) {
            return Ok((taken.clone(), Tick::now().since(taken.at)));
        }
        // The task outlives a client that hangs up, so its work still serves the others.
        let making = tokio::spawn(async move {
            let began = Tick::now();
            let taken = Arc::new(take(&app).await?);
            let reuse = app.survey_reuse(Tick::now().since(began));
            if !reuse.is_zero() {
                *newest = Some(taken.clone());
                tokio::spawn(async move {
                    tokio::time::sleep(reuse).await;
                    *self.0.lock().await = None;
                });
            }
            Some(taken)
        });
        let failed = || Problem::new(Code::Internal, "the status could not be made; the daemon's log says why");
        Ok((making.await.ok().flatten().ok_or_else(failed)?, Duration::ZERO))
    }
}

/// `None` after a panic.
async fn take(app: &App) -> Option<Taken> {
    let look = Look::take(&**app).await;
    let edges = look.record.network.edges.keys().filter_map(|id| Some((*id, app.network().observe_edge(*id)?)));
    let edges: BTreeMap<_, _> = edges.collect();
    let (at, lines) = (Tick::now(), app.network().known_lines());
    let surveying = tokio::task::spawn_blocking(move || {
        let survey = Survey::new(&look.world(), &edges, lines);
        Taken { at, look, survey }
    });
    surveying.await.ok()
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct StatusParams {
    /// Maximum number of clusters, 1 to 1000; 50 if absent.
    limit: Option<usize>,
    /// Skip this many clusters.
    offset: Option<usize>,
    /// Only clusters whose name contains this text.
    name: Option<String>,
    /// Only clusters with a member on this node, by name or id.
    node: Option<String>,
    /// Only clusters of this project.
    project: Option<String>,
}

/// The state of the whole deployment, for a status page.
///
/// It has a verdict, every host with a forecast of its loss, the worst clusters, and the first findings. The parameters select the
/// listed clusters only. Without a controller the asked node answers from its record, and the observed fields are `null`.
#[route(get, path = "/v1/status", tag = "status", operation_id = "getStatus", params(
    StatusParams,
    ("if-none-match" = Option<String>, Header, description = "The ETag of an earlier answer"),
), responses(
    (status = 200, body = crate::view::StatusView),
    (status = 304, description = "Only the time and the age of the observations have changed"),
))]
async fn status(
    State(app): State<App>,
    Extension(surveys): Extension<Surveys>,
    caller: Caller,
    headers: HeaderMap,
    Params(params): Params<StatusParams>,
) -> Result<Response, Problem> {
    let (offset, limit) = (check_offset(params.offset)?, check_limit(params.limit.or(Some(CLUSTERS_DEFAULT)))?);
    let (taken, reused) = surveys.get(app).await?;
    let name = params.name.map(|name| name.trim().to_lowercase());
    let filter = ClusterFilter {
        name: name.as_deref(),
        node: params
            .node
            .map(|asked| find_node_or_witness(&taken.look.record, &asked).map(|node| node.id))
            .transpose()?,
        project: params.project.as_deref(),
    };
    let mut view = taken.survey.status(&taken.look.world(), &caller, &filter, offset, limit);
    let (at, age_ms) = (view.observed_at.take(), view.observed_age_ms.take());
    let tag = format!("\"{}\"", request_sha256(&[serde_json::to_vec(&view).unwrap_or_default().as_slice()]));
    // The tag is weak, because it leaves those two fields out.
    let tagged = [(header::ETAG, format!("W/{tag}"))];
    if has_tag(&headers, &tag) {
        return Ok((StatusCode::NOT_MODIFIED, tagged).into_response());
    }
    let reused_ms = u64::try_from(reused.as_millis()).unwrap_or(u64::MAX);
    (view.observed_at, view.observed_age_ms) = (at, age_ms.map(|age_ms| age_ms.saturating_add(reused_ms)));
    Ok((tagged, Json(view)).into_response())
}

/// The weak comparison of RFC 9110, section 13.1.2.
fn has_tag(headers: &HeaderMap, tag: &str) -> bool {
    let lists = headers.get_all(header::IF_NONE_MATCH).into_iter().filter_map(|value| value.to_str().ok());
    lists
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .any(|given| given == "*" || given.trim_start_matches("W/") == tag)
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct FindingParams {
    /// Only findings of this severity or a higher one.
    #[param(value_type = Option<String>)]
    severity: Option<Severity>,
    /// Only findings with this code.
    code: Option<String>,
    /// Only findings about this cluster, its members' nodes, or the quorum. Name or id.
    cluster: Option<String>,
    /// Only findings about this node or edge, or its members. Name or id.
    node: Option<String>,
    /// Maximum number of items, 1 to 1000; 100 if absent.
    limit: Option<usize>,
    /// Skip this many items.
    offset: Option<usize>,
}

/// The findings of the whole deployment, each with its remedy.
#[route(get, path = "/v1/findings", tag = "status", operation_id = "listFindings", params(FindingParams), responses(
    (status = 200, body = FindingsView),
))]
async fn findings(
    State(app): State<App>,
    Extension(surveys): Extension<Surveys>,
    caller: Caller,
    Params(params): Params<FindingParams>,
) -> Result<Json<FindingsView>, Problem> {
    let (offset, limit) = (check_offset(params.offset)?, check_limit(params.limit)?);
    let (taken, _) = surveys.get(app).await?;
    let record: &Record = &taken.look.record;
    let in_scope = |asked: String| {
        let found = find_cluster(record, &asked).ok().filter(|cluster| caller.sees(cluster.id));
        found.ok_or_else(|| Problem::not_found("cluster", &asked))
    };
    let filter = FindingFilter {
        severity: params.severity,
        code: params.code.as_deref(),
        cluster: params.cluster.map(in_scope).transpose()?,
        node: params.node.map(|asked| find_host(record, &asked)).transpose()?,
    };
    Ok(Json(taken.survey.findings(&taken.look.world(), &caller, &filter, offset, limit)))
}

fn find_host(record: &Record, asked: &str) -> Result<NodeId, Problem> {
    match record.find_edge(asked) {
        Some((id, _)) => Ok(id),
        None => find_node_or_witness(record, asked).map(|node| node.id),
    }
}
