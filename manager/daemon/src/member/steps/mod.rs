//! Executes the steps that the agent chooses for a member, such as starting, rewinding or promoting its Postgres.

pub mod address_change;
mod adopted_directory;
mod change_environment;
pub mod copy_rate;
pub mod execute;
pub mod fetch_delta;
pub mod fetch_wal;
mod following;
mod from_repository;
pub mod keep_abandoned_data;
pub mod leader_change_pace;
pub mod near_copy;
mod prepare_logins;
mod rebuild;
pub mod retry_backoff;
pub mod start_postgres;
pub mod timeline_start;
mod upgrade;
mod volume;
