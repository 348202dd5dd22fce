//! Logins under way: processes of Postgres that are still finding out who they talk to. Each takes a connection's place, those kept for
//! the superuser too, for up to a minute when its client says nothing. Until Postgres 18 no view has them, so they are told by their titles.

use crate::instance::InstanceConfig;
use crate::proc::{self, ProcessId};
use pgstead_types::Incarnation;
use rustix::process::Signal;
use std::io;

/// What a title ends with, in the order of a login. The first two are seen for an instant.
const LOGIN_ACTIVITIES: [&str; 5] = ["[local]", ")", " initializing", " authentication", " startup"];

/// What the process is at, in a title that begins with `postgres: <cluster_name>:`. `None`: it is called what the postmaster is.
pub fn activity(title: &str) -> Option<&str> {
    let (server, activity) = title.strip_prefix("postgres: ")?.split_once(':')?;
    server.parse::<Incarnation>().is_ok().then_some(activity)
}

/// `title` is that of a child of the postmaster which no view lists. Background workers without a database are in none either, such as the
/// one of `pg_prewarm`, which must live: Postgres starts it once.
pub fn is_login(title: &str) -> bool {
    // A client that has not said who it is has changed no title.
    activity(title).is_none_or(|activity| LOGIN_ACTIVITIES.iter().any(|known| activity.trim_end().ends_with(known)))
}

/// Whether the title is that of a client's backend, `<role> <database> <host>(<port>) …`, or of a parallel worker.
pub fn is_client(title: &str) -> bool {
    let Some(activity) = activity(title).map(str::trim_start) else { return false };
    let has_peer = activity.split(' ').any(|word| word == "[local]" || (word.ends_with(')') && word.contains('(')));
    activity.starts_with("parallel worker ") || (has_peer && !activity.starts_with("walsender "))
}

pub fn title_of(pid: i32) -> String {
    proc::command_line(pid).into_iter().next().unwrap_or_default()
}

/// Without a session, for when there is no place for one.
pub fn running_logins(config: &InstanceConfig) -> io::Result<Vec<ProcessId>> {
    // If the directory is a link, the processes behind it may be another user's.
    pgstead_nofollow::metadata(&config.data_dir)?;
    let ours = proc::postgres_in(&config.data_dir)?;
    // The postmaster has the title of a login, and another parent.
    let children = ours.iter().filter(|stat| ours.iter().any(|other| other.pid == stat.parent));
    Ok(children.filter(|stat| is_login(&title_of(stat.pid))).map(proc::Stat::id).collect())
}

/// Ends those of `before` that have got no further. How many there were.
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
