//! Connections to clients and to members: sockets, start-up, limits and cancel requests.

pub(crate) mod admission;
pub(crate) mod cancel;
pub(crate) mod client;
pub(crate) mod client_stream;
pub(crate) mod cuts;
pub(crate) mod leader_opening;
pub(crate) mod member;
pub(crate) mod member_socket;
pub(crate) mod member_stream;
pub(crate) mod quiet_socket;
pub(crate) mod signals;
pub(crate) mod sockets;
pub(crate) mod transport;
