//! The sessions at a fake deployment's gateways. They all belong to the cluster `app`.

use super::{APP, Fake};
use crate::backend::Rejected;
use crate::sessions::{GatewaySessions, SessionService};
use async_trait::async_trait;
use pgstead_types::routes::session_list::{Activity, Obstacle, SessionSeen};
use pgstead_types::spec::gateway::PoolMode;
use pgstead_types::{ClusterId, MemberId, NodeId};

/// An idle session on `member`.
pub fn session(id: u32, member: MemberId, cannot_move: &[Obstacle]) -> SessionSeen {
    SessionSeen {
        id,
        client: ([10, 0, 0, 9], 50000).into(),
        role: "app".into(),
        database: "app".into(),
        application: "shop".into(),
        read_only_port: false,
        pool: PoolMode::Session,
        activity: Activity::Idle,
        age_ms: 60_000 - u64::from(id),
        transaction_age_ms: None,
        backend: Some((member, 4000 + id)),
        pinned: Vec::new(),
        cannot_move: cannot_move.to_vec(),
        moves: 0,
    }
}

#[async_trait]
impl SessionService for Fake {
    async fn list_sessions(&self, cluster: ClusterId) -> GatewaySessions {
        if cluster == APP { self.state().sessions.clone() } else { GatewaySessions::default() }
    }

    async fn end_session(&self, cluster: ClusterId, node: NodeId, id: u32) -> Result<bool, Rejected> {
        let listed = &mut self.state().sessions.listed;
        let at = listed.iter().position(|(its_node, seen)| (cluster, *its_node, seen.id) == (APP, node, id));
        Ok(at.map(|at| listed.remove(at)).is_some())
    }
}
