//! Decides who the other side of a connection is. A node is its key: the list has the key, or a chain of endorsements leads to it from a
//! listed key. Dates play no part, so neither a wrong clock nor a long outage separates nodes.

use crate::pki::PkiError;
use crate::pki::presented::{Presented, PublicKey};
use pgstead_types::trust::key_list::ListedKeys;
use pgstead_types::{NodeId, Tick};
use rustls::pki_types::CertificateDer;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// The longest provisional cut. It only has to outlast an election and one Raft entry.
const CUT_MAX: Duration = Duration::from_secs(600);
/// A removed node may have forwarded the very request that removed it, and Raft may need its vote to take that vote away.
const TIME_TO_FINISH: Duration = Duration::from_secs(1);

/// Why the other side counts as the node that it names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proof {
    Listed,
    /// The node has joined after this list was last updated.
    Endorsed,
    /// The list is not enforced yet, and the deployment's CA has signed the certificate.
    SignedByCa,
}

/// Why the other side does not count as the node that it names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotAPeer {
    #[error("it was removed from the deployment")]
    Removed,
    #[error("it is cut off while it is being removed")]
    Cut,
    #[error("it has another key than the one that is listed for it")]
    OtherKey,
    #[error("its key is not listed, and no listed node has endorsed it")]
    Unlisted,
    #[error("its key is not listed, and it was endorsed by node {0}, which was removed")]
    EndorserRemoved(NodeId),
    /// It has proved the key of this edge.
    #[error("it is an edge, and may only ping and read the directory")]
    Edge(NodeId),
    /// It has proved the witness's key.
    #[error("it is a witness, and gets only sealed Raft messages")]
    Witness,
}

#[derive(Debug, Default)]
struct State {
    listed: ListedKeys,
    /// The keys of the listed roots. They are read once, because every call to a peer compares one.
    keys: BTreeMap<NodeId, PublicKey>,
    edge_roots: BTreeMap<NodeId, String>,
    /// The keys of those roots. They are kept apart, so that an edge never counts as a node and cannot endorse one.
    edges: BTreeMap<NodeId, PublicKey>,
    /// The witness is kept apart for the same reason.
    witness: Option<(NodeId, PublicKey)>,
    /// The end of each provisional cut.
    cut_until: BTreeMap<NodeId, Tick>,
}

/// This node's key list in memory. Clones share it.
#[derive(Clone, Debug)]
pub struct KeyList {
    ca: PublicKey,
    state: watch::Sender<State>,
}

impl KeyList {
    /// `ca_pem` is the deployment's CA, which proves nodes until the list is enforced.
    pub fn new(ca_pem: &str, listed: ListedKeys) -> Result<Self, PkiError> {
        let list = Self { ca: PublicKey::of_pem(ca_pem)?, state: watch::Sender::new(State::default()) };
        list.merge(&listed);
        Ok(list)
    }

    pub fn listed(&self) -> ListedKeys {
        self.state.borrow().listed.clone()
    }

    pub fn equals(&self, listed: &ListedKeys) -> bool {
        self.state.borrow().listed == *listed
    }

    pub fn is_enforced(&self) -> bool {
        self.state.borrow().listed.enforced
    }

    pub fn is_removed(&self, node: NodeId) -> bool {
        self.state.borrow().listed.removed.contains(&node)
    }

    pub fn lists(&self, node: NodeId, key: &PublicKey) -> bool {
        self.state.borrow().keys.get(&node) == Some(key)
    }

    /// Up to `count` removed nodes that are not in `known`.
    pub fn removed_except(&self, known: &BTreeSet<NodeId>, count: usize) -> BTreeSet<NodeId> {
        self.state.borrow().listed.removed.difference(known).take(count).copied().collect()
    }

    /// Adds keys and removals. Open connections are then checked again.
    pub fn merge(&self, other: &ListedKeys) {
        self.state.send_if_modified(|state| {
            // Read only the new roots: a join would otherwise read those of all nodes.
            let is_new = |(node, root): &(&NodeId, &String)| state.listed.roots.get(*node) != Some(*root);
            let new: BTreeMap<NodeId, String> =
                other.roots.iter().filter(is_new).map(|(node, root)| (*node, root.clone())).collect();
            let changed = state.listed.merge(other);
            if changed {
                state.keys.retain(|node, _| !new.contains_key(node));
                state.keys.extend(keys_of(&new));
                state.keys.retain(|node, _| state.listed.roots.contains_key(node));
            }
            changed
        });
    }

    /// Accepts exactly these roots from now on. Only an edge does this, whose list is the newest directory.
    pub fn replace(&self, roots: BTreeMap<NodeId, String>) {
        self.state.send_if_modified(|state| {
            let changed = state.listed.roots != roots || !state.listed.enforced;
            if changed {
                state.keys = keys_of(&roots);
                state.listed = ListedKeys { roots, removed: BTreeSet::new(), enforced: true };
            }
            changed
        });
    }

    /// Replaces the roots of the edges. A removed edge stays refused, even if an older record lists it again.
    pub fn set_edges(&self, roots: BTreeMap<NodeId, String>) {
        self.state.send_if_modified(|state| {
            let changed = state.edge_roots != roots;
            if changed {
                (state.edges, state.edge_roots) = (keys_of(&roots), roots);
            }
            changed
        });
    }

    /// Replaces the witness and its root.
    pub fn set_witness(&self, witness: Option<(NodeId, &str)>) {
        let witness = witness.and_then(|(id, root)| Some((id, PublicKey::of_pem(root).ok()?)));
        self.state.send_if_modified(|state| {
            let changed = state.witness != witness;
            state.witness = witness;
            changed
        });
    }

    /// Closes the connections from and to a node, and refuses new ones for a time. Unlike a removal, this is not saved and ends by itself.
    /// A later call replaces the time, so `Duration::ZERO` ends the cut.
    pub fn cut_for(&self, node: NodeId, duration: Duration) {
        let now = Tick::now();
        self.state.send_modify(|state| {
            state.cut_until.insert(node, now + duration.min(CUT_MAX));
            state.cut_until.retain(|_, until| *until > now);
        });
    }

    /// Reads the certificates of a finished handshake. Fails if they name no node.
    pub fn read(&self, certs: Option<&[CertificateDer<'_>]>) -> Result<Presented, PkiError> {
        Presented::read(certs.unwrap_or_default(), &self.ca)
    }

    /// Refuses a node that is removed or cut off, whatever its key. Such a node is not even called.
    pub fn check_id(&self, node: NodeId) -> Result<(), NotAPeer> {
        self.state.borrow().check_id(node)
    }

    /// Whether the other side is, at this moment, the node that it names.
    pub fn check(&self, presented: &Presented) -> Result<Proof, NotAPeer> {
        self.state.borrow().check(presented)
    }

    /// Waits until [`Self::check`] no longer gives the answer `was`. Another kind of proof does not count as a change.
    pub async fn verdict_changed(&self, presented: &Presented, was: Result<Proof, NotAPeer>) {
        let mut state = self.state.subscribe();
        // The wait cannot fail, because `self` holds the sender.
        let _ = state.wait_for(|state| state.check(presented).err() != was.err()).await;
    }

    /// How long an open connection of a node that is no longer accepted may finish its requests.
    pub fn time_to_finish(&self, node: NodeId) -> Duration {
        let state = self.state.borrow();
        if state.listed.removed.contains(&node) && !state.is_cut(node) { TIME_TO_FINISH } else { Duration::ZERO }
    }
}

fn keys_of(roots: &BTreeMap<NodeId, String>) -> BTreeMap<NodeId, PublicKey> {
    roots.iter().filter_map(|(node, root)| Some((*node, PublicKey::of_pem(root).ok()?))).collect()
}

impl State {
    fn check_id(&self, node: NodeId) -> Result<(), NotAPeer> {
        if self.listed.removed.contains(&node) {
            return Err(NotAPeer::Removed);
        }
        if self.is_cut(node) { Err(NotAPeer::Cut) } else { Ok(()) }
    }

    fn check(&self, presented: &Presented) -> Result<Proof, NotAPeer> {
        self.check_id(presented.node)?;
        if let Some(key) = self.edges.get(&presented.node) {
            return Err(if *key == presented.key { NotAPeer::Edge(presented.node) } else { NotAPeer::OtherKey });
        }
        if let Some((_, key)) = self.witness.as_ref().filter(|(id, _)| *id == presented.node) {
            return Err(if *key == presented.key { NotAPeer::Witness } else { NotAPeer::OtherKey });
        }
        match self.keys.get(&presented.node) {
            Some(key) if *key == presented.key => Ok(Proof::Listed),
            _ if !self.listed.enforced && presented.is_signed_by_ca => Ok(Proof::SignedByCa),
            Some(_) => Err(NotAPeer::OtherKey),
            None => self.follow_endorsements(presented),
        }
    }

    fn is_cut(&self, node: NodeId) -> bool {
        self.cut_until.get(&node).is_some_and(|until| *until > Tick::now())
    }

    /// Follows the chain from the presented key to the first listed endorser.
    fn follow_endorsements(&self, presented: &Presented) -> Result<Proof, NotAPeer> {
        let mut links = presented.endorsements.iter();
        let own = links.next().filter(|link| link.node == presented.node && link.key == presented.key);
        let mut link = own.ok_or(NotAPeer::Unlisted)?;
        loop {
            if self.listed.removed.contains(&link.by) {
                return Err(NotAPeer::EndorserRemoved(link.by));
            }
            // A node that is cut off must not return under a new id.
            if self.is_cut(link.by) {
                return Err(NotAPeer::Cut);
            }
            if let Some(key) = self.keys.get(&link.by) {
                return if key.has_signed(&link.der) { Ok(Proof::Endorsed) } else { Err(NotAPeer::Unlisted) };
            }
            let endorser = links.next().filter(|next| next.node == link.by && next.key.has_signed(&link.der));
            link = endorser.ok_or(NotAPeer::Unlisted)?;
        }
    }
}
