//! Knows the state of a session, and gives it to another backend. A scanner of words decides what to ask, and Postgres' answer decides
//! what is true. In doubt, the state is unknown. What users are promised: `docs/connect/gateway-contract.md`.
//!
//! On the wire: `lexer`, `scanner` and `tracker`. At a safe point: `probe`, `restore` and `listeners`. Per database: `catalogs`,
//! `mirror` and `sources`.

mod ask;
mod catalog;
mod catalogs;
mod effects;
mod lexer;
pub mod listeners;
mod mirror;
mod oids;
mod probe;
mod restore;
mod scanner;
mod session_state;
mod settings;
mod sources;
mod statements;
mod tracker;
mod unnamed;
mod watched;
mod words;
mod write_guard;

pub use ask::{ProbeError, ask_quickly, own_statement, settle};
pub use catalogs::{Catalogs, Known};
pub use mirror::Trust;
pub use oids::read_oids;
pub use probe::{Depth, Probing, probe};
pub use restore::{RestoreError, restore};
pub use session_state::SessionState;
pub use settings::Settings;
pub use statements::{Columns, deallocated_name, shorten};
pub use tracker::Tracker;
pub use write_guard::WriteGuard;
