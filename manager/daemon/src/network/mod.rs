//! How nodes reach each other: the daemon's port, connections, certificates and addresses.

pub mod address;
pub mod greeting;
pub mod internal_routes;
pub mod join_token;
pub mod lines;
pub mod peers;
pub mod pki;
pub mod presence;
pub mod raft_transport;
pub mod round_trips;
pub mod server;
pub mod tls;
