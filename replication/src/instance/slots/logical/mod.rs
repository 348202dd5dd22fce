//! Makes logical slots survive a failover. Postgres 17 synchronizes them to standbys itself. For Postgres 15 and 16, pgstead copies them
//! (`copy_from_leader`), advances them (`advance`), and tracks which copies are complete (`readiness`, `copy_tracking`).

pub mod advance;
pub mod copy_from_leader;
pub mod copy_tracking;
pub mod former_leader;
pub mod readiness;
pub mod state_file;
