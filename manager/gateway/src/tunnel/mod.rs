//! Connections between gateways. They carry the clients of edges, detours around a broken line, and cancels for another gateway.
//! A client's bytes pass unopened. Only the last gateway logs the client in, checks rules and parks, and it never passes a session on.
//!
//! The caller dials a cluster's own port, and sends a start-up packet with a code of its own. Mutual TLS and a [`header::Header`] follow.

pub mod cancels;
pub mod choice;
pub mod deposed_hosts;
pub mod handshake;
pub mod header;
pub mod passage;
pub mod probes;
