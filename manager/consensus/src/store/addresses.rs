//! The nodes' addresses, as Raft's log has named them.

use crate::type_config::{RaftAddress, RaftMembership};
use pgstead_types::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The nodes' addresses from the latest Raft membership. Each call looks its address up, so it follows a change at once.
#[derive(Clone, Default)]
pub(crate) struct AddressBook(Arc<Mutex<BTreeMap<NodeId, RaftAddress>>>);

impl AddressBook {
    pub fn get(&self, node: NodeId) -> Option<RaftAddress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned()
    }
    pub fn note(&self, node: NodeId, address: &RaftAddress) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, address.clone());
    }
    pub fn note_all(&self, membership: &RaftMembership) {
        let mut book = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        book.extend(membership.nodes().map(|(node, address)| (*node, address.clone())));
    }
}
