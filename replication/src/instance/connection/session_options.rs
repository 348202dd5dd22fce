//! The settings that pgstead passes in the startup packet of its own sessions, where they override the role, the database and
//! `postgresql.conf`. Otherwise a cluster-wide timeout or isolation level could lock pgstead out. No primary would then be promoted, so the
//! setting could not be undone.
//!
//! Postgres refuses a login with an unknown setting, so each setting is listed with the versions that know it.

use pgstead_types::majors;
use pgstead_types::settings::Settings;

/// The kind of role that logs in, which determines the settings that it may pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginRole {
    Superuser,
    /// One of the members' roles on the leader. It cannot pass superuser settings, so `internal_roles` sets those on the role.
    Member,
}

/// The settings that every session of pgstead passes at login. Postgres 15 and later know them all, and any role may set them.
const ALWAYS: &[(&str, &str)] = &[
    // Unless it is named, `pg_temp` comes first for types and tables. A user's function that `ANALYZE` runs could plant some there.
    ("search_path", "pg_catalog,pg_temp"),
    ("role", "none"),
    ("client_encoding", "UTF8"),
    // Force `read committed`, because a standby refuses every statement of a serializable transaction.
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
    ("default_transaction_deferrable", "off"),
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("tcp_user_timeout", "0"),
    ("post_auth_delay", "0"),
    // Preload no library in pgstead's sessions, because a configured library that does not exist would make the login fail.
    ("local_preload_libraries", ""),
    // JIT and parallel workers could turn pgstead's millisecond queries into queries of a second.
    ("jit", "off"),
    ("max_parallel_workers_per_gather", "0"),
    // By default, pgstead's own commits must not wait for standbys.
    ("synchronous_commit", "local"),
    // Fix the formats of string literals and `bytea`, because pgstead's quoting and its parsing of query results depend on them.
    ("standard_conforming_strings", "on"),
    ("bytea_output", "hex"),
    ("client_min_messages", "warning"),
];

/// The settings that only pgstead's superuser sessions may pass at login, each with the first Postgres major version that has it.
const SUPERUSERS: &[(u16, &str, &str)] = &[
    (15, "session_preload_libraries", ""),
    // `pg_stat_statements` would show verifiers in `ALTER ROLE` to monitoring roles. Without that library the name is a placeholder.
    (15, "pg_stat_statements.track_utility", "off"),
    // pgstead's checks would stand among the clients' statements.
    (15, "pg_stat_statements.track", "none"),
    // pgaudit would log every probe. PostGIS also refuses to be installed while pgaudit logs.
    (15, "pgaudit.log", "none"),
    (17, "event_triggers", "off"),
];

/// The settings that every session of pgstead passes at login on newer Postgres versions, each with the first major version that has it.
const NEWER: &[(u16, &str, &str)] = &[(17, "transaction_timeout", "0")];

/// The settings of pgstead's internal roles, each with the first major version that needs it. `session_preload_libraries` is not empty,
/// because `pg_dumpall` prints an empty list as invalid SQL, which also fails `pg_upgrade`. Every installation has `plpgsql` in `$libdir`.
const OF_ROLES: &[(u16, &str, &str)] = &[
    (15, "dynamic_library_path", "$libdir"),
    (15, "session_preload_libraries", "plpgsql"),
    // These roles run no DDL.
    (15, "log_statement", "none"),
    (17, "event_triggers", "off"),
];

/// The settings that keep pgstead's queries out of the server log, where they would push out the users' lines.
const QUIET: [(&str, &str); 4] = [
    ("log_duration", "off"),
    ("log_min_duration_statement", "-1"),
    ("log_min_duration_sample", "-1"),
    ("log_transaction_sample_rate", "0"),
];

/// The log settings of a superuser's session. It logs only its DDL, and that only if the cluster's `settings` ask for statements. Postgres
/// logs a connection before it reads these settings.
pub fn quiet<'a>(settings: &Settings) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    let logs = |(name, value): (&String, &String)| {
        name.eq_ignore_ascii_case("log_statement") && !value.eq_ignore_ascii_case("none")
    };
    let statements = if settings.iter().any(logs) { "ddl" } else { "none" };
    QUIET.into_iter().chain([("log_statement", statements), ("log_disconnections", "off")])
}

/// The settings that only a superuser could pass at login. pgstead's other roles have them as their own settings.
pub fn role_settings(major: u16) -> impl Iterator<Item = (&'static str, &'static str)> {
    OF_ROLES.iter().filter(move |(since, ..)| major >= *since).map(|(_, name, value)| (*name, *value)).chain(QUIET)
}

/// The value of the connection parameter `options` for this major version and role.
pub fn options(major: u16, who: LoginRole) -> String {
    settings(major, who).map(|(name, value)| option(name, value)).collect::<Vec<_>>().join(" ")
}

/// The settings that a session of pgstead passes at login, as pairs of name and value.
pub fn settings(major: u16, who: LoginRole) -> impl Iterator<Item = (&'static str, &'static str)> {
    let superusers = SUPERUSERS.iter().filter(move |_| who == LoginRole::Superuser);
    let newer = superusers.chain(NEWER).filter(move |(since, ..)| major >= *since);
    ALWAYS.iter().copied().chain(newer.map(|(_, name, value)| (*name, *value)))
}

/// The `options` for `primary_conninfo`, of which a WAL receiver reads only 1023 bytes. They are limited to settings that can break a
/// stream and, from version 17, the queries of the slot synchronization worker.
pub fn streaming_options(major: u16) -> String {
    let stream = [("tcp_user_timeout", "0"), ("post_auth_delay", "0")];
    let worker = ["statement_timeout", "lock_timeout", "idle_session_timeout", "transaction_timeout"];
    let worker = worker.into_iter().filter(|_| majors::SLOT_SYNC.is_in(major)).map(|name| (name, "0"));
    stream.into_iter().chain(worker).map(|(name, value)| option(name, value)).collect::<Vec<_>>().join(" ")
}

/// Formats one setting for `options`. The server splits that string at spaces, so spaces and backslashes are escaped.
pub fn option(name: &str, value: &str) -> String {
    format!("-c {name}={}", value.replace('\\', "\\\\").replace(' ', "\\ "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_and_role_gets_only_options_that_it_accepts() {
        assert!(options(15, LoginRole::Superuser).contains("-c default_transaction_isolation=read\\ committed "));
        assert!(options(15, LoginRole::Superuser).contains("session_preload_libraries="));
        for (major, who) in [(15, LoginRole::Superuser), (16, LoginRole::Superuser), (18, LoginRole::Member)] {
            assert!(!options(major, who).contains("event_triggers"), "{major} {who:?}");
        }
        assert!(!options(16, LoginRole::Member).contains("transaction_timeout="));
        assert!(options(17, LoginRole::Member).contains("transaction_timeout=0"));
    }
}
