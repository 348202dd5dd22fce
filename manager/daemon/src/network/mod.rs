//! How nodes reach each other: the daemon's port, connections, certificates and addresses.

pub mod address_check;
pub mod join_token;
pub mod own_address;
pub mod peers;
pub mod raft_transport;
pub mod reachability;
pub mod region_links;
pub mod round_trips;
pub mod server;
pub mod tls;
