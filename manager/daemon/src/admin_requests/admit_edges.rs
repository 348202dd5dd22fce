//! Admits edges and the witness. They get no certificate, no endorsement and no secret: only the addresses and public keys of the nodes.

use super::node_backend::NodeBackend;
use crate::pki::presented::NodeRoot;
use crate::pki::random_secret;
use pgstead_api::backend::{JoinAnswer, JoinRequest, Peer, Rejected};
use pgstead_types::network::edges::EdgeRecord;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::{Command, NodeRecord, REGIONS, WitnessRecord};
use pgstead_types::{TokenId, WallTime};
use rustls::pki_types::ServerName;

impl NodeBackend {
    /// The caller has checked the token's secret, and that the host holds the key of `root`.
    pub(super) async fn admit_edge(
        &self,
        token: TokenId,
        root: &NodeRoot,
        request: JoinRequest,
    ) -> Result<JoinAnswer, Rejected> {
        self.check_format(REGIONS, "an edge")?;
        // The host goes into the certificates of all gateways, so it must not make their signing fail.
        if ServerName::try_from(request.host.as_str()).is_err() {
            return Err(Rejected::Invalid {
                why: "host is neither an IP address nor a host name; change it in node.toml".into(),
            });
        }
        let recorded = self.consensus.record().network.edges.get(&root.node).map(|edge| edge.root_pem.clone());
        if recorded.as_ref().is_some_and(|recorded| NodeRoot::check(recorded).ok().as_ref() != Some(root)) {
            let why = format!("the edge {} has another key; join again with an empty data_dir", root.node);
            return Err(Rejected::Conflict { why });
        }
        let JoinRequest { name, host, port, region, root_pem, .. } = request;
        let (at, root_pem) = (WallTime::now(), recorded.or(root_pem).unwrap_or_default());
        let edge = EdgeRecord { name, host, port, region, root_pem, joined_at: at };
        self.propose(Command::Network { at, change: NetworkChange::AdmitEdge { token, id: root.node, edge } }).await?;
        let unconfirmed_nodes = self.await_new_names().await;
        Ok(JoinAnswer { unconfirmed_nodes, ..self.answer_without_secrets(root) })
    }

    /// The caller has checked the same as for an edge.
    pub(super) async fn admit_witness(
        &self,
        token: TokenId,
        root: &NodeRoot,
        request: JoinRequest,
    ) -> Result<JoinAnswer, Rejected> {
        if ServerName::try_from(request.host.as_str()).is_err() {
            let why = "host is neither an IP address nor a host name; change it in node.toml".into();
            return Err(Rejected::Invalid { why });
        }
        let JoinRequest { name, host, port, region, zone, root_pem, .. } = request;
        let (at, root_pem, key) = (WallTime::now(), root_pem.unwrap_or_default(), random_secret());
        let witness = WitnessRecord { id: root.node, name, host, port, region, zone, root_pem, key, joined_at: at };
        self.propose(Command::Network { at, change: NetworkChange::AdmitWitness { token, witness } }).await?;
        Ok(self.answer_without_secrets(root))
    }

    fn answer_without_secrets(&self, root: &NodeRoot) -> JoinAnswer {
        let record = self.consensus.record();
        let peer = |node: &NodeRecord| Peer { node: node.id, host: node.host.clone(), port: node.port };
        JoinAnswer {
            node: root.node,
            deployment: record.deployment.as_ref().map(|deployment| deployment.id).unwrap_or_default(),
            ca_pem: record.authorities().map(|cas| cas.bundle()).unwrap_or_default(),
            cert_pem: String::new(),
            peers: record.keeper_nodes().map(peer).collect(),
            recovery: self.consensus.recovery(),
            keys: record.listed_keys(),
            endorsements: Vec::new(),
            unconfirmed_nodes: Vec::new(),
        }
    }
}
