//! WAL in a repository: its records, the chain of timelines, the pieces that hold it, their index, and the sender that writes them.

pub mod chain;
pub mod extract;
pub mod file_map;
pub mod index;
pub mod layout;
pub mod parameters;
pub mod piece;
pub mod records;
pub mod sender;
pub mod tablespaces;
pub mod touched;
