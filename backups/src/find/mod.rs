//! Finds the transactions that have destroyed data, and the files of a table, from a repository alone.
//!
//! From the bottom: `image` and `tuples` read pages, `names` reads rows, and `stored` reads a backup. `replay` moves the catalogs
//! through the WAL that `walk` supplies. `verdict` says what a commit has destroyed, and `runs` which commits belong together.
//! `judge` and `search` list losses, `accident` describes one with its row `versions`, and `needed` lists files.

mod accident;
mod image;
mod judge;
mod names;
mod needed;
mod parts;
mod replay;
mod runs;
mod search;
mod stored;
mod tuples;
mod verdict;
mod versions;
mod walk;

pub use accident::{FoundAccident, find_accident, read_steps};
pub use needed::{NeededFiles, needed_files};
pub use search::find_losses;

#[cfg(test)]
mod tests;
