//! How pgstead logs in to a Postgres: role names, session options, and the superuser's connection through the Unix socket.

pub mod local_sql;
pub mod own_logins;
pub mod process_titles;
pub mod role_names;
pub mod session_options;
