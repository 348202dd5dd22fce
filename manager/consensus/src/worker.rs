//! Lets a node run on an excerpt of the record, and erases the full record of a node that has left the Raft group.

use crate::node::Consensus;
use crate::running_raft::{OpenOptions, RunningRaft};
use crate::store::disk::{Disk, Write};
use crate::store::envelope::{Ballot, LogPosition};
use crate::store::{StoreAt, chain};
use openraft::AsyncRuntime;
use pgstead_types::record::Record;
use pgstead_types::record::excerpt::ControllerSeen;
use pgstead_types::{DeploymentId, NodeId};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::{fs, io};

impl<R: AsyncRuntime> Consensus<R> {
    /// Makes a saved excerpt this node's record. Returns false if the node has a newer record, or has become a keeper.
    pub fn show_excerpt(&self, excerpt: Arc<Record>, seen: ControllerSeen) -> bool {
        self.inner.published.on_excerpt(excerpt, Some(seen))
    }

    /// Does the same with the excerpt that a starting daemon has found on its disk.
    pub fn restore_excerpt(&self, excerpt: Arc<Record>) -> bool {
        self.inner.published.on_excerpt(excerpt, None)
    }

    /// Whether the Raft store has any entry or snapshot.
    pub fn has_log(&self) -> bool {
        self.running().has_log()
    }

    /// On a keeper: a committed position at or after which `node` was a worker and outside the Raft group.
    pub fn released_at(&self, node: NodeId) -> Option<LogPosition> {
        // The position is read first, so that the record is at least as new.
        let (applied, record) = (self.running().applied(), self.record());
        applied.filter(|_| {
            !record.is_excerpt() && !record.is_keeper(node) && !self.membership().addresses.contains_key(&node)
        })
    }

    /// Replaces the Raft store in `file` by one that has only the vote. Returns false, and keeps the store, if its Raft log goes beyond
    /// `released_at`: the node may then be a voter again, and a commit may count on its copy.
    pub async fn erase_log(&self, file: &Path, released_at: LogPosition) -> io::Result<bool> {
        let (inner, old) = (&self.inner, self.running());
        old.is_replaced.store(true, Ordering::SeqCst);
        old.stop().await;
        let (node, deployment, flush, path) = (inner.node, inner.deployment, inner.flush, file.to_path_buf());
        let erased = flush.compute::<R, _>(move || replace_store(&path, node, deployment, released_at)).await;
        let (store, transport) = (StoreAt::File(file.to_path_buf()), inner.transport.clone());
        let options = OpenOptions { node, deployment, store, flush, transport, timing: inner.timing, log: inner.log };
        match RunningRaft::start(options, &inner.published).await {
            Ok(new) => *inner.running.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(new),
            Err(error) => inner.published.on_stopped(chain(&error).into()),
        }
        erased
    }
}

/// Writes a new file, because redb leaves deleted values in its free pages.
pub(crate) fn replace_store(
    file: &Path,
    node: NodeId,
    deployment: DeploymentId,
    released_at: LogPosition,
) -> io::Result<bool> {
    let (old, held) = Disk::open(StoreAt::File(file.to_path_buf()), node, deployment)?;
    let last_entry = held.entries.last_key_value().map(|(_, entry)| entry.at);
    let end = last_entry.max(held.purged).max(held.snapshot.and_then(|snapshot| snapshot.last)).max(held.erased);
    if end > Some(released_at) {
        return Ok(false);
    }
    let temporary = file.with_extension("new");
    if temporary.exists() {
        fs::remove_file(&temporary)?;
    }
    let (new, _) = Disk::open(StoreAt::File(temporary.clone()), node, deployment)?;
    // The node keeps its Raft vote, but not as one that a quorum granted. So it accepts whichever node leads that term.
    let ballot = held.ballot.map(|ballot| Ballot { granted_by_quorum: false, ..ballot });
    let kept = [ballot.map(Write::Ballot), end.map(Write::Erased), old.recovery().map(Write::Recovery)];
    new.write(kept.iter().flatten())?;
    drop((old, new));
    // Opening the store syncs the directory, before the node can vote again.
    fs::rename(&temporary, file)?;
    Ok(true)
}
