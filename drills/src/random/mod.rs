//! The pure parts of `pgstead drill random`. A `round` is an ordinary drill file, drawn with the `dice` from one of the `kinds`. The
//! `summary` adds up their verdicts.

mod dice;
pub mod kinds;
pub mod round;
pub mod summary;

#[cfg(test)]
mod tests;
