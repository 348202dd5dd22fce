//! Asks each host of a source whether it accepts writes.

use crate::remote::{Remote, RemoteError};
use pgstead_types::server_address::{HostPort, ServerAddress};
use pgstead_types::source_facts::{HostState, HostStates};
use pgstead_types::{Position, Timeline};

/// The name of a WAL file begins with the timeline. A primary's control file lags behind a promotion.
const OF_PRIMARY: &str =
    "SELECT ('x' || left(pg_walfile_name(lsn), 8))::bit(32)::int || ' ' || lsn FROM pg_current_wal_flush_lsn() AS lsn";
const OF_STANDBY: &str = "SELECT greatest(timeline_id, min_recovery_end_timeline) || ' ' || \
    greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) FROM pg_control_checkpoint(), pg_control_recovery()";

/// Asks all hosts at once. The result has an entry for every host.
pub async fn observe_hosts(address: &ServerAddress) -> HostStates {
    let ask = |host: &HostPort| {
        let (address, host) = (address.clone(), host.clone());
        tokio::spawn(async move { observe_host(&address, &host).await })
    };
    let asked: Vec<_> = address.hosts.iter().map(ask).collect();
    let mut states = HostStates::new();
    for (host, answer) in address.hosts.iter().zip(asked) {
        let state = match answer.await {
            Ok(Ok(state)) => state,
            Ok(Err(RemoteError::Refused { .. })) => HostState::Stopped,
            Ok(Err(error)) => HostState::Unknown { why: error.to_string() },
            Err(error) => HostState::Unknown { why: format!("{host} was not asked: {error}") },
        };
        states.insert(host.clone(), state);
    }
    states
}

async fn observe_host(address: &ServerAddress, host: &HostPort) -> Result<HostState, RemoteError> {
    let server = Remote::connect(address, host).await?;
    let is_standby = server.is_in_recovery().await?;
    let answer = server.value("read the end of WAL", if is_standby { OF_STANDBY } else { OF_PRIMARY }).await?;
    Ok(match answer.as_deref().and_then(parse_position) {
        Some(position) if is_standby => HostState::Standby(position),
        Some(position) => HostState::Primary(position),
        None => HostState::Unknown { why: format!("{host} gives no WAL position") },
    })
}

fn parse_position(text: &str) -> Option<Position> {
    let (timeline, lsn) = text.split_once(' ')?;
    Some(Position { timeline: Timeline(timeline.parse().ok()?), lsn: lsn.parse().ok()? })
}

/// Whether the server's next start would be as a standby.
pub async fn has_standby_signal(server: &Remote) -> Result<bool, RemoteError> {
    let size = server.value("look for standby.signal", "SELECT size FROM pg_stat_file('standby.signal', true)").await?;
    Ok(size.is_some())
}
