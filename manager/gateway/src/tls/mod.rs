//! Certificates and TLS configurations, towards clients and towards members.

pub(crate) mod client_ca;
pub(crate) mod cluster;
pub(crate) mod distrust;
pub(crate) mod end_point;
pub(crate) mod gateways;
mod handshake_thread;
pub(crate) mod member_check;
pub(crate) mod pem;
pub(crate) mod provider;
mod records;
pub(crate) mod server;
pub(crate) mod signer;
pub(crate) mod stream;
