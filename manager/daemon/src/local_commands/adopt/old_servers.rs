//! Asks the old cluster's servers by SQL: which one has this host's directory, and which standbys its primary can spare.

use pgstead_cli::adoption::Running;
use pgstead_cli::{Exit, Failure};
use pgstead_replication::remote::{Remote, RemoteError, quote_identifier, quote_literal};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::{Lsn, Position, Timeline};
use std::collections::BTreeSet;
use std::path::Path;

const DOING: &str = "examine the old cluster";
/// The `application_name` of the command on the primary's host, while it waits for the last standbys.
const LAST_STEP: &str = "pgstead_last_step";

pub fn unusable(error: RemoteError) -> Failure {
    Failure::new(Exit::Refused, format!("the old cluster cannot be used: {error}"))
}

pub async fn primary(address: &ServerAddress) -> Result<Remote, Failure> {
    Remote::connect_to_primary(address).await.map_err(unusable)
}

pub async fn value(server: &Remote, query: &str) -> Result<String, Failure> {
    Ok(server.value(DOING, query).await.map_err(unusable)?.unwrap_or_default())
}

pub async fn describe(server: &Remote) -> Result<Running, Failure> {
    crate::admin_requests::sources::running::describe(server).await.map_err(unusable)
}

/// The number of WAL segments that wait for `archive_command`.
pub async fn archive_backlog(primary: &Remote) -> Result<String, Failure> {
    let query = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' AND current_setting('archive_mode') <> 'off' \
        AND current_setting('archive_command') || current_setting('archive_library') <> ''";
    value(primary, query).await
}

/// The processes that send WAL to other programs than pgstead's members.
pub async fn senders_of_consumers(primary: &Remote) -> Result<Vec<i32>, Failure> {
    let query = "SELECT pid FROM pg_stat_replication WHERE application_name !~ '^pgstead'";
    Ok(primary.values(DOING, query).await.map_err(unusable)?.iter().filter_map(|pid| pid.parse().ok()).collect())
}

/// The listed server that runs in `data`. Its `postmaster.pid` has the process, the start time, the port and the shared memory.
pub async fn running_in(address: &ServerAddress, data: &Path) -> Option<Remote> {
    let own = pgstead_nofollow::read_to_string(data.join("postmaster.pid")).ok()?;
    let own = own.as_str();
    let ask = address.hosts.iter().map(|host| async move {
        let server = Remote::connect(address, host).await.ok()?;
        (value(&server, "SELECT pg_read_file('postmaster.pid')").await.ok()? == own).then_some(server)
    });
    futures::future::join_all(ask).await.into_iter().flatten().next()
}

/// The name and the slot with which a standby streams. `None` if it does not.
pub async fn stream_of(standby: &Remote) -> Result<Option<(String, Option<String>)>, Failure> {
    let query = "SELECT btrim(coalesce(substring(conninfo FROM ' application_name=(''[^'']*''|[^ ]+)'), \
        substring(conninfo FROM 'fallback_application_name=(''[^'']*''|[^ ]+)')), ''''), slot_name \
        FROM pg_stat_wal_receiver WHERE status = 'streaming'";
    let rows = standby.rows(DOING, query).await.map_err(unusable)?;
    Ok(rows.first().map(|row| (row.first().cloned().flatten().unwrap_or_default(), row.get(1).cloned().flatten())))
}

/// The primary's own standbys, and how many of them a commit waits for.
pub struct Standbys {
    /// Each has its name, and whether it may acknowledge commits.
    pub streaming: Vec<(String, bool)>,
    pub needed: usize,
}

impl Standbys {
    pub async fn of(primary: &Remote) -> Result<Self, Failure> {
        let query = "SELECT r.application_name, sync_state <> 'async' FROM pg_stat_replication AS r JOIN pg_stat_activity USING (pid) \
            WHERE r.state = 'streaming' AND datid IS NULL AND replay_lsn IS NOT NULL AND r.application_name !~ '^pgstead'";
        let text = |row: &[Option<String>], column: usize| row.get(column).cloned().flatten().unwrap_or_default();
        let rows = primary.rows(DOING, query).await.map_err(unusable)?;
        let streaming = rows.iter().map(|row| (text(row, 0), text(row, 1) == "t")).collect();
        Ok(Self { streaming, needed: count_in(&value(primary, "SHOW synchronous_standby_names").await?) })
    }
}

/// The number of standbys that a value of `synchronous_standby_names` asks for.
fn count_in(names: &str) -> usize {
    let number = names.split_once('(').and_then(|(before, _)| before.split_whitespace().last()?.parse().ok());
    number.unwrap_or(usize::from(!names.trim().is_empty()))
}

/// Whether the primary's WAL leads through `position`, so that a directory which has replayed that far can follow it.
pub async fn has_in_history(primary: &Remote, position: Position) -> Result<bool, Failure> {
    let query = "SELECT coalesce(pg_read_file('pg_wal/' || name || '.history', 0, 1048576, true), '') || E'\\n' || \
        ('x' || name)::bit(32)::int || ' ' || lsn FROM pg_current_wal_flush_lsn() AS lsn, left(pg_walfile_name(lsn), 8) AS name";
    Ok(leads_through(&value(primary, query).await?, position))
}

/// Each line of `history` begins with a timeline and its end.
fn leads_through(history: &str, position: Position) -> bool {
    let end_of = |line: &str| {
        let mut words = line.split_whitespace();
        Some((Timeline(words.next()?.parse().ok()?), words.next()?.parse::<Lsn>().ok()?))
    };
    history.lines().filter_map(end_of).any(|(timeline, end)| timeline == position.timeline && end >= position.lsn)
}

/// Lets the last standby's command see that the writes are about to move. It lasts as long as the session.
pub async fn announce_last_step(primary: &Remote) -> Result<(), Failure> {
    value(primary, &format!("SET application_name = {LAST_STEP}")).await.map(drop)
}

pub async fn is_last_step(primary: &Remote) -> Result<bool, Failure> {
    let query =
        format!("SELECT count(*) FROM pg_stat_activity WHERE application_name = '{LAST_STEP}' AND usename = user");
    Ok(value(primary, &query).await? != "0")
}

pub async fn ensure_slot(primary: &Remote, slot: &str) -> Result<(), Failure> {
    let slot = quote_literal(slot);
    let create = format!(
        "SELECT pg_create_physical_replication_slot({slot}, true) WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {slot})"
    );
    // The head or Patroni may create it at the same moment.
    match value(primary, &create).await {
        Ok(_) => Ok(()),
        Err(_) => value(primary, &create).await.map(drop),
    }
}

/// Gives `REPLICATION` back to those of the roles that still exist, and locks pgstead's only role with a password. The commit waits for no standby, because none can stream yet.
pub async fn allow_replication(primary: &Remote, roles: &BTreeSet<String>) -> Result<(), Failure> {
    value(primary, "SET synchronous_commit = local").await?;
    if !value(primary, "SELECT rolname FROM pg_roles WHERE rolname = 'pgstead_consumer' AND rolcanlogin")
        .await?
        .is_empty()
    {
        value(primary, "ALTER ROLE pgstead_consumer NOLOGIN PASSWORD NULL").await?;
    }
    let lacking =
        primary.values(DOING, "SELECT rolname FROM pg_roles WHERE NOT rolreplication").await.map_err(unusable)?;
    for role in lacking.iter().filter(|role| roles.contains(*role)) {
        value(primary, &format!("ALTER ROLE {} REPLICATION", quote_identifier(role))).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_synchronous_standby_names_is_counted() {
        assert_eq!(["", "a", "a, b", "2 (a, b)", "ANY 3(a, b, c)", "FIRST 1 (a)"].map(count_in), [0, 1, 1, 2, 3, 1]);
    }

    #[test]
    fn a_directory_past_a_fork_cannot_follow() {
        let history = "1\t0/300\tno recovery target specified\n\n3 0/900";
        let follows =
            |(timeline, lsn)| leads_through(history, Position { timeline: Timeline(timeline), lsn: Lsn(lsn) });
        assert_eq!([(1, 0x300), (1, 0x301), (2, 0x400), (3, 0x900)].map(follows), [true, false, false, true]);
    }
}
