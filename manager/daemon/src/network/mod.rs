//! Communication between nodes: the daemon's port, TLS, connections to peers, their addresses and their reachability.

pub mod address_check;
pub mod api_certificate;
pub mod bulk_work;
pub mod callers;
pub mod calls;
pub mod credentials;
pub mod join_token;
pub mod json_body;
pub mod keepers;
pub mod key_list;
pub mod lines;
pub mod own_address;
pub mod own_directory;
pub mod own_trust;
pub mod peers;
pub mod pulses;
pub mod raft_transport;
pub mod reachability;
pub mod report_lines;
pub mod round_trips;
pub mod server;
pub mod tls;
mod whole_requests;
pub mod witness;
