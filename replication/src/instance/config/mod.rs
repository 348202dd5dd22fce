//! The configuration files of one Postgres: their content, reloads, and checks of settings and certificates.

pub mod alter_system;
pub mod archive_script;
pub mod certificate_check;
pub mod client_lines;
mod client_lines_check;
mod ldap_client;
pub mod optional_features;
pub mod pg_hba;
pub mod postgresql_conf;
pub mod reload;
pub mod reserved_connections;
pub mod settings_check;
pub mod sync_standby_names;
mod warm_reload;
