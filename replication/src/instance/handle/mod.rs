//! The [`Instance`](crate::Instance) type and the state that all other directories share: its guard, its cached connection, its applied
//! configuration and its upstream.

pub mod applied_config;
pub mod background_work;
pub mod client_rules_state;
pub mod control_cache;
pub mod guard_lease;
pub mod instance;
pub mod kept_connection;
pub mod processes;
pub mod program_versions;
pub mod refused_links;
pub mod retry_pace;
pub mod sender_replies;
pub mod silent_streams;
pub mod upstream_source;
pub mod waiting_logins;
pub mod watch_connection;
