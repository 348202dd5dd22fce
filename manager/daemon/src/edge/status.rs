//! The state of this edge, for its pings and its health checks.

use crate::gateway::health::GatewayHealth;
use crate::host::config::NodeConfig;
use crate::network::lines::LineWatch;
use pgstead_api::servers::authority;
use pgstead_types::network::edges::EdgeStatus;
use pgstead_types::network::lines::LineState;
use pgstead_types::{Finding, FindingCode, NodeId};
use std::time::Duration;

/// As often as the pings that carry the status.
const TELL_EVERY: Duration = Duration::from_millis(500);
/// A ping has a size limit, and a gateway that cannot listen has a finding for each port.
const FINDINGS_MAX: usize = 8;

#[derive(Clone)]
pub struct Status {
    pub me: NodeId,
    pub config: NodeConfig,
    pub lines: LineWatch,
    pub gateway: GatewayHealth,
}

impl Status {
    /// Never returns.
    pub async fn tell_nodes(self) {
        loop {
            let findings = self.moved().into_iter().chain(self.gateway.findings()).take(FINDINGS_MAX).collect();
            let version = env!("CARGO_PKG_VERSION").to_string();
            self.lines.set_edge_status(EdgeStatus { version, revision: self.revision(), findings });
            tokio::time::sleep(TELL_EVERY).await;
        }
    }

    /// 0 until the first directory has come from a node.
    pub fn revision(&self) -> u64 {
        self.lines.directory().borrow().version.revision
    }

    /// A node whose daemon is stopped counts too, because its gateway still serves.
    fn count_reachable_nodes(&self) -> usize {
        self.lines.lines().borrow().peers.values().filter(|line| line.state != LineState::Down).count()
    }

    /// Says why clients should not be sent here.
    pub fn check_ready(&self) -> Result<(), String> {
        if self.revision() == 0 {
            return Err("this edge has not received routes yet; check that it can dial the nodes' ports".into());
        }
        if self.count_reachable_nodes() == 0 {
            return Err("this edge reaches no node".into());
        }
        if let Some(finding) =
            self.gateway.findings().into_iter().find(|finding| finding.code == FindingCode::PortTaken)
        {
            return Err(finding.message);
        }
        self.gateway.process().map(drop).ok_or_else(|| "this edge's gateway does not run".into())
    }

    fn moved(&self) -> Option<Finding> {
        let newest = self.lines.directory().borrow().clone();
        let (recorded, config) = (newest.directory.nodes.get(&self.me)?, &self.config);
        let describe =
            |name: &str, host: &str, port, region: &str| format!("{name} at {} in {region}", authority(host, port));
        let before = describe(&recorded.name, &recorded.host, recorded.port, &recorded.region);
        let now = describe(&config.name, &config.host, config.port, &config.region);
        let text = format!(
            "this edge runs as {now}, but certificates and DNS have it as {before}. Run `pgstead token create --edge`, stop the edge's \
             daemon, and run `pgstead node join` there"
        );
        (before != now).then(|| Finding::warning(FindingCode::EdgeMoved, text))
    }
}
