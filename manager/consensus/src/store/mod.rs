//! The store of one node: its vote, its log and the record, in one redb database.
//!
//! The log and the record live in memory and are read from there; the disk holds the vote, the log, how far it was
//! committed, and the last snapshot, from which openraft rebuilds the record at a start. `disk` is the file, `writer`
//! the order of writes, `envelope` the stored forms, `log` and `state_machine` what openraft asks for.

mod addresses;
#[cfg(test)]
mod console_format_tests;
pub(crate) mod disk;
pub(crate) mod envelope;
mod error;
mod flushed;
pub(crate) mod log;
#[cfg(test)]
mod released_snapshots;
pub(crate) mod snapshot_bytes;
pub(crate) mod state_machine;
pub(crate) mod writer;

pub(crate) use addresses::AddressBook;
pub use disk::StoreAt;
pub use error::StoreError;
pub(crate) use error::chain;
pub(crate) use flushed::Flushed;
pub use writer::Flush;

use log::LogStore;
use openraft::AsyncRuntime;
use pgstead_types::{DeploymentId, NodeId, RecoveryId};
use state_machine::StateMachine;
use std::sync::Arc;
use writer::Writer;

/// The parts that openraft is started with.
pub(crate) struct Store<R: AsyncRuntime> {
    pub log: LogStore<R>,
    pub state_machine: StateMachine<R>,
    pub writer: Arc<Writer>,
    pub addresses: AddressBook,
    pub recovery: Option<RecoveryId>,
    pub erased: Option<envelope::LogPosition>,
}

impl<R: AsyncRuntime> Store<R> {
    pub fn open(at: StoreAt, flush: Flush, node: NodeId, deployment: DeploymentId) -> Result<Self, StoreError> {
        let (disk, mut contents) = disk::Disk::open(at, node, deployment)?;
        let snapshot = contents
            .snapshot
            .take()
            .map(|stored| stored.into_raft().map_err(|why| StoreError::UnknownSnapshot { why }))
            .transpose()?;
        let addresses = AddressBook::default();
        let (recovery, erased) = (disk.recovery(), contents.erased);
        let writer = Arc::new(Writer::start(disk, flush)?);
        let log = LogStore::new(contents, writer.clone(), addresses.clone())?;
        let state_machine = StateMachine::new(snapshot, writer.clone(), addresses.clone());
        Ok(Self { log, state_machine, writer, addresses, recovery, erased })
    }
}

#[cfg(test)]
mod tests;
