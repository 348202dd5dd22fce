//! `pgstead drill`: breaks a cluster under load, and judges what its clients saw.
//!
//! From the top: `commands` is what can be typed; `run` performs one drill on a `stage`, which is a throwaway or a real deployment;
//! `verdict` is the result in all its forms; `drill` is the file, and `random` draws such files; `load` writes and checks; `host` runs in
//! processes of its own, which hold faults and clean up even if the runner is killed.
//! `demo` is `pgstead demo`, which uses the same throwaway nodes.

mod args;
mod command;
mod commands;
mod demo;
mod drill;
mod host;
pub mod load;
mod measure;
mod random;
mod run;
mod stage;
mod sudo;
mod text_file;
mod verdict;
mod wait;

pub use args::{Commands, DemoArgs};
pub use commands::run;
pub use demo::demo;
pub use host::inject::inject;
pub use host::processes::LocalNode;
pub use host::tun::create as create_tun;
pub use pgstead_proc::check_kvm;
pub use wait::{POLL, until};
