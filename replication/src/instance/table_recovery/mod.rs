//! Loads tables, a schema or a database from a replayed copy into the running cluster, or undoes an accident there
//! (`docs/decisions/0151-loading-recovered-objects.md`, `docs/decisions/0173-undoing-an-accident.md`).
//!
//! `copy` renames the objects in the copy, and `entries` reads their definitions from a `dump`, with their `parts`. `choice` and
//! `dependents` pick those that come back. `definitions` and `rows` create them in one transaction, `as_owner`, and `waits` keeps its
//! locks short. `load` gives the order, `outcome` settles the commit, and `comparison` checks the result.

mod as_owner;
mod choice;
mod comparison;
mod copy;
mod definitions;
mod dependents;
mod dump;
mod entries;
mod large_objects;
pub mod load;
pub mod outcome;
mod parts;
mod plan;
mod rows;
mod session;
mod undo;
mod waits;
