//! Why the store cannot be opened, read or written.

use crate::type_config::{Change, Entry, Payload};
use pgstead_types::{DeploymentId, NodeId};
use std::io;
use std::sync::Arc;

/// Why the store cannot be used. After any of them the node is no voter until it is started again.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    #[error(
        "cannot {action} the consensus store {place}; this node no longer votes. Free space or repair the disk, then \
         restart the daemon: everything that was acknowledged is in the file"
    )]
    Io {
        action: String,
        place: String,
        #[source]
        source: Arc<redb::Error>,
    },
    #[error("the consensus store {place} is in use by another process; stop that daemon first")]
    InUse { place: String },
    #[error(
        "the consensus store {place} belongs to node {found}, and this is node {expected}; give this node its own data \
         directory, or correct its node id"
    )]
    OtherNode { place: String, found: NodeId, expected: NodeId },
    #[error(
        "the consensus store {place} belongs to deployment {found}, but this node belongs to {expected}; give the \
         node an empty data directory to join with"
    )]
    OtherDeployment { place: String, found: DeploymentId, expected: DeploymentId },
    #[error(
        "the consensus store {place} has layout {found} and this build supports up to {known}; run the version of \
         pgstead that wrote it, or a later one"
    )]
    NewerLayout { place: String, found: u32, known: u32 },
    #[error(
        "the {what} in the consensus store {place} cannot be read ({why}); keep the file, and let this node join again \
         under a new id"
    )]
    Damaged { place: String, what: String, why: String },
    #[error(
        "log entry {index} is of kind {kind:?} version {version}, which this build of pgstead cannot read ({why}); \
         this node no longer votes, because it must not skip the entry. Install the version that the other nodes run"
    )]
    UnknownEntry { index: u64, kind: String, version: u32, why: String },
    #[error(
        "the snapshot of the record cannot be used: {why}; this node no longer votes. Install the version of pgstead \
         that the other nodes run"
    )]
    UnknownSnapshot { why: String },
    #[error("the consensus store {place} is closed")]
    Closed { place: String },
}

impl StoreError {
    pub(crate) fn io(action: &str, place: &str, source: impl Into<redb::Error>) -> Self {
        Self::Io { action: action.to_string(), place: place.to_string(), source: Arc::new(source.into()) }
    }
    /// An entry that this build cannot read is refused by name.
    pub(crate) fn check(entry: &Entry) -> Result<(), Self> {
        match &entry.payload {
            Payload::Normal(Change::Unknown(unknown)) => Err(Self::UnknownEntry {
                index: entry.log_id.index,
                kind: unknown.kind.clone(),
                version: unknown.version,
                why: unknown.why.clone(),
            }),
            _ => Ok(()),
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        io::Error::other(error)
    }
}

/// The error and its causes, on one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}
