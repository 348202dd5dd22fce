//! `/v1/top`: what is reserved, used and waited for, by node and by cluster.

use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Params, find_cluster, find_node};
use crate::page::{check_limit, check_offset};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{CapacityView, LoadView, TopClusterView, TopMemberView, TopNodeView, TopView};
use axum::Json;
use axum::extract::State;
use pgstead_types::record::{ClusterRecord, Lifecycle, MemberRecord, NodeRecord, Record};
use pgstead_types::resources::{Figures, NodeUsage, Reservation};
use pgstead_types::{NodeId, Tick};
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TopParams {
    /// Only this node and the members on it, by name or id.
    pub node: Option<String>,
    /// Only this cluster and its nodes, by name or id.
    pub cluster: Option<String>,
    /// Only the clusters of this project.
    pub project: Option<String>,
    /// The figure to sort by, highest first; `cpu` if absent. Only `name` keeps its order from page to page.
    #[param(pattern = "^(cpu|memory|disk|network|sessions|wait|name)$")]
    pub sort: Option<String>,
    /// The time over which the figures are averaged; `10s` if absent.
    #[param(pattern = "^(10s|5m)$")]
    pub window: Option<String>,
    /// Maximum number of nodes and of clusters, 1 to 1000; 100 if absent.
    pub limit: Option<usize>,
    /// Skip this many nodes and clusters.
    pub offset: Option<usize>,
}

type SortKey = fn(&Figures) -> Option<u64>;

fn sort_key(name: &str) -> Result<SortKey, Problem> {
    let key: SortKey = match name {
        "cpu" => |used| Some(used.cpu?.0.into()),
        "memory" => |used| Some(used.memory?.0),
        "disk" => |used| Some(used.disk()?.0),
        "network" => |used| Some(used.network?.0),
        "sessions" => |used| used.sessions.map(u64::from),
        "wait" => |used| Some(used.cpu_wait.max(used.memory_wait).max(used.disk_wait)?.0.into()),
        "name" => |_| None,
        _ => {
            return Err(Problem::new(
                Code::Malformed,
                "sort is unknown; expected cpu, memory, disk, network, sessions, wait or name",
            ));
        }
    };
    Ok(key)
}

/// What is reserved, used and waited for.
///
/// Lists the nodes and the clusters, busiest first. While no controller answers, only the reservations are known.
#[route(get, path = "/v1/top", tag = "placement", operation_id = "showTop", params(TopParams), responses(
    (status = 200, body = TopView),
))]
async fn top(
    State(app): State<App>,
    caller: Caller,
    Params(params): Params<TopParams>,
) -> Result<Json<TopView>, Problem> {
    let (limit, offset) = (check_limit(params.limit)?, check_offset(params.offset)?);
    let key = sort_key(params.sort.as_deref().unwrap_or("cpu"))?;
    let is_long = match params.window.as_deref() {
        None | Some("10s") => false,
        Some("5m") => true,
        Some(_) => return Err(Problem::new(Code::Malformed, "window is unknown; expected 10s or 5m")),
    };
    let record = app.record();
    let node = params.node.as_deref().map(|asked| find_node(&record, asked)).transpose()?.map(|node| node.id);
    let visible = |asked: &str| {
        let found = find_cluster(&record, asked).ok().filter(|cluster| caller.sees(cluster.id));
        found.ok_or_else(|| Problem::not_found("cluster", asked))
    };
    let cluster = params.cluster.as_deref().map(visible).transpose()?;
    let project = params.project.as_deref();
    if let Some(name) = project.filter(|name| !caller.sees_project(name) || record.quotas_of(name).is_none()) {
        return Err(Problem::not_found("project", name));
    }

    let is_asked =
        |id: NodeId| node.is_none_or(|node| node == id) && cluster.is_none_or(|held| held.member_on(id).is_some());
    let mut nodes = Vec::from_iter(record.nodes.values().filter(|one| is_asked(one.id)));
    let usage = nodes.iter().filter_map(|one| Some((one.id, app.usage_of_node(one.id)?))).collect();
    let seen = Seen { record: &record, usage, node, is_long, now: Tick::now() };
    // A host's figures would show a tenant the load of its neighbours.
    nodes.retain(|_| caller.sees_all());
    nodes.sort_by_cached_key(|&one| (Reverse(key(&seen.of_host(one.id))), &one.name));

    let mut clusters: Vec<&ClusterRecord> = match (cluster, node) {
        (Some(cluster), _) => vec![cluster],
        (None, Some(node)) => record.clusters_on(node).map(|(cluster, _)| cluster).collect(),
        (None, None) => record.clusters.values().collect(),
    };
    clusters.retain(|one| one.lifecycle == Lifecycle::Active && seen.members(one).next().is_some());
    clusters.retain(|one| caller.sees(one.id) && project.is_none_or(|name| name == one.spec.project_name()));
    clusters.sort_by_cached_key(|&one| (Reverse(key(&seen.of_cluster(one))), &one.spec.name));
    Ok(Json(TopView {
        window_seconds: if is_long { 300 } else { 10 },
        nodes: nodes.iter().skip(offset).take(limit).map(|one| seen.node_view(one)).collect(),
        nodes_matching: nodes.len(),
        clusters: clusters.iter().skip(offset).take(limit).map(|one| seen.cluster_view(one)).collect(),
        clusters_matching: clusters.len(),
    }))
}

/// The measurements for one answer.
struct Seen<'a> {
    record: &'a Record,
    usage: BTreeMap<NodeId, Arc<NodeUsage>>,
    /// Only the members on this node count.
    node: Option<NodeId>,
    is_long: bool,
    now: Tick,
}

impl Seen<'_> {
    fn members<'c>(&self, cluster: &'c ClusterRecord) -> impl Iterator<Item = &'c MemberRecord> {
        cluster.members.values().filter(|member| self.node.is_none_or(|node| node == member.node))
    }

    fn fresh(&self, node: NodeId) -> Option<&Arc<NodeUsage>> {
        self.usage.get(&node).filter(|usage| usage.is_fresh(self.now))
    }

    fn averaged(&self, short: Figures, long: Figures) -> Figures {
        if self.is_long { long } else { short }
    }

    fn of_host(&self, node: NodeId) -> Figures {
        let Some(usage) = self.fresh(node) else { return Figures::default() };
        let sessions = usage.members.values().filter_map(|used| self.averaged(used.short, used.long).sessions);
        Figures {
            sessions: Some(sessions.fold(0, u32::saturating_add)),
            ..self.averaged(usage.host.short, usage.host.long)
        }
    }

    fn of_member(&self, member: &MemberRecord) -> Figures {
        let used = self.fresh(member.node).and_then(|usage| usage.members.get(&member.id));
        used.map(|used| self.averaged(used.short, used.long)).unwrap_or_default()
    }

    fn of_cluster(&self, cluster: &ClusterRecord) -> Figures {
        self.members(cluster).fold(Figures::default(), |all, member| all.together_with(self.of_member(member)))
    }

    fn node_view(&self, node: &NodeRecord) -> TopNodeView {
        TopNodeView {
            id: node.id,
            name: node.name.clone(),
            capacity: self.usage.get(&node.id).map(|usage| CapacityView::new(usage.capacity)),
            load: LoadView::new(self.record.reserved_on(node.id), &self.of_host(node.id)),
        }
    }

    fn cluster_view(&self, cluster: &ClusterRecord) -> TopClusterView {
        let each = cluster.reservation();
        let mut members = Vec::from_iter(self.members(cluster).map(|member| TopMemberView {
            id: member.id,
            name: member.name.clone(),
            node: self.record.nodes.get(&member.node).map_or_else(|| member.node.to_string(), |node| node.name.clone()),
            leads: cluster.leadership.leader() == Some(member.id),
            load: LoadView::new(each, &self.of_member(member)),
        }));
        members.sort_by(|one, other| one.name.cmp(&other.name));
        TopClusterView {
            id: cluster.id,
            name: cluster.spec.name.clone(),
            project: cluster.spec.project_name().to_string(),
            load: LoadView::new(
                members.iter().fold(Reservation::NONE, |sum, _| sum.plus(each)),
                &self.of_cluster(cluster),
            ),
            members,
        }
    }
}
