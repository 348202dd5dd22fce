//! Chooses between a host's own directory and a newer one from a peer, and checks the peer's. Pure.

use pgstead_types::NodeId;
use pgstead_types::network::directory::{Directory, DirectoryVersion, IssuedDirectory};
use pgstead_types::network::directory_delta::DirectoryDelta;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;

/// Enough for 30,000 clusters.
const BYTES_MAX: usize = 32 << 20;
/// A peer that holds one of the last directories gets only the changes. They share their unchanged entries.
const EARLIER_MAX: usize = 256;
/// A directory with up to this many clusters is always sent whole, so a small deployment keeps no earlier ones.
const WHOLE_UP_TO: usize = 20;

/// The answer to a request for the directory. Without `delta`, it has the form of an [`IssuedDirectory`].
#[derive(Serialize, Deserialize)]
pub struct Supplied {
    version: DirectoryVersion,
    by: NodeId,
    directory: Directory,
    /// The changes since the version in the request. `directory` is then empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delta: Option<DirectoryDelta>,
}

#[derive(Default)]
pub struct Directories {
    /// From the node's record, or from the edge's disk. A node passes on only this one.
    own: Arc<IssuedDirectory>,
    /// Newer than `own`.
    fetched: Option<Arc<IssuedDirectory>>,
    /// The previous values of `own`, newest first.
    earlier: VecDeque<Arc<IssuedDirectory>>,
}

/// Why a peer's directory was not taken. The previous directory stays in force.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error("it has {0} bytes; expected at most {BYTES_MAX}")]
    TooLarge(usize),
    #[error("it cannot be read, at line {0}, column {1}; upgrade this host if the peer runs a newer version")]
    Malformed(usize, usize),
    #[error("it contradicts itself: {0}")]
    Inconsistent(&'static str),
}

impl Directories {
    pub fn own(&self) -> &Arc<IssuedDirectory> {
        &self.own
    }

    pub fn newest(&self) -> &Arc<IssuedDirectory> {
        self.fetched.as_ref().unwrap_or(&self.own)
    }

    /// Drops the peer's directory once the own one has caught up, or no longer lists that peer. A node that was locked out may have lied.
    pub fn set_own(&mut self, own: IssuedDirectory, me: NodeId) {
        let is_edge = is_edge(&own, me);
        self.fetched.take_if(|fetched| {
            fetched.version <= own.version || !(is_edge || own.directory.nodes.contains_key(&fetched.by))
        });
        let supplies = own.directory.clusters.len() > WHOLE_UP_TO && own.directory.is_keeper(me);
        self.earlier.push_front(std::mem::replace(&mut self.own, Arc::new(own)));
        self.earlier.truncate(if supplies { EARLIER_MAX } else { 0 });
    }

    /// The own directory, for a peer that holds the version `held`.
    pub fn supply(&self, held: Option<DirectoryVersion>) -> Supplied {
        let IssuedDirectory { version, by, directory } = IssuedDirectory::clone(&self.own);
        let base = self.earlier.iter().find(|earlier| Some(earlier.version) == held);
        let delta = base.map(|base| directory.changes_since(&base.directory));
        Supplied { version, by, directory: if delta.is_some() { Directory::default() } else { directory }, delta }
    }

    /// The directory to which a peer may send changes. An edge's saved one may come from an earlier build, and lack fields.
    pub fn base(&self, me: NodeId) -> Option<Arc<IssuedDirectory>> {
        self.fetched.clone().or_else(|| (!is_edge(&self.own, me)).then(|| self.own.clone()))
    }

    /// Whether the host `me` should fetch this version from the peer `from`.
    ///
    /// A node listens only to keepers of its own record and recovery, as its Raft does. An edge has no record, and follows the latest recovery.
    pub fn wants(&self, me: NodeId, from: NodeId, offered: DirectoryVersion) -> bool {
        let is_edge = is_edge(&self.own, me);
        let known = if is_edge { self.newest() } else { &self.own };
        known.directory.is_keeper(from)
            && offered > self.newest().version
            && (is_edge || offered.recovery == self.own.version.recovery)
    }

    /// Takes a peer's directory, if it is still wanted.
    pub fn offer(&mut self, me: NodeId, issued: IssuedDirectory) {
        if self.wants(me, issued.by, issued.version) {
            self.fetched = Some(Arc::new(issued));
        }
    }
}

fn is_edge(issued: &IssuedDirectory, me: NodeId) -> bool {
    issued.directory.nodes.get(&me).is_some_and(|node| node.is_edge)
}

/// Reads the directory that the node `from` has sent. `base` is the directory that the request named.
pub fn read(bytes: &[u8], from: NodeId, base: Option<&IssuedDirectory>) -> Result<IssuedDirectory, Unusable> {
    if bytes.len() > BYTES_MAX {
        return Err(Unusable::TooLarge(bytes.len()));
    }
    let Supplied { version, by, mut directory, delta } =
        serde_json::from_slice(bytes).map_err(|error| Unusable::Malformed(error.line(), error.column()))?;
    if let Some(base) = base {
        // A whole directory is turned into changes too, so that it shares its unchanged entries with the base.
        let delta = delta.unwrap_or_else(|| directory.changes_since(&base.directory));
        directory = base.directory.clone();
        directory.apply(&delta);
    }
    let issued = IssuedDirectory { version, by, directory };
    let (nodes, clusters) = (&issued.directory.nodes, &issued.directory.clusters);
    let why = if issued.by != from || nodes.get(&from).is_none_or(|node| node.is_edge) {
        "it does not name its sender as a node"
    } else if nodes.values().any(|node| node.host.is_empty() || (node.port == 0 && !node.is_edge)) {
        "a node has no address"
    } else if clusters.values().any(|one| one.leader.is_some_and(|leader| !one.members.contains_key(&leader))) {
        "a leader is no member of its cluster"
    } else {
        return Ok(issued);
    };
    Err(Unusable::Inconsistent(why))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Dice, directory, id};
    use super::*;
    use pgstead_types::network::directory::DirectoryCluster;
    use pgstead_types::{ClusterId, MemberId, RecoveryId};

    fn issued(by: u128, recovery: Option<u128>, revision: u64) -> IssuedDirectory {
        let version = DirectoryVersion { recovery: recovery.map(RecoveryId::from_u128), revision };
        IssuedDirectory { version, by: id(by), directory: directory("abcD") }
    }

    /// The revision in force after each offer, on a host whose own directory has revision 5.
    fn after(me: u128, offers: &[IssuedDirectory]) -> Vec<u64> {
        let mut held = Directories::default();
        held.set_own(issued(1, None, 5), id(me));
        let offer = |offered: &IssuedDirectory| {
            held.offer(id(me), offered.clone());
            held.newest().version.revision
        };
        offers.iter().map(offer).collect()
    }

    #[test]
    fn directories_only_go_forward_and_never_come_from_an_edge_or_a_stranger() {
        let offers = [(2, 4), (2, 7), (3, 6), (4, 9), (8, 9), (3, 8)].map(|(by, revision)| issued(by, None, revision));
        assert_eq!(after(1, &offers), [5, 7, 7, 7, 7, 8]);
    }

    #[test]
    fn an_edge_follows_the_latest_recovery_and_a_node_only_its_own() {
        let offers = [issued(2, Some(1), 3), issued(3, None, 9), issued(3, Some(2), 2)];
        assert_eq!((after(4, &offers), after(1, &offers)), (vec![3, 3, 2], vec![5, 9, 9]));
    }

    #[test]
    fn the_directory_of_a_node_that_was_locked_out_is_dropped_whatever_its_revision() {
        let mut held = Directories::default();
        held.set_own(issued(1, None, 5), id(1));
        held.offer(id(1), issued(2, None, u64::MAX));
        held.set_own(issued(1, None, 6), id(1));
        assert_eq!((held.newest().by, held.own().version.revision), (id(2), 6));
        let mut without = issued(1, None, 7);
        without.directory.nodes.remove(&id(2));
        held.set_own(without, id(1));
        held.offer(id(1), issued(2, None, u64::MAX));
        assert_eq!(held.newest().version.revision, 7);
    }

    #[test]
    fn a_peer_with_a_recent_directory_gets_only_the_changes_and_no_worker_supplies_any() {
        let (mut old, mut held) = (issued(2, None, 7), Directories::default());
        old.directory.clusters = (0..500).map(|n| (ClusterId::from_u128(n), DirectoryCluster::default())).collect();
        let mut new = old.clone();
        (new.version.revision, new.directory.keepers.present) = (8, [id(1), id(2)].into());
        new.directory.clusters.remove(&ClusterId::from_u128(3));
        held.set_own(old.clone(), id(2));
        held.set_own(new.clone(), id(2));
        let answer =
            |revision| serde_json::to_vec(&held.supply(Some(DirectoryVersion { recovery: None, revision }))).unwrap();
        assert!(answer(7).len() < 600);
        assert_eq!(serde_json::from_slice::<IssuedDirectory>(&answer(6)).unwrap(), new);
        for revision in [6, 7] {
            assert_eq!(read(&answer(revision), id(2), Some(&old)).as_ref(), Ok(&new));
        }
        assert_eq!([1, 3].map(|from| held.wants(id(2), id(from), issued(1, None, 9).version)), [true, false]);
    }

    #[test]
    fn huge_malformed_and_inconsistent_directories_are_refused() {
        let read_as = |issued: &IssuedDirectory, from| read(&serde_json::to_vec(issued).unwrap(), id(from), None);
        let good = issued(2, None, 7);
        assert_eq!(read_as(&good, 2).as_ref(), Ok(&good));
        let mut leaderless = good.clone();
        let cluster = DirectoryCluster { leader: Some(MemberId::from_u128(1)), ..DirectoryCluster::default() };
        leaderless.directory.clusters.insert(ClusterId::from_u128(1), cluster);
        let empty = IssuedDirectory { directory: Default::default(), ..good.clone() };
        for (bad, from) in [(&good, 3), (&issued(4, None, 7), 4), (&leaderless, 2), (&empty, 2)] {
            assert!(matches!(read_as(bad, from), Err(Unusable::Inconsistent(_))), "{bad:?}");
        }
        assert_eq!(read(&vec![b' '; BYTES_MAX + 1], id(2), None), Err(Unusable::TooLarge(BYTES_MAX + 1)));
        let (bytes, mut dice) = (serde_json::to_vec(&good).unwrap(), Dice(7));
        for _ in 0..2000 {
            let mut damaged = bytes.clone();
            damaged[dice.below(bytes.len())] = dice.below(256) as u8;
            assert!(read(&damaged, id(2), None).ok().is_none_or(|read| read.directory.nodes.contains_key(&id(2))));
            assert!(read(&bytes[..dice.below(bytes.len())], id(2), None).is_err());
        }
    }
}
