//! Divides a host's CPU, memory, disk and network among its clusters (`docs/fleet/fair-shares.md`).
//! `division` is the arithmetic. `grants` decides when it applies, and turns its result into weights and limits.

mod amounts;
mod division;
mod grants;

pub use amounts::{Amounts, Resource};
pub use grants::{Grant, Host, Shares, Tenant};
