//! One drill from its first write to its verdict. `perform` gives the order; `course` goes through the faults, and `overlap` through
//! a group of harsh ones; `judge` measures.

mod application;
mod bystanders;
mod command_output;
mod course;
mod damage;
pub mod held;
mod judge;
pub mod log;
mod outages;
mod overlap;
pub mod perform;
mod reaction;
mod restore;
mod sessions;
pub mod site;
mod upgrade;
mod watch;
