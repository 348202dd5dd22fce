//! The Postgres wire protocol: start-up packets, the gateway's own messages, and the buffer that relayed bytes pass through.

pub(crate) mod buffer;
pub(crate) mod messages;
pub(crate) mod proxy_header;
pub(crate) mod session_options;
pub(crate) mod startup;
pub(crate) mod wire;
