//! Undoes an accident in the running cluster, and keeps later work (`docs/decisions/0173-undoing-an-accident.md`).
//!
//! `read` steps a hot standby through the accident with `feed`, and stores what each transaction has changed in the `spool`.
//! `changes` plans the definitions. `shadow` works out the rows in temporary tables of the running cluster, without a lock.
//! `undoing` then makes all changes in one transaction, with `apply`. `foreign_keys` and `moved_rows` find the rows that must stay with others.

mod apply;
mod changes;
mod feed;
mod foreign_keys;
mod moved_rows;
mod read;
mod samples;
mod shadow;
mod spool;
mod tables;
mod target;
mod undoing;

pub(super) use undoing::Undoing;
