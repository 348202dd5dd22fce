//! What each session that pgstead opens goes by, said in the start-up packet: there it comes before what a role, a database or the
//! configuration says. People set time-outs and isolation levels for everybody, and nobody could take one back that locks pgstead
//! out: without it there is no primary.
//!
//! A name that the server does not know refuses the login, so each goes with the versions that know it.

/// Who logs in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginRole {
    Superuser,
    /// One of pgstead's roles on the leader. It may not set all: `own_roles` has the rest.
    Member,
}

/// Every version from 15 on knows these, and every role may set them.
const ALWAYS: &[(&str, &str)] = &[
    ("search_path", "pg_catalog"),
    ("role", "none"),
    ("client_encoding", "UTF8"),
    // A standby refuses every statement of a serializable transaction.
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
    ("default_transaction_deferrable", "off"),
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("tcp_user_timeout", "0"),
    ("post_auth_delay", "0"),
    // One that is not there ends the login.
    ("local_preload_libraries", ""),
    // Statements of a millisecond, which must not become some of a second.
    ("jit", "off"),
    ("max_parallel_workers_per_gather", "0"),
    // No statement of ours waits for standbys.
    ("synchronous_commit", "local"),
    // Answers are read as text of this form.
    ("standard_conforming_strings", "on"),
    ("bytea_output", "hex"),
    ("client_min_messages", "warning"),
];

/// For the superuser alone, since this major version.
const SUPERUSERS: &[(u16, &str, &str)] = &[
    (15, "session_preload_libraries", ""),
    // `pg_stat_statements` would show verifiers in `ALTER ROLE` to monitoring roles. Without that library the name is a placeholder.
    (15, "pg_stat_statements.track_utility", "off"),
    (17, "event_triggers", "off"),
];

/// For everybody, since this major version.
const NEWER: &[(u16, &str, &str)] = &[(17, "transaction_timeout", "0")];

/// The `options` of a session with a Postgres of this major version.
pub fn options(major: u16, who: LoginRole) -> String {
    settings(major, who).map(|(name, value)| option(name, value)).collect::<Vec<_>>().join(" ")
}

/// The same as names and values.
pub fn settings(major: u16, who: LoginRole) -> impl Iterator<Item = (&'static str, &'static str)> {
    let superusers = SUPERUSERS.iter().filter(move |_| who == LoginRole::Superuser);
    let newer = superusers.chain(NEWER).filter(move |(since, ..)| major >= *since);
    ALWAYS.iter().copied().chain(newer.map(|(_, name, value)| (*name, *value)))
}

/// The `options` for `primary_conninfo`, of which a WAL receiver reads 1023 bytes: what can end a stream, which runs no statements, and from
/// 17 on the worker that copies logical slots and asks the leader now and then.
pub fn streaming_options(major: u16) -> String {
    let stream = [("tcp_user_timeout", "0"), ("post_auth_delay", "0")];
    let worker = ["statement_timeout", "lock_timeout", "idle_session_timeout", "transaction_timeout"];
    let worker = worker.into_iter().filter(|_| major >= 17).map(|name| (name, "0"));
    stream.into_iter().chain(worker).map(|(name, value)| option(name, value)).collect::<Vec<_>>().join(" ")
}

/// One setting as the server splits them: at spaces that no backslash stands before.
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
