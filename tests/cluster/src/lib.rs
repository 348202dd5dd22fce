//! Real nodes on loopback: daemons, guards, gateways and Postgres as processes of their own, each node in its own folder
//! and on its own address. The tests, `make demo` and `make bench-failover` all run on this.

mod command;
mod lab;
mod place;
mod processes;
mod reference_postgres;
mod testbed;
mod writers;

pub use command::{
    Said, pgstead_binary, postgres_bin, postgres_user, run, run_blocking, run_postgres, run_showing, run_with,
    spawn_piped,
};
pub use lab::{Direction, Disk, Lab, between};
pub use pgstead_drills::load::{
    Append, Appends, Fault, History, Look, Outcome, SplitBrain, Stamp, Target, TargetError,
};
pub use pgstead_drills::{POLL, until};
pub use place::{Place, PlaceError};
pub use processes::{Process, all_processes, below_folder, signal_all_below, wait_until_gone};
pub use reference_postgres::Reference;
pub use testbed::{Node, Setup, Testbed};
pub use writers::{Acknowledged, Checked, Gap, Load, Writers, Written, check};
