//! Shared addresses: the gateway listens on them, and puts them on a network device while it should serve them.

pub mod sockets;
