//! Finds the transactions that have destroyed data, and the files of a table, from a repository alone.
//!
//! From the bottom: `image` and `tuples` read pages, `names` reads rows, and `stored` reads a backup. `replay` moves the catalogs
//! through the WAL that `walk` supplies. `judge` and `search` list losses, and `needed` lists files.

mod image;
mod judge;
mod names;
mod needed;
mod replay;
mod search;
mod stored;
mod tuples;
mod walk;

pub use needed::{NeededFiles, needed_files};
pub use search::find_losses;

#[cfg(test)]
mod tests;
