//! `/v1/clusters/{cluster}/autoscale`: why a cluster has its size, and the figures that the user's own program posts.

use crate::app::App;
use crate::backend::Rejected;
use crate::extract::{Asked, Body, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::{AutoscaleView, PostedView};
use axum::Json;
use axum::extract::State;
use pgstead_types::autoscale::{Posted, Target};
use pgstead_types::memory::MemorySize;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::resources::Cpus;
use pgstead_types::wait::Wait;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A program that posts every minute may miss a few turns.
const VALID_FOR: Duration = Duration::from_secs(300);

/// At least one of `load`, `cpu` and `memory`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FiguresBody {
    /// The load of all standbys together, for a target such as `500 posted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<u32>,
    /// The least CPU that each member needs, in cores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>)]
    pub cpu: Option<Cpus>,
    /// The least memory that each member needs, such as `16GB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub memory: Option<MemorySize>,
    /// How long the figures count: `1s` to `60m`; `5m` if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub valid_for: Option<Wait>,
}

fn find_autoscaled<'a>(record: &'a Record, asked: &str) -> Result<&'a ClusterRecord, Problem> {
    let cluster = find_cluster(record, asked)?;
    if cluster.spec.autoscale.is_off() {
        let name = &cluster.spec.name;
        let why = format!(
            "the spec of {name} has no [autoscale]; add it, for example with `pgstead cluster update {name} --cpu 1 --autoscale cpu=1..4`"
        );
        return Err(Rejected::Conflict { why }.into());
    }
    Ok(cluster)
}

/// The size of an autoscaled cluster, with every input of the controller's last decision.
#[route(get, path = "/v1/clusters/{cluster}/autoscale", tag = "clusters", operation_id = "explainAutoscale",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = AutoscaleView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn explain(State(app): State<App>, Asked(asked): Asked) -> Result<Json<AutoscaleView>, Problem> {
    let id = find_autoscaled(&app.record(), &asked)?.id;
    let explanation = app.autoscale().explain_scaling(id).await?;
    let record = app.record();
    Ok(Json(AutoscaleView::new(find_autoscaled(&record, &id.to_string())?, explanation)))
}

/// Gives the autoscaler the figures of your own program, in place of the earlier ones.
///
/// They are not recorded. They expire, and a new controller does not have them, so post them regularly.
#[route(post, path = "/v1/clusters/{cluster}/autoscale/figures", tag = "clusters", operation_id = "postAutoscaleFigures",
    params(("cluster" = String, Path, description = "Name or id")), request_body = FiguresBody, responses(
    (status = 200, body = PostedView),
))]
async fn post(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<FiguresBody>,
) -> Result<Json<PostedView>, Problem> {
    let (record, FiguresBody { load, cpu, memory, valid_for }) = (app.record(), body);
    let cluster = find_autoscaled(&record, &asked)?;
    let (table, valid_for) = (cluster.spec.autoscale, valid_for.map_or(VALID_FOR, |wait| wait.0));
    let mistakes = [
        (load.is_none() && cpu.is_none() && memory.is_none(), "no figure was given; expected load, cpu or memory"),
        (valid_for.as_secs() == 0, "valid_for is too short; expected 1s to 60m"),
        (
            load.is_some() && !matches!(table.target(), Target::Posted(_)),
            "load would have no effect; first set a target such as \"500 posted\" in [autoscale]",
        ),
        (cpu.is_some() && table.cpu.is_none(), "cpu would have no effect; first give it bounds in [autoscale]"),
        (
            memory.is_some() && table.memory.is_none(),
            "memory would have no effect; first give it bounds in [autoscale]",
        ),
    ];
    if let Some((_, why)) = mistakes.into_iter().find(|(applies, _)| *applies) {
        return Err(Problem::new(Code::Invalid, why));
    }
    let figures = Posted { load, cpu, memory, valid_for };
    app.autoscale().post_figures(cluster.id, figures)?;
    Ok(Json(figures.into()))
}
