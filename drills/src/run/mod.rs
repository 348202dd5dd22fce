//! One drill from its first write to its verdict. `perform` gives the order; `course` goes through the faults; `judge` measures.

mod application;
mod bystanders;
mod command_output;
mod course;
pub mod held;
mod judge;
mod log;
pub mod perform;
mod restore;
pub mod site;
mod upgrade;
mod watch;
