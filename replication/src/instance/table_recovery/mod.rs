//! Loads tables, a schema or a database from a replayed copy into the running cluster
//! (`docs/decisions/0151-loading-recovered-objects.md`).
//!
//! `copy` renames the objects in the copy, and `entries` reads their definitions from a `dump`. `choice` picks those that come back.
//! `definitions` and `rows` create them in one transaction, `as_owner`. `load` gives the order, and `outcome` settles the commit.

mod as_owner;
mod choice;
mod copy;
mod definitions;
mod dump;
mod entries;
pub mod load;
pub mod outcome;
mod plan;
mod rows;
mod session;
