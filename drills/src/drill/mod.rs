//! A drill as written down: `parts` are its words, `file` reads them, `aim` finds the hosts that a fault hits, and `check` refuses
//! what cannot pass.

pub mod aim;
pub mod check;
pub mod file;
pub mod library;
pub mod parts;

#[cfg(test)]
mod tests;
