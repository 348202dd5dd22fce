//! Reaches a bucket: its address (`client`), its certificate (`trust`), and an access key that a host renews (`host_key`).

mod client;
mod command;
pub mod host_key;
pub(crate) mod trust;

pub use client::{has_two_spellings, open};
