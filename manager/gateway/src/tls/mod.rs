//! Certificates and TLS configurations, towards clients and towards members.

pub(crate) mod client_ca;
pub(crate) mod cluster;
pub(crate) mod distrust;
pub(crate) mod end_point;
pub(crate) mod member_check;
pub(crate) mod pem;
pub(crate) mod provider;
pub(crate) mod server;
pub(crate) mod signer;
mod handshake_thread;
mod records;
pub(crate) mod stream;
