//! Classifies Postgres processes by their titles, above all to find logins in progress, which no view lists before Postgres 18. Each login
//! occupies a connection slot, even one reserved for superusers, for up to a minute if its client stays silent.

use super::role_names::REPLICATION_ROLE;
use crate::instance::InstanceConfig;
use crate::proc::{self, ProcessId};
use pgstead_types::Incarnation;
use pgstead_types::followers::FOLLOWER_ROLE;
use rustix::process::Signal;
use std::io;

/// The endings of a backend's title during a login, in order. The first two appear only for an instant.
const LOGIN_ACTIVITIES: [&str; 5] = ["[local]", ")", " initializing", " authentication", " startup"];

/// The part of a process title after `postgres: <cluster_name>:`. `None` if the process still has the postmaster's title.
pub fn activity(title: &str) -> Option<&str> {
    let (server, activity) = title.strip_prefix("postgres: ")?.split_once(':')?;
    server.parse::<Incarnation>().is_ok().then_some(activity)
}

/// True if an unlisted child of the postmaster is a login in progress. Background workers without a database are in no view either. They
/// must not be killed: Postgres starts `pg_prewarm`'s worker only once, for example.
pub fn is_login(title: &str) -> bool {
    // A backend keeps the postmaster's title until its client has sent the startup packet.
    let is_known = |activity: &str| LOGIN_ACTIVITIES.iter().any(|known| activity.ends_with(known));
    activity(title)
        .map(str::trim_end)
        .is_none_or(|activity| is_known(activity) || waiting_login(title).is_some_and(is_known))
}

/// The activity of a client's backend that waits for a lock, without Postgres' suffix for that.
fn waiting_login(title: &str) -> Option<&str> {
    activity(title).filter(|_| is_client(title))?.trim_end().strip_suffix(" waiting")
}

/// Whether a login waits for a lock that stops logins to `database`. The authentication reads only shared catalogs.
pub fn is_waiting_login(title: &str, database: &str) -> bool {
    // The title has the role, the database and the peer. The role may have the name of another database.
    let starts_in_database = |activity: &str| {
        let before_peer = activity.strip_suffix(" startup").and_then(|login| login.rsplit_once(' '));
        before_peer.is_some_and(|(names, _)| names.ends_with(&format!(" {database}")))
    };
    waiting_login(title).is_some_and(|activity| activity.ends_with(" authentication") || starts_in_database(activity))
}

/// Whether the title is that of a client's backend, `<role> <database> <host>(<port>) …`, or of a parallel worker.
pub fn is_client(title: &str) -> bool {
    let Some(activity) = activity(title).map(str::trim_start) else { return false };
    let has_peer = activity.split(' ').any(|word| word == "[local]" || (word.ends_with(')') && word.contains('(')));
    activity.starts_with("parallel worker ") || (has_peer && !activity.starts_with("walsender "))
}

/// Whether the process receives or replays WAL, or sends it to a member or follower.
pub fn is_replication(title: &str) -> bool {
    let Some(activity) = activity(title).filter(|_| !is_client(title)) else { return false };
    let mut words = activity.split_whitespace();
    match words.next() {
        Some("walreceiver" | "startup") => true,
        Some("walsender") => words.next().is_some_and(|role| [REPLICATION_ROLE, FOLLOWER_ROLE].contains(&role)),
        _ => false,
    }
}

pub fn is_streaming_receiver(title: &str) -> bool {
    activity(title).is_some_and(|activity| activity.trim_start().starts_with("walreceiver streaming "))
        && !is_client(title)
}

pub fn is_receiver(title: &str) -> bool {
    activity(title).is_some_and(|activity| activity.split_whitespace().next() == Some("walreceiver"))
        && !is_client(title)
}

pub fn is_archiver(title: &str) -> bool {
    activity(title).is_some_and(|activity| activity.split_whitespace().next() == Some("archiver")) && !is_client(title)
}

pub fn title_of(pid: i32) -> String {
    proc::command_line(pid).into_iter().next().unwrap_or_default()
}

/// Finds the logins in progress through `/proc`. It needs no session, so it works when all connection slots are taken.
pub fn running_logins(config: &InstanceConfig) -> io::Result<Vec<ProcessId>> {
    // Refuse a data directory that is a symlink, because the processes behind it may be another user's.
    pgstead_nofollow::metadata(&config.data_dir)?;
    let ours = proc::postgres_in(&config.data_dir)?;
    // Consider only children of a Postgres process, because the postmaster's own process title looks like that of a backend that is still
    // logging in.
    let children = ours.iter().filter(|stat| ours.iter().any(|other| other.pid == stat.parent));
    Ok(children.filter(|stat| is_login(&title_of(stat.pid))).map(proc::Stat::id).collect())
}

/// Counts the logins in progress of a known postmaster, without a look at the host's other processes.
pub fn count_logins(postmaster: ProcessId) -> usize {
    // A child that has exited has no title.
    proc::child_pids(postmaster.pid)
        .into_iter()
        .map(title_of)
        .filter(|title| !title.is_empty() && is_login(title))
        .count()
}

/// Terminates the backends that were logging in at an earlier listing (`before`) and still are. Returns their number.
pub fn end_stalled(config: &InstanceConfig, before: &[ProcessId]) -> io::Result<usize> {
    let stalled: Vec<ProcessId> = running_logins(config)?.into_iter().filter(|login| before.contains(login)).collect();
    for login in &stalled {
        login.signal(Signal::TERM)?;
    }
    Ok(stalled.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_is_distinguished_from_a_client_with_a_similar_name() {
        let incarnation = Incarnation { member: pgstead_types::MemberId::from_u128(7), number: 1 };
        for (activity, expected) in [
            ("walreceiver streaming 0/3000000", true),
            ("startup recovering 000000010000000000000003", true),
            ("walsender pgstead_replication 10.0.0.8(41022) streaming 0/3000000", true),
            ("startup app 10.0.0.7(41022) SELECT", false),
            ("walsender app [local] SELECT", false),
            ("checkpointer ", false),
        ] {
            assert_eq!(is_replication(&format!("postgres: {incarnation}: {activity}")), expected, "{activity}");
        }
    }

    #[test]
    fn a_login_that_waits_for_a_lock_is_distinguished_from_a_query_and_from_replay() {
        let incarnation = Incarnation { member: pgstead_types::MemberId::from_u128(7), number: 1 };
        for (activity, stops_app, logs_in) in [
            ("ann other 10.0.0.7(41022) authentication waiting  ", true, true),
            ("ann app [local] startup waiting", true, true),
            ("ann other [local] startup waiting", false, true),
            ("app other [local] startup waiting", false, true),
            ("ann app [local] authentication", false, true),
            ("ann app [local] SELECT waiting", false, false),
            ("startup waiting", false, false),
            ("startup recovering 000000010000000000000003 waiting", false, false),
        ] {
            let title = format!("postgres: {incarnation}: {activity}");
            assert_eq!((is_waiting_login(&title, "app"), is_login(&title)), (stops_app, logs_in), "{activity}");
        }
    }

    #[test]
    fn a_login_is_distinguished_from_an_unlisted_worker() {
        let incarnation = Incarnation { member: pgstead_types::MemberId::from_u128(7), number: 1 };
        let is = |title: &str| is_login(&title.replace("LIFE", &incarnation.to_string()));
        for title in [
            "/usr/lib/postgresql/15/bin/postgres",
            "postgres: LIFE: app app 10.0.0.7(41022) authentication",
            "postgres: LIFE: walsender pgstead_replication 10.0.0.8(41022) initializing",
            "postgres: LIFE: app app [local] startup",
            "postgres: LIFE: app app 10.0.0.7(41022) ",
        ] {
            assert!(is(title), "{title}");
        }
        for title in
            ["autoprewarm leader ", "startup recovering 000000010000000000000003", "pg_cron launcher ", "walwriter "]
        {
            assert!(!is(&format!("postgres: LIFE: {title}")), "{title}");
        }
    }
}
