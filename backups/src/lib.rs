//! Base backups and WAL in a repository. This crate reads and writes files; it never runs Postgres or talks to it.
//!
//! Every call blocks, so call it on a thread of its own. From the bottom: `store`, `seal` and `repository` keep objects; `wal` and
//! `base_format` define them; `catalog` says what is there; `base`, `find`, `plan`, `restore`, `verify` and `retention` act on that.
//! `transfer` completes an interrupted copy of a member, without a repository.
//! `docs/reference/backup-format.md` describes what is stored.

mod base;
mod base_format;
mod bucket;
mod catalog;
mod damage;
mod delta;
mod ending;
mod error;
mod find;
mod format;
mod keep;
mod lineage;
mod merge_wal;
mod pace;
mod plan;
mod removal;
mod repair;
mod repository;
mod restore;
mod retention;
mod seal;
mod spec;
mod store;
mod store_failure;
mod survey;
pub mod transfer;
mod verify;
mod wal;
mod work;

pub use base::copy::{Reuse, copy};
pub use base::files::Root;
pub use base::publish::publish;
pub use base_format::manifest::{Contents, Manifest};
pub use bucket::host_key::confine_host_keys;
pub use bucket::trust::trust_also;
pub use catalog::{Backup, Catalog};
pub use delta::Origin;
pub use ending::{Ending, checkpoint_end};
pub use error::{Error, Result};
pub use find::{FoundAccident, NeededFiles, find_accident, find_losses, needed_files, read_steps};
pub use keep::{keep, release};
pub use lineage::plan_across;
pub use merge_wal::merge;
pub use plan::{Plan, plan};
pub use removal::{Removal, Selection, plan_removal, remove};
pub use repair::{Repaired, repair};
pub use repository::{Archive, Repository};
pub use restore::append::{extend_wal, request_replay};
pub use restore::follow::{Ahead, Continuity};
pub use restore::snapshot::{next_commit, restore_on_snapshot};
pub use restore::{
    FetchedSettings, Limits, Locks, Shortcut, Unfinished, can_replay_again, discard_unfinished, fetch, restore,
    restore_within,
};
pub use retention::{Dated, Expired, expire, plan_expiry};
pub use survey::{Found, Survey, survey};
pub use verify::{find_tablespaces, verify, verify_stored};
pub use wal::sender::Sender;
pub use work::Progress;

#[cfg(test)]
mod tests;
