//! The local host: the node's configuration, its data directory, its identity, and the external programs that the daemon runs.

pub mod allocator;
pub mod command;
pub mod config;
pub mod dns_config;
pub mod files;
pub mod hooks_config;
pub mod identity;
pub mod installations;
pub mod kept_postgres;
pub mod mesh_config;
pub mod pace;
pub mod pool_config;
pub mod resources_config;
pub mod saved_keys;
pub mod saved_settings;
pub mod uid_range;
pub mod vm_config;
