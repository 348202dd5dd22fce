//! An operator's changes of the network settings.

mod certified;
mod ephemeral_ports;

use super::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::network::NetworkService;
use pgstead_types::WallTime;
use pgstead_types::network::mesh::{MeshState, StateAsked};
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::{Command, FLEET, OPERATOR, REGIONS};

#[async_trait]
impl NetworkService for NodeBackend {
    async fn change_network(&self, change: NetworkChange) -> Result<u64, Rejected> {
        self.ensure_format(REGIONS, "this network feature").await?;
        if let NetworkChange::AddPorts(range) = &change {
            self.check_format(FLEET, "a further range of ports")?;
            ephemeral_ports::check(*range).map_err(|why| Rejected::Conflict { why })?;
        }
        if matches!(change, NetworkChange::LimitKeepers { .. }) {
            self.check_format(FLEET, "a limit of keepers")?;
        }
        if let NetworkChange::SetBalancer { balancer: Some(balancer) } = &change {
            self.check_gateways_know(OPERATOR, "support for balancers")?;
            if balancer.host_port.is_some() {
                self.ensure_format(pgstead_types::record::SITES, "a host port").await?;
                self.check_gateways_know(pgstead_types::record::SITES, "a host port")?;
            }
        }
        self.propose(Command::Network { at: WallTime::now(), change }).await
    }

    async fn mesh_states(&self, asked: StateAsked) -> std::collections::BTreeMap<pgstead_types::NodeId, MeshState> {
        self.mesh.states(asked).await
    }

    async fn await_certificates(&self) -> Vec<String> {
        self.await_new_names().await
    }

    fn steady_lines(&self) -> std::sync::Arc<pgstead_types::network::lines::Lines> {
        self.lines.lines().borrow().clone()
    }

    fn known_lines(&self) -> pgstead_api::network::MeasuredLines {
        let matrix = self.lines.matrix();
        if matrix.is_empty() {
            return Default::default();
        }
        let directory = self.lines.directory().borrow().directory.clone();
        pgstead_api::network::MeasuredLines { directory, matrix, findings: Vec::new() }
    }

    async fn measure_lines(&self) -> pgstead_api::network::MeasuredLines {
        let matrix = self.lines.measure().await;
        let directory = self.lines.directory().borrow().directory.clone();
        let findings = crate::network::lines::findings::of_lines(&directory, &matrix);
        pgstead_api::network::MeasuredLines { directory, matrix, findings }
    }

    fn relay_to_controller(&self) -> Option<pgstead_types::NodeId> {
        self.lines.way_to_controller().map(|(relay, _)| relay)
    }

    async fn await_next_controller(&self, former: Option<pgstead_types::NodeId>, limit: std::time::Duration) -> bool {
        if !self.reachability.controller_is_reachable() || self.reachability.no_quorum().is_some() {
            return false;
        }
        let mut leadership = self.consensus.watch_leadership();
        let next = leadership.wait_until(|now| now.leader.is_some() && now.leader != former);
        // After the limit, the former controller may still be the one to ask: it had only just been elected.
        tokio::time::timeout(limit, next).await.ok();
        leadership.get().leader.is_some()
    }

    async fn create_edge_token(
        &self,
        ttl: std::time::Duration,
        by: pgstead_types::AccessTokenId,
    ) -> Result<pgstead_api::backend::NewJoinToken, Rejected> {
        self.ensure_format(REGIONS, "an edge").await?;
        self.new_join_token(ttl, by, crate::network::join_token::Admits::Edge).await
    }

    async fn create_witness_token(
        &self,
        ttl: std::time::Duration,
        by: pgstead_types::AccessTokenId,
    ) -> Result<pgstead_api::backend::NewJoinToken, Rejected> {
        self.new_join_token(ttl, by, crate::network::join_token::Admits::Witness).await
    }

    fn observe_edge(&self, edge: pgstead_types::NodeId) -> Option<pgstead_types::network::edges::EdgeSeen> {
        self.lines.edge_seen(edge)
    }
}
