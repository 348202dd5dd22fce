//! Admits and removes edges. An edge is never in `Record::nodes` or in the node keys, so no member and no Raft group trusts it.

use crate::access::tokens::AccessChange;
use crate::codes::EventKind;
use crate::ids::{AccessTokenId, NodeId, TokenId};
use crate::network::edges::{EDGES_MAX, EdgeRecord};
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::time::WallTime;

/// The record remembers that this many removed ids were edges. The key of an older one stays refused.
const REMOVED_EDGES_MAX: usize = 1000;

impl Record {
    /// The edge with this id or name.
    pub fn find_edge(&self, asked: &str) -> Option<(NodeId, &EdgeRecord)> {
        let mut edges = self.network.edges.iter().map(|(id, edge)| (*id, edge));
        edges.find(|(id, edge)| edge.name == asked || id.to_string() == asked)
    }

    /// Whether this name or id is that of a present or removed edge.
    pub fn is_or_was_edge(&self, asked: &str) -> bool {
        let mut removed = self.trust.removed_edges.iter();
        self.find_edge(asked).is_some() || removed.any(|(id, name)| name == asked || id.to_string() == asked)
    }

    pub(super) fn add_edge_token(
        &mut self,
        at: WallTime,
        id: TokenId,
        secret_sha256: &str,
        expires_at: WallTime,
        by: AccessTokenId,
    ) -> Result<(), Refusal> {
        let secret_sha256 = secret_sha256.to_string();
        self.change_access(at, &AccessChange::AddJoinToken { id, secret_sha256, expires_at, by })?;
        self.tokens.for_edges.retain(|id| self.join_tokens.contains_key(id));
        self.tokens.for_edges.insert(id);
        Ok(())
    }

    /// Uses up an edge token. An edge that is recorded already gets the new name, address and region; the caller has checked its key.
    pub(super) fn admit_edge(
        &mut self,
        at: WallTime,
        token: TokenId,
        id: NodeId,
        edge: &EdgeRecord,
    ) -> Result<(), Refusal> {
        let bad_token = |why: &str| Refusal::BadToken { why: why.into() };
        let held = self.join_tokens.get(&token).ok_or_else(|| bad_token("unknown"))?;
        if !self.tokens.for_edges.contains(&token) {
            return Err(bad_token("for a full node, and an edge needs one that was made with --edge"));
        }
        let before = self.network.edges.get(&id);
        let edge = EdgeRecord { joined_at: before.map_or(edge.joined_at, |before| before.joined_at), ..edge.clone() };
        match held.used_by {
            // The edge repeats its request, because the answer was lost.
            Some(by) if by == id && before == Some(&edge) => return Ok(()),
            Some(_) => return Err(bad_token("used already")),
            None if at >= held.expires_at => return Err(bad_token("expired")),
            None => {}
        }
        self.check_edge_may_join(id, &edge)?;
        let (kind, verb) =
            if before.is_some() { (EventKind::EdgeUpdated, "is now") } else { (EventKind::EdgeJoined, "joined") };
        let message = format!("edge {} {verb} at {}:{}", edge.name, edge.host, edge.port);
        self.join_tokens.entry(token).and_modify(|held| held.used_by = Some(id));
        self.review_join(token);
        self.network.edges.insert(id, edge);
        // Gateways repeat the serial once their certificates name the edge's host.
        self.trust.serial += 1;
        self.note(at, kind, message, None, Some(id));
        Ok(())
    }

    fn check_edge_may_join(&self, id: NodeId, edge: &EdgeRecord) -> Result<(), Refusal> {
        // An edge has no other way to recognize a node than by its recorded key.
        if !self.trust.keys_enforced {
            return Err(conflict(
                "not every node has a recorded key yet; `pgstead status` names the nodes to wait for",
            ));
        }
        if self.node_or_witness(id).is_some() || self.removed_nodes.contains(&id) {
            return Err(conflict(format!("the id {id} was used before; join again with an empty data_dir")));
        }
        let mut others = self.network.edges.iter().filter(|(other, _)| **other != id);
        if others.clone().count() >= EDGES_MAX {
            return Err(conflict(format!("a deployment has at most {EDGES_MAX} edges; remove one first")));
        }
        let is_taken = self.node_named(&edge.name).is_some() || self.find_witness(&edge.name).is_some();
        if is_taken || others.any(|(_, other)| other.name == edge.name) {
            return Err(Refusal::Exists { what: "node".into(), name: edge.name.clone() });
        }
        Ok(())
    }

    pub(super) fn remove_edge(&mut self, at: WallTime, id: NodeId) -> Result<(), Refusal> {
        let name = self.network.edges.get(&id).ok_or_else(|| not_found("edge", id))?.name.clone();
        self.revoke_node(id);
        self.note(at, EventKind::EdgeRemoved, format!("edge {name} removed"), None, Some(id));
        Ok(())
    }

    /// Takes an edge out of the directory. Does nothing for another id.
    pub(crate) fn forget_edge(&mut self, id: NodeId) {
        let Some(edge) = self.network.edges.remove(&id) else { return };
        self.trust.removed_edges.insert(id, edge.name);
        if self.trust.removed_edges.len() > REMOVED_EDGES_MAX {
            self.trust.removed_edges.pop_first();
        }
    }
}
