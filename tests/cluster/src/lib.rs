//! A testbed of real nodes on loopback. Daemons, guards, gateways and Postgres run as separate processes, and each node has its own
//! directory and address. The cluster tests and the benchmarks use it.

mod command;
mod containers;
mod diagnostics;
pub mod fixtures;
pub mod fleet;
mod foreign_postgres;
mod lab;
pub mod patroni;
mod place;
mod processes;
mod reference_postgres;
mod registry;
mod testbed;
mod wal_position;
mod wan;

pub use command::{
    Said, packaged_bin, pgstead_binary, postgres_bin, postgres_user, run, run_blocking, run_postgres, run_showing,
    run_with, spawn_as_postgres, spawn_piped,
};
pub use containers::{test_runtime, vm_kernel_and_modules, vm_table};
pub use foreign_postgres::ForeignPostgres;
pub use lab::{Direction, Disk, Lab, between};
pub use pgstead_drills::load::{
    Acknowledged, Append, Appends, Checked, Fault, Gap, History, Load, Look, Outcome, SplitBrain, Stamp, Target,
    TargetError, Writers, Written, check,
};
pub use pgstead_drills::{POLL, until};
pub use place::{Place, PlaceError};
pub use processes::{Process, all_processes, below_folder, signal_all_below, wait_until_gone};
pub use reference_postgres::Reference;
pub use registry::{Registry, test_image};
pub use testbed::{Node, Setup, Testbed, ordinary};
pub use wan::{Line, ROUTER, Spawned, Wan};
