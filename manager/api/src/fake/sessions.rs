//! The sessions at a fake deployment's gateways. They all belong to the cluster `app`.

use super::{APP, Fake};
use crate::backend::Rejected;
use crate::sessions::{GatewaySessions, SessionService};
use async_trait::async_trait;
use pgstead_types::{ClusterId, NodeId};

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
