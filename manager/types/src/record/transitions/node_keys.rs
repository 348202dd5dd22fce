//! Admits nodes, and changes the list of their keys. Every change of the list raises the trust serial.

use crate::codes::EventKind;
use crate::ids::{NodeId, TokenId};
use crate::record::refusal::{conflict, not_found};
use crate::record::{ACCESS, NodeRecord, Record, Refusal};
use crate::time::WallTime;
use crate::trust::cluster::TrustStage;
use crate::trust::deployment::NodeKey;
use crate::trust::key_list::ListedKeys;
use std::collections::BTreeSet;

/// A quorum recovery skips this many trust serials. Hosts may have loaded serials of the lost entries, and must not seem up to date.
const SERIALS_SKIPPED: u64 = 1_000_000;

impl Record {
    /// The record's part of the key list. Each node merges it into its own list.
    pub fn listed_keys(&self) -> ListedKeys {
        ListedKeys {
            roots: self.trust.node_keys.iter().map(|(node, key)| (*node, key.root_pem.clone())).collect(),
            removed: self.removed_nodes.clone(),
            enforced: self.trust.keys_enforced,
        }
    }

    /// The nodes that other nodes accept. A lost or locked-out node stays in `nodes` while it has members, but counts as removed.
    pub fn accepted_nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values().filter(|node| !self.removed_nodes.contains(&node.id))
    }

    /// Uses up a join token and adds the node, with its key if `root_pem` is given. Returns false if the node has joined already.
    pub(super) fn admit_node(
        &mut self,
        at: WallTime,
        token: TokenId,
        node: &NodeRecord,
        root_pem: Option<&str>,
    ) -> Result<bool, Refusal> {
        self.check_node_name(node)?;
        let bad_token = |why: &str| Refusal::BadToken { why: why.into() };
        let held = self.join_tokens.get_mut(&token).ok_or_else(|| bad_token("unknown"))?;
        if self.tokens.for_edges.contains(&token) {
            return Err(bad_token("for an edge, and admits no full node"));
        }
        if self.tokens.for_witness.contains(&token) {
            return Err(bad_token("for a witness, and admits no full node"));
        }
        let recorded_root = self.trust.node_keys.get(&node.id).map(|key| key.root_pem.as_str());
        match held.used_by {
            // A node that has already joined with this token repeats its request because the answer was lost. Report success again.
            Some(by) if by == node.id && (root_pem.is_none() || root_pem == recorded_root) => return Ok(false),
            Some(_) => return Err(bad_token("used already")),
            None if at >= held.expires_at => return Err(bad_token("expired")),
            None => {}
        }
        if root_pem.is_none() && self.trust.keys_enforced {
            return Err(conflict("the deployment has just begun to require a key from each node; join again"));
        }
        // A host with a key chooses its own id, because its root names the id.
        let is_present = self.nodes.contains_key(&node.id)
            || self.network.edges.contains_key(&node.id)
            || self.witness.as_ref().is_some_and(|witness| witness.id == node.id);
        if root_pem.is_some() && (is_present || self.removed_nodes.contains(&node.id)) {
            return Err(conflict(format!(
                "the node id {} was used before; join again with an empty data_dir",
                node.id
            )));
        }
        held.used_by = Some(node.id);
        self.review_join(token);
        self.nodes.insert(node.id, node.clone());
        self.admit_as_worker_if_needed(node.id);
        if let Some(root_pem) = root_pem {
            self.list_key(node.id, root_pem);
        }
        let message = format!("node {} joined at {}:{}", node.name, node.host, node.port);
        self.note(at, EventKind::NodeJoined, message, None, Some(node.id));
        Ok(true)
    }

    fn list_key(&mut self, node: NodeId, root_pem: &str) {
        self.trust.serial += 1;
        self.trust.node_keys.insert(node, NodeKey { root_pem: root_pem.to_string(), serial: self.trust.serial });
    }

    /// Records a node's first key. A key is never replaced.
    pub(super) fn record_key(&mut self, at: WallTime, node: NodeId, root_pem: &str) -> Result<(), Refusal> {
        let name =
            self.accepted_nodes().find(|held| held.id == node).ok_or_else(|| not_found("node", node))?.name.clone();
        if self.trust.node_keys.contains_key(&node) {
            return Err(conflict(format!("node {name} has a key already")));
        }
        self.list_key(node, root_pem);
        self.note(at, EventKind::NodeKeyRecorded, format!("the key of node {name} was recorded"), None, Some(node));
        Ok(())
    }

    pub(super) fn enforce_keys(&mut self, at: WallTime) -> Result<(), Refusal> {
        if self.trust.keys_enforced {
            return Ok(());
        }
        if let Some(node) = self.accepted_nodes().find(|node| !self.trust.node_keys.contains_key(&node.id)) {
            return Err(conflict(format!("node {} has no recorded key yet", node.name)));
        }
        self.trust.keys_enforced = true;
        self.trust.serial += 1;
        self.trust.enforced_serial = if self.nodes.len() > 1 { self.trust.serial } else { 0 };
        self.note(at, EventKind::NodeKeysEnforced, "nodes now accept each other only by their keys".into(), None, None);
        Ok(())
    }

    /// Counts a node or an edge as removed for good, and drops its key.
    pub(super) fn revoke_node(&mut self, node: NodeId) {
        self.forget_edge(node);
        self.witness.take_if(|witness| witness.id == node);
        let is_new = self.removed_nodes.insert(node);
        let had_key = self.trust.node_keys.remove(&node).is_some();
        // The entries of older builds must replay to the record that those builds had, which has no serial.
        if had_key || (is_new && self.has_format(ACCESS)) {
            self.trust.serial += 1;
        }
    }

    pub(super) fn repeat_removal(&mut self, at: WallTime, node: NodeId) {
        if self.removed_nodes.contains(&node) {
            return;
        }
        self.revoke_node(node);
        let name = self.nodes.get(&node).map_or_else(|| node.to_string(), |held| held.name.clone());
        let message = format!("the removal of node {name} was lost in a recovery, and was recorded again");
        self.note(at, EventKind::NodeRemovalRepeated, message, None, Some(node));
    }

    /// The part of a quorum recovery that concerns trust. Every open phase waits for all hosts again.
    pub(super) fn recover_trust(&mut self, lost: &BTreeSet<NodeId>) {
        if !self.has_format(ACCESS) {
            return;
        }
        lost.iter().for_each(|node| self.revoke_node(*node));
        self.trust.serial += SERIALS_SKIPPED;
        let serial = self.trust.serial;
        if let Some(rotation) = &mut self.trust.rotation {
            rotation.serial = serial;
        }
        for trust in self.clusters.values_mut().map(|cluster| &mut cluster.secrets.trust) {
            if matches!(trust.stage, TrustStage::BothTrusted | TrustStage::OwnLeaves) {
                trust.stage_serial = serial;
            }
            if let Some(rotation) = &mut trust.rotation {
                rotation.serial = serial;
            }
        }
    }
}
