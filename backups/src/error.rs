//! Why work on a repository has failed. "It is not there" and "the store did not answer" are never the same error.

use pgstead_types::backups::OlderBackup;
use std::io;
use std::path::{Path, PathBuf};

pub type Result<T> = std::result::Result<T, Error>;

/// In the text of every error that blames the member that was read. The leader's node looks for it if it runs an older build.
const DAMAGED_MEMBER: &str = "this member's data is damaged";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `why` ends with what to do.
    #[error("cannot {doing} {name} in the repository: {why}")]
    Store { doing: &'static str, name: String, why: String },
    /// An explicit refusal. The credentials may be the cause, so it does not yet say anything about the object.
    #[error("cannot {doing} {name} in the repository: {why}")]
    Denied { doing: &'static str, name: String, why: String },
    /// The store refuses this object and serves `FORMAT`.
    #[error("the store refuses to read {name} ({why}); bring the object back from its archive, or allow the read")]
    Unreadable { name: String, why: String },
    #[error("{why}; restore from an older backup with --from-backup {}", older.backup)]
    NeedsOlderBackup { why: String, older: OlderBackup },
    #[error("{name} is missing in the repository; `pgstead backup verify` shows what can still be restored")]
    Missing { name: String },
    #[error("{name} in the repository is damaged ({why}); `pgstead backup verify` shows what can still be restored")]
    Damaged { name: String, why: String },
    #[error(
        "the place is empty or holds another repository; check the URL, and that the share is mounted on this host"
    )]
    NotTheOne,
    #[error(
        "the place holds backups, but FORMAT and FORMAT.copy are missing or damaged; run `pgstead repository repair` in a deployment that has this repository, or put FORMAT back from a copy"
    )]
    FormatLost,
    #[error("cannot {doing} {path}")]
    File {
        doing: &'static str,
        path: PathBuf,
        #[source]
        error: io::Error,
    },
    #[error(
        "block {block} of {path} has a wrong checksum, so {DAMAGED_MEMBER}; replace the member with `pgstead member move`, after a switchover if it is the leader"
    )]
    Corrupt { path: String, block: u64 },
    #[error(
        "block {block} of {path} is missing or all zeros, although the last backup has it and no WAL record removes it, so {DAMAGED_MEMBER}; replace the member with `pgstead member move`, after a switchover if it is the leader. If no member has the block, restore the cluster, or accept the loss with `pgstead backup create --full --member`"
    )]
    Lost { path: String, block: u64 },
    #[error("another restore is writing into {folder}; wait for it to end")]
    InUse { folder: PathBuf },
    /// The text says why, and what to do.
    #[error("{0}")]
    Refused(String),
    #[error("it was interrupted")]
    Stopped,
}

impl Error {
    /// Whether the data of the member that was read is damaged.
    pub fn blames_member(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Lost { .. })
    }

    /// Whether the same call may succeed later without anybody's decision.
    pub fn may_pass(&self) -> bool {
        matches!(
            self,
            Self::Store { .. }
                | Self::Denied { .. }
                | Self::NotTheOne
                | Self::FormatLost
                | Self::Stopped
                | Self::InUse { .. }
        )
    }

    pub(crate) fn file(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::File { doing, path: path.to_path_buf(), error }
    }

    pub(crate) fn damaged(name: &str, why: impl ToString) -> Self {
        Self::Damaged { name: name.to_string(), why: why.to_string() }
    }
}

/// `None` for an object that is missing, damaged or refused. A store that does not answer stays an error.
pub(crate) fn if_intact<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(Error::Missing { .. } | Error::Damaged { .. } | Error::Unreadable { .. }) => Ok(None),
        other => other.map(Some),
    }
}
