//! Admits and removes the witness, and answers questions about the hosts that may vote.

use crate::access::tokens::AccessChange;
use crate::codes::EventKind;
use crate::ids::{AccessTokenId, NodeId, TokenId};
use crate::record::refusal::{Refusal, conflict};
use crate::record::{NodeRecord, NodeService, Record, WitnessRecord};
use crate::survival::Survive;
use crate::time::WallTime;
use std::borrow::Cow;

impl Record {
    pub fn is_witness(&self, host: NodeId) -> bool {
        self.witness.as_ref().is_some_and(|witness| witness.id == host)
    }

    /// The witness, described like a node that has neither Postgres nor a pool.
    pub fn witness_node(&self) -> Option<NodeRecord> {
        self.witness.as_ref().map(as_node)
    }

    /// The witness, if it has this name or id.
    pub fn find_witness(&self, asked: &str) -> Option<NodeRecord> {
        self.witness_node().filter(|witness| witness.name == asked || witness.id.to_string() == asked)
    }

    /// The host behind an id of the Raft group.
    pub fn node_or_witness(&self, id: NodeId) -> Option<Cow<'_, NodeRecord>> {
        match self.nodes.get(&id) {
            Some(node) => Some(Cow::Borrowed(node)),
            None => self.witness_node().filter(|witness| witness.id == id).map(Cow::Owned),
        }
    }

    /// The sites between which a witness decides: the nodes' regions, or the zones of their only region, or the hosts of their only zone.
    pub fn sites(&self) -> Survive {
        let places = Vec::from_iter(self.accepted_nodes().map(NodeRecord::place));
        [Survive::Region, Survive::Zone].into_iter().find(|area| area.sizes(&places).len() > 1).unwrap_or_default()
    }

    pub fn check_has_no_witness(&self) -> Result<(), Refusal> {
        match &self.witness {
            Some(WitnessRecord { name, .. }) => Err(conflict(format!(
                "the deployment has the witness {name}, and a second one would not help; to replace it, run `pgstead node remove \
                 {name}` first"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn add_witness_token(
        &mut self,
        at: WallTime,
        id: TokenId,
        secret_sha256: &str,
        expires_at: WallTime,
        by: AccessTokenId,
    ) -> Result<(), Refusal> {
        self.check_has_no_witness()?;
        let secret_sha256 = secret_sha256.to_string();
        self.change_access(at, &AccessChange::AddJoinToken { id, secret_sha256, expires_at, by })?;
        self.tokens.for_witness.retain(|id| self.join_tokens.contains_key(id));
        self.tokens.for_witness.insert(id);
        Ok(())
    }

    /// Uses up a witness token. The caller has checked that the host holds the key of its root.
    pub(super) fn admit_witness(
        &mut self,
        at: WallTime,
        token: TokenId,
        witness: &WitnessRecord,
    ) -> Result<(), Refusal> {
        let bad_token = |why: &str| Refusal::BadToken { why: why.into() };
        let held = self.join_tokens.get(&token).ok_or_else(|| bad_token("unknown"))?;
        if !self.tokens.for_witness.contains(&token) {
            return Err(bad_token("for another kind of host, and a witness needs one that was made with --witness"));
        }
        let is_recorded = self.witness.as_ref().is_some_and(|recorded| recorded.root_pem == witness.root_pem);
        match held.used_by {
            // The witness repeats its request, because the answer was lost. The first sealing key stays.
            Some(by) if by == witness.id && is_recorded => return Ok(()),
            Some(_) => return Err(bad_token("used already")),
            None if at >= held.expires_at => return Err(bad_token("expired")),
            None => {}
        }
        self.check_witness_may_join(witness)?;
        self.join_tokens.entry(token).and_modify(|held| held.used_by = Some(witness.id));
        self.review_join(token);
        self.witness = Some(witness.clone());
        // Nodes load the witness's key when the serial changes.
        self.trust.serial += 1;
        let message = format!("witness {} joined at {}:{}", witness.name, witness.host, witness.port);
        self.note(at, EventKind::NodeJoined, message, None, Some(witness.id));
        Ok(())
    }

    fn check_witness_may_join(&self, witness: &WitnessRecord) -> Result<(), Refusal> {
        self.check_has_no_witness()?;
        // A witness has no other way to recognize a node than by its recorded key.
        if !self.trust.keys_enforced {
            return Err(conflict(
                "not every node has a recorded key yet; `pgstead status` names the nodes to wait for",
            ));
        }
        let id = witness.id;
        if self.nodes.contains_key(&id) || self.network.edges.contains_key(&id) || self.removed_nodes.contains(&id) {
            return Err(conflict(format!("the id {id} was used before; join again with an empty data_dir")));
        }
        self.check_node_name(&as_node(witness))?;
        let (site, place) = (self.sites().max(Survive::Zone), witness.place());
        match self.accepted_nodes().find(|node| site.joins(&node.place(), &place)) {
            Some(near) => Err(conflict(format!(
                "the witness is in the same {site} as node {}, and would be lost with it; put it at a third place, and set \
                 `{site}` in its node.toml",
                near.name
            ))),
            None => Ok(()),
        }
    }

    /// Its key is refused for good. Like an edge, it has held no secret, and is never locked out.
    pub(crate) fn remove_witness(&mut self, at: WallTime) {
        let Some(witness) = self.witness.take() else { return };
        self.revoke_node(witness.id);
        self.note(at, EventKind::NodeRemoved, format!("witness {} removed", witness.name), None, Some(witness.id));
        self.trust.removed_edges.insert(witness.id, witness.name);
    }
}

fn as_node(witness: &WitnessRecord) -> NodeRecord {
    NodeRecord {
        id: witness.id,
        name: witness.name.clone(),
        host: witness.host.clone(),
        port: witness.port,
        region: witness.region.clone(),
        zone: witness.zone.clone(),
        labels: Default::default(),
        client_address: None,
        processor: Default::default(),
        postgres_majors: Vec::new(),
        pools: Vec::new(),
        joined_at: witness.joined_at,
        service: NodeService::Open,
    }
}
