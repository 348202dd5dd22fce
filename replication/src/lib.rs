//! Operates one Postgres instance of a cluster, and contains the guard, the parent process of its postmaster.
//! Other crates decide which step to run and when. Every step here is idempotent and safe to interrupt. A step either verifies that its
//! change is in effect or returns an error.

mod atomic_files;
pub mod cgroup;
pub mod container;
pub mod guard;
pub mod import;
pub mod instance;
pub mod link;
mod postgres_programs;
pub use pgstead_proc as proc;
pub mod remote;
mod run;
mod slowness;
mod sys;
pub mod tablespaces;
mod user;
mod vm;
mod vm_config;

pub use guard::{GuardClient, GuardEvent, GuardLaunch, GuardOptions, GuardStatus, guard_main};
pub use instance::{Instance, InstanceConfig, InstanceError, copy_directory};
pub use postgres_programs::{PostgresPrograms, Program};
pub use run::RunError;
pub use user::RunAs;
pub use vm::{AnyBackupSession, AnyInstance, check_host as check_vm_host, guest_main, remove_unused_roots};
pub use vm_config::{Accel, VmConfig, VmHost};
