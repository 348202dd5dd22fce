//! The engine against a store that fails and lies, with WAL and pages that the tests write. `tests/cluster` has the real Postgres.

mod changes;
mod copies;
mod damage;
mod deletion;
mod faults;
mod filling;
mod following;
mod format;
mod indexing;
mod keep_races;
mod keeping;
mod key_copies;
mod lost_pages;
mod memory;
mod removal;
mod resuming;
mod settings;
mod snapshots;
mod tablespaces;
mod targets;
mod transfers;
mod upgrades;
pub(crate) mod world;
