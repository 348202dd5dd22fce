//! Proves that a listener has missed no notification in a switchover. Every `NOTIFY` takes a transaction id. So the listener has
//! missed none if no transaction has committed between its last snapshot on the old leader and its `LISTEN` on the new one.

use super::ask::{Asker, one_line};
use crate::backend::Backend;
use crate::protocol::messages::SYNC;
use pgstead_types::Tick;
use pgstead_types::routes::session_list::Obstacle;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(1);
/// The leader's stop waits for the listeners, and clients of the members' port keep their temporary objects until then.
const EXITS_TIME_MAX: Duration = Duration::from_millis(200);
/// With more transactions in between, one has surely committed.
const TRANSACTIONS_MAX: usize = 10_000;
/// A committing backend signals the listeners just after its transaction becomes visible. No view shows that moment.
/// A `NOTIFY` of our own would make the backend read its queue, but that commit would end every listener.
const SIGNAL_TIME: Duration = Duration::from_millis(5);

/// The transactions whose notifications the client has not received.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// This one and all later ones.
    next: u64,
    running: Vec<u64>,
}

impl Snapshot {
    /// Reads the text form of `pg_snapshot`, `xmin:xmax:xip,xip`.
    fn parse(text: &[u8]) -> Option<Self> {
        let (next, running) = std::str::from_utf8(text).ok()?.split_once(':')?.1.split_once(':')?;
        let running: Vec<u64> = running.split_terminator(',').map(|id| id.parse().ok()).collect::<Option<_>>()?;
        (running.len() <= TRANSACTIONS_MAX).then_some(Self { next: next.parse().ok()?, running })
    }
}

/// The listener's last step on the old leader. `to_client` collects the notifications of all transactions that the snapshot sees.
pub async fn last_snapshot(backend: &mut Backend, to_client: &mut Vec<u8>) -> Result<Snapshot, Obstacle> {
    let mut asker = Asker::new(backend, to_client, LIMIT);
    // A session with temporary objects ends now, and its exit commits their removal. That commit would pass for a missed notification.
    let temporary = one_line(include_str!("sql/temporary.sql"));
    let began = Tick::now();
    while Tick::now().since(began) < EXITS_TIME_MAX && asker.rows(&temporary).await.is_ok_and(|rows| !rows.is_empty()) {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let sql = "SELECT 'snapshot', pg_catalog.textsend(pg_catalog.concat(pg_catalog.pg_current_snapshot())), \
               NULL::pg_catalog.bytea, NULL::pg_catalog.text";
    let rows = asker.rows(sql).await.map_err(|_| Obstacle::Listening)?;
    let snapshot = rows.first().and_then(|row| Snapshot::parse(&row.name)).ok_or(Obstacle::Listening)?;
    tokio::time::sleep(SIGNAL_TIME).await;
    // A backend sends its pending notifications before ReadyForQuery. A fast shutdown would drop them.
    asker.call(SYNC, 1).await.map_err(|_| Obstacle::Listening)?;
    Ok(snapshot)
}

/// The listener's first step on the new leader, after its `LISTEN` has committed.
pub async fn prove(backend: &mut Backend, snapshot: &Snapshot, to_client: &mut Vec<u8>) -> Result<(), Obstacle> {
    let running: Vec<String> = snapshot.running.iter().map(u64::to_string).collect();
    let sql = one_line(include_str!("sql/missed.sql"))
        .replace("%XMAX%", &snapshot.next.to_string())
        .replace("%XIP%", &running.join(","))
        .replace("%COUNT%", &TRANSACTIONS_MAX.to_string());
    match Asker::new(backend, to_client, LIMIT).rows(&sql).await.as_deref() {
        Ok([row]) if row.kind == "complete" => Ok(()),
        _ => Err(Obstacle::Listening),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_names_the_transactions_that_it_does_not_see() {
        assert_eq!(Snapshot::parse(b"10:20:10,14"), Some(Snapshot { next: 20, running: vec![10, 14] }));
        assert_eq!(Snapshot::parse(b"20:20:"), Some(Snapshot { next: 20, running: Vec::new() }));
        for text in ["", "20:20", "1:x:", "1:2:3,,4", "1:2:'"] {
            assert_eq!(Snapshot::parse(text.as_bytes()), None, "{text}");
        }
    }
}
