//! A drill as written down: `parts` are its words, `file` reads them, `aim` finds the hosts that a fault hits, and `check` refuses
//! what cannot pass. `groups` has the rules for faults that overlap. `losses` says what a change of leader would cost a real cluster.

pub mod aim;
pub mod check;
pub mod file;
pub mod groups;
pub mod library;
pub mod lines;
pub mod losses;
pub mod parts;
pub mod signals;

#[cfg(test)]
mod tests;
