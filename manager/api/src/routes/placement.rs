//! `/v1/placement` and `/v1/clusters/{cluster}/placement`: where members would go now, and why not elsewhere.
//! `/v1/rebalance`: which of them should leave a busy node.

use crate::app::App;
use crate::backend::PlacementAsked;
use crate::extract::{Asked, Params, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{PlacementView, RebalanceView};
use axum::Json;
use axum::extract::State;
use pgstead_types::memory::MemorySize;
use pgstead_types::placement::PlacementWeights;
use pgstead_types::resources::Cpus;
use pgstead_types::spec::{ClusterSpec, members_of, parse_members_in};
use pgstead_types::survival::Survive;
use serde::{Deserialize, Serialize};

/// What a new cluster would ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PlacementParams {
    /// Number of members, including the leader: 1 to 7; 3 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u8>,
    /// CPUs that each member reserves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<f64>, minimum = 0.01, maximum = 4096)]
    pub cpu: Option<Cpus>,
    /// Memory for each member, such as `8GB`. It excludes nodes only together with `cpu`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub memory: Option<MemorySize>,
    /// The allowed regions, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<String>,
    /// The leader's home regions, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_regions: Option<String>,
    /// The number of members in each region, such as `eu=2,us=1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members_in: Option<String>,
    /// Minimum number of zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones_min: Option<u8>,
    /// `host`, `zone` or `region`: the loss that the cluster is to survive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub survive: Option<Survive>,
    /// The class of pool to use; the class of each node's first pool if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// Weights for any of the terms of a node's score, such as `latency=10,free=30,health=20,idle=40`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub placement_weights: Option<PlacementWeights>,
}

impl PlacementParams {
    fn spec(&self) -> Result<ClusterSpec, String> {
        let mut spec = ClusterSpec::named("new");
        spec.members_in = self.members_in.as_deref().map(parse_members_in).transpose()?.unwrap_or_default();
        spec.members = self.members.or(members_of(&spec.members_in)).unwrap_or(spec.members);
        spec.leader_regions = self.leader_regions.iter().flat_map(|all| all.split(',')).map(str::to_string).collect();
        spec.regions = self.regions.iter().flat_map(|all| all.split(',')).map(|one| one.trim().to_string()).collect();
        spec.survive = self.survive.unwrap_or_default();
        (spec.cpu, spec.memory) = (self.cpu, self.memory);
        spec.zones_min = self.zones_min;
        spec.storage_class.clone_from(&self.storage_class);
        spec.placement_weights = self.placement_weights.unwrap_or_default();
        Ok(spec)
    }
}

/// Where the members of a new cluster would be placed now.
///
/// Lists every node with the first hard rule that excludes it, or with its score and the score's terms. Actual
/// placement uses the same logic.
#[route(get, path = "/v1/placement", tag = "placement", operation_id = "explainPlacement", params(PlacementParams), responses(
    (status = 200, body = PlacementView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn of_new(
    State(app): State<App>,
    Params(params): Params<PlacementParams>,
) -> Result<Json<PlacementView>, Problem> {
    let spec = params.spec().map_err(|why| Problem::new(Code::Invalid, format!("members_in: {why}")))?;
    spec.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
    let found = app.explain_placement(PlacementAsked::New(Box::new(spec.clone()))).await?;
    Ok(Json(PlacementView::new(&app.record(), None, &spec, &found)))
}

/// Where a cluster's next member would be placed now, and how its existing members are placed.
#[route(get, path = "/v1/clusters/{cluster}/placement", tag = "placement", operation_id = "explainClusterPlacement",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = PlacementView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn of_cluster(State(app): State<App>, Asked(asked): Asked) -> Result<Json<PlacementView>, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    let found = app.explain_placement(PlacementAsked::More(cluster)).await?;
    let record = app.record();
    let held = find_cluster(&record, &cluster.to_string())?;
    Ok(Json(PlacementView::new(&record, Some(held), &held.spec, &found)))
}

/// The switchovers and moves that would take load off the busy nodes now.
///
/// Changes nothing, and ignores maintenance windows. To follow the plan, request its steps one after another.
#[route(get, path = "/v1/rebalance", tag = "placement", operation_id = "planRebalance", responses(
    (status = 200, body = RebalanceView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn rebalance(State(app): State<App>) -> Result<Json<RebalanceView>, Problem> {
    let plan = app.plan_rebalance().await?;
    Ok(Json(RebalanceView::new(&app.record(), plan)))
}
