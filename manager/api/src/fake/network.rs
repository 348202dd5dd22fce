//! The network settings of a fake deployment.

use super::Fake;
use crate::backend::{Backend, Rejected};
use crate::network::NetworkService;
use async_trait::async_trait;
use pgstead_types::WallTime;
use pgstead_types::network::mesh::{MeshState, StateAsked};
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Command;

#[async_trait]
impl NetworkService for Fake {
    async fn change_network(&self, change: NetworkChange) -> Result<u64, Rejected> {
        if matches!(change, NetworkChange::LimitKeepers { .. }) {
            self.apply(&Command::BeginFleet { at: WallTime(0) })?;
        }
        self.apply(&Command::Network { at: WallTime(0), change })?;
        Ok(self.record().revision)
    }

    async fn mesh_states(&self, _: StateAsked) -> std::collections::BTreeMap<pgstead_types::NodeId, MeshState> {
        let ready = MeshState { has_endpoint: true, ..MeshState::default() };
        self.record().accepted_nodes().map(|node| (node.id, ready.clone())).collect()
    }

    async fn await_certificates(&self) -> Vec<String> {
        Vec::new()
    }

    fn steady_lines(&self) -> std::sync::Arc<pgstead_types::network::lines::Lines> {
        Default::default()
    }

    async fn measure_lines(&self) -> crate::network::MeasuredLines {
        self.known_lines()
    }

    fn known_lines(&self) -> crate::network::MeasuredLines {
        let directory = self.record().directory();
        crate::network::MeasuredLines { directory, ..self.state().lines.clone() }
    }

    fn relay_to_controller(&self) -> Option<pgstead_types::NodeId> {
        self.state().relay
    }

    async fn await_next_controller(&self, _: Option<pgstead_types::NodeId>, _: std::time::Duration) -> bool {
        let mut state = self.state();
        let Some((next, observed)) = state.next_controller.take() else { return false };
        (state.controller, state.observed) = (Some(next), observed);
        true
    }

    async fn create_edge_token(
        &self,
        ttl: std::time::Duration,
        by: pgstead_types::AccessTokenId,
    ) -> Result<crate::backend::NewJoinToken, Rejected> {
        let token = pgstead_types::Secret::new("join-me-as-edge");
        Ok(crate::backend::NewJoinToken { token, ..self.create_join_token(ttl, by).await? })
    }

    async fn create_witness_token(
        &self,
        ttl: std::time::Duration,
        by: pgstead_types::AccessTokenId,
    ) -> Result<crate::backend::NewJoinToken, Rejected> {
        let token = pgstead_types::Secret::new("join-me-as-witness");
        Ok(crate::backend::NewJoinToken { token, ..self.create_join_token(ttl, by).await? })
    }

    fn observe_edge(&self, edge: pgstead_types::NodeId) -> Option<pgstead_types::network::edges::EdgeSeen> {
        self.state().edges.get(&edge).cloned()
    }
}
