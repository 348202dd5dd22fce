//! Lets a pooled client use its prepared statements on any backend.
//!
//! A client's Parse always reaches Postgres, under a name of the gateway, so the client sees the schema of that moment. A hidden
//! Describe tells the statement's shape. Another backend prepares the statement at its first use there, and the client's message
//! waits until the columns are known to be the same. Names change only with Postgres' answers, because an error skips messages.

mod names;
mod shape;
mod shelf;
mod translator;

pub use names::Names;
pub use shelf::{Context, Shelf};
pub use translator::{Statements, Translator};
