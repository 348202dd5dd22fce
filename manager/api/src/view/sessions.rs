//! The sessions at a cluster's gateways, and which of them a planned change would end.

use super::world::member_name;
use crate::schema::ToSchema;
use crate::sessions::GatewaySessions;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::routes::session_list::{Activity, Obstacle, SessionSeen};
use pgstead_types::spec::gateway::PoolMode;
use pgstead_types::{MemberId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most sessions in one answer.
const SESSIONS_MAX: usize = 5000;
/// A younger transaction almost certainly ends while a planned change waits for it, so a forecast leaves it out.
const TRANSACTION_MS_MIN: u64 = 1000;

/// The sessions of a cluster at all gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewaySessionsView {
    /// First those that cannot move, then pinned ones, and the oldest first.
    pub sessions: Vec<GatewaySessionView>,
    /// The number of sessions beyond the limit of the list.
    pub left_out: usize,
    /// The names of the nodes whose sessions may be missing.
    pub incomplete_nodes: Vec<String>,
    /// Why those nodes did not answer, and which other sessions would end.
    pub warnings: Vec<String>,
}

/// One client connection at a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewaySessionView {
    /// The node's name and a number, such as `n1-4711`.
    pub id: String,
    pub node: String,
    /// The client's address and port.
    pub client: String,
    pub role: String,
    pub database: String,
    pub application: String,
    /// The client has connected to the read-only port.
    pub read_only_port: bool,
    /// `session` or `transaction`.
    #[schema(value_type = String)]
    pub pool: PoolMode,
    /// `idle`, `in_transaction`, or `waiting` in the gateway.
    #[schema(value_type = String)]
    pub activity: Activity,
    pub age_ms: u64,
    pub transaction_age_ms: Option<u64>,
    /// The member of its backend; `null` while it has none.
    pub member: Option<String>,
    /// Its backend's process id, as in `pg_stat_activity`.
    pub backend_pid: Option<u32>,
    /// Why a pooled session keeps its backend.
    pub pinned: Vec<SessionReasonView>,
    /// Why the session would end at a planned change.
    pub cannot_move: Vec<SessionReasonView>,
    /// How often the session has moved to another backend.
    pub moves: u32,
}

/// A reason why a session is pinned or cannot move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionReasonView {
    /// Such as `temporary_objects`. The metrics use the same codes.
    pub code: String,
    pub message: String,
}

fn reasons(obstacles: &[Obstacle]) -> Vec<SessionReasonView> {
    let code = |obstacle| serde_json::to_value(obstacle).ok().and_then(|code| code.as_str().map(str::to_string));
    let view =
        |one: &Obstacle| SessionReasonView { code: code(*one).unwrap_or_default(), message: one.explain().into() };
    obstacles.iter().map(view).collect()
}

impl GatewaySessionsView {
    /// With `stopping`, it has only the sessions that would end if those members stopped by plan.
    pub fn new(
        record: &Record,
        cluster: &ClusterRecord,
        mut all: GatewaySessions,
        stopping: Option<&BTreeSet<MemberId>>,
    ) -> Self {
        if let Some(stopping) = stopping {
            all.listed.retain_mut(|(_, seen)| {
                let is_brief = seen.transaction_age_ms.is_none_or(|age| age < TRANSACTION_MS_MIN);
                seen.cannot_move.retain(|why| *why != Obstacle::OpenTransaction || !is_brief);
                let stays = seen.backend.is_some_and(|(member, _)| !stopping.contains(&member));
                !stays && !seen.cannot_move.is_empty()
            });
        }
        all.listed.sort_by_key(|(_, one)| (one.cannot_move.is_empty(), one.pinned.is_empty(), u64::MAX - one.age_ms));
        let left_out = all.left_out + all.listed.len().saturating_sub(SESSIONS_MAX);
        let name = |node: NodeId| record.nodes.get(&node).map_or_else(|| node.to_string(), |held| held.name.clone());
        let view = |(node, seen)| GatewaySessionView::new(cluster, name(node), seen);
        let warning =
            |(node, why): (&NodeId, &String)| format!("the sessions of node {} may be missing: {why}", name(*node));
        Self {
            sessions: all.listed.into_iter().take(SESSIONS_MAX).map(view).collect(),
            left_out,
            incomplete_nodes: all.incomplete.keys().copied().map(name).collect(),
            warnings: all.incomplete.iter().map(warning).collect(),
        }
    }
}

impl GatewaySessionView {
    fn new(cluster: &ClusterRecord, node: String, seen: SessionSeen) -> Self {
        Self {
            id: format!("{node}-{}", seen.id),
            node,
            client: seen.client.to_string(),
            role: seen.role,
            database: seen.database,
            application: seen.application,
            read_only_port: seen.read_only_port,
            pool: seen.pool,
            activity: seen.activity,
            age_ms: seen.age_ms,
            transaction_age_ms: seen.transaction_age_ms,
            member: seen.backend.map(|(member, _)| member_name(cluster, member)),
            backend_pid: seen.backend.map(|(_, pid)| pid),
            pinned: reasons(&seen.pinned),
            cannot_move: reasons(&seen.cannot_move),
            moves: seen.moves,
        }
    }
}
