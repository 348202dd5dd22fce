//! An authoritative DNS server for the clusters' names. It answers from the gateway's routes, so it needs neither a quorum nor the daemon.
//!
//! `zone` chooses the nodes for a name, and `message` turns a query into an answer. Both are pure.

mod hosts;
mod message;
mod server;
#[cfg(test)]
mod testing;
mod transport;
mod zone;

pub use server::DnsServer;
