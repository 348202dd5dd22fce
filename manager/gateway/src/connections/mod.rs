//! Connections to clients and to members: sockets, TLS, limits and cancel requests.

pub(crate) mod admission;
pub(crate) mod cancel;
pub(crate) mod client;
pub(crate) mod leader_opening;
pub(crate) mod member;
pub(crate) mod sockets;
pub(crate) mod tls;
