//! The exhaustive check of the failover protocol. On a small cluster it tries every order of writes, acknowledgements, crashes,
//! promises, choices, promotions, confirmations and changes of the sync set, up to a limit on epochs and rows.
//!
//! The controller, the agent and the record's transitions are the real code. The model between them is smaller than the simulation's:
//! an agent's step is one event, a WAL has a few records, and there is no time. The controller may reach any subset of the nodes,
//! and an epoch may begin at any time, needed or not.
//!
//! The sync set changes in place. A standby that does not stream may leave it at once and rejoin, and a change may replace another
//! that is still being loaded.
//!
//! With `lines_break`, the controller also meets leaders that are cut off, and stops by an ended lease. Such a stop is a crash here.
//!
//! These are left to the simulation:
//!
//! - stale records and reports, so the revision under which a set was loaded decides nothing here;
//! - the controller's memory of when a set took effect, so a change settles here only when enough standbys have flushed all WAL;
//! - degraded sets, the times of leases, asynchronous clusters, changes of the spec, switchovers, forced failovers and recovered records.

pub mod member;
pub mod search;
pub mod state;
