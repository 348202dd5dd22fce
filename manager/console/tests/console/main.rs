//! The console's pages and forms, on a fake node.

mod browser;
mod login;
