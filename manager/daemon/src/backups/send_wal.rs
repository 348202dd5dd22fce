//! Sends a leader's WAL to one repository every few seconds. Postgres never waits for the sending.

use super::detached_threads::blocking;
use super::fill_wal_gap;
use super::shared_task_state::{Keeper, Round};
use super::spec_copy::SpecCopy;
use backon::{ConstantBuilder, Retryable};
use pgstead_backups::Sender;
use pgstead_replication::InstanceError;
use pgstead_types::{Bytes, Lsn, Tick, WallTime};
use std::sync::Arc;
use std::time::Duration;

/// How often WAL is sent. pgstead promises that WAL is in the repository within five seconds, which leaves two for storing it. A shorter
/// interval would cost more requests.
const SEND_EVERY: Duration = Duration::from_secs(3);
/// How often a timestamp is stored in the repository to say that no WAL is outstanding.
const STAMP_EVERY: Duration = Duration::from_secs(60);
/// How often the WAL sender is reopened. That writes the timeline history to the repository again, in case it was deleted.
const REOPEN_EVERY: Duration = Duration::from_hours(1);
/// How long the leader waits for a member that may have WAL which the leader lacks. A former leader can return in this time.
/// The repository gets no newer commits meanwhile.
const FILL_TIMEOUT: Duration = Duration::from_secs(60);

struct Open {
    sender: Sender,
    since: Tick,
    cluster_name: String,
    spec: SpecCopy,
}

pub async fn run(keeper: Arc<Keeper>) {
    let (mut open, mut stamp_due, mut gap_since) = (None, Tick::now(), None);
    loop {
        let begun = Tick::now();
        watch_tablespaces(&keeper).await;
        match send_all(&keeper, open.take(), begun, &mut stamp_due, &mut gap_since).await {
            Ok(kept) => open = Some(kept),
            Err(error) => {
                let error = format!("{error:#}");
                if keeper.wal.borrow().failure.is_none() {
                    tracing::warn!(cluster = %keeper.cluster, repository = %keeper.repository.name, %error, "cannot send WAL");
                }
                keeper.wal.send_modify(|wal| wal.failure = Some((begun, error)));
            }
        }
        if tokio::time::timeout((begun + SEND_EVERY).since(Tick::now()), keeper.send_now.notified()).await.is_ok() {
            stamp_due = begun;
        }
    }
}

/// Checks the leader for tablespaces, even while the repository is unreachable. A backup is tried as soon as the last one is dropped.
async fn watch_tablespaces(keeper: &Keeper) {
    let Ok(found) = keeper.instance.tablespace().await else { return };
    keeper.summary.send_modify(|summary| {
        if summary.tablespace.is_some() != found.is_some() {
            keeper.list_now.notify_one();
        }
        summary.tablespace = found;
    });
}

/// Opens the sender of WAL to the repository, after other members have filled any gap in the repository's WAL. `gap_since` is when their
/// attempts began to fail although the repository answered.
async fn open_without_gap(
    keeper: &Keeper,
    cluster_name: String,
    flushed: Lsn,
    gap_since: &mut Option<Tick>,
) -> anyhow::Result<Open> {
    let mut since = gap_since.take();
    let opened = open(keeper, cluster_name.clone()).await?;
    let (has_gap, opened) = blocking(move || Ok((opened.sender.would_leave_gap()?, opened))).await?;
    if !has_gap {
        return Ok(opened);
    }
    // The other members keep the WAL that the repository lacks until the gap is filled: their slots advance only after this leader has
    // reported some WAL as sent.
    match fill_wal_gap::ask_members(keeper, opened.sender.sent().lsn, flushed, &mut since).await {
        Ok(true) => open(keeper, cluster_name).await,
        Ok(false) => Ok(opened),
        Err(error) if since.is_some_and(|since| Tick::now().since(since) > FILL_TIMEOUT) => {
            tracing::warn!(cluster = %keeper.cluster, repository = %keeper.repository.name, "the WAL gets a gap: {error:#}");
            Ok(opened)
        }
        Err(error) => {
            *gap_since = since.or(Some(Tick::now()));
            Err(error)
        }
    }
}

async fn open(keeper: &Keeper, cluster_name: String) -> anyhow::Result<Open> {
    let (archive, wal) = (keeper.archive().await?, keeper.instance.wal_on_disk().await?);
    let (timeline, files) = (keeper.promotion.timeline, keeper.instance.files());
    blocking(move || {
        archive.note_name(&cluster_name)?;
        Ok(Open {
            sender: Sender::open(archive, files, &wal.directory, timeline, wal.segment_size, wal.oldest)?,
            since: Tick::now(),
            cluster_name,
            spec: SpecCopy::default(),
        })
    })
    .await
}

async fn send_all(
    keeper: &Keeper,
    kept: Option<Open>,
    begun: Tick,
    stamp_due: &mut Tick,
    gap_since: &mut Option<Tick>,
) -> anyhow::Result<Open> {
    let at = WallTime::now().into();
    // Retry the query for the flushed LSN: its timeout is short, because it shares a connection with the member's health probe.
    let patience = ConstantBuilder::new().with_delay(Duration::from_millis(200)).with_max_times(20);
    let ask = || keeper.instance.flushed_as_primary(keeper.promotion.timeline);
    let flushed = ask.retry(patience).when(|error| matches!(error, InstanceError::SqlTooSlow { .. })).await?;
    let read_at = WallTime::now().plus(Duration::from_millis(1)).into();

    let name = keeper.nodes.cluster(keeper.cluster)?.spec.name;
    let mut open = match kept {
        Some(open) if open.cluster_name == name && begun.since(open.since) < REOPEN_EVERY => open,
        outdated => {
            if let Some(mut outdated) = outdated {
                blocking(move || {
                    outdated.sender.store_index();
                    Ok(())
                })
                .await?;
            }
            let open = open_without_gap(keeper, name, flushed, gap_since).await?;
            note_step(keeper, &open.sender, open.sender.skipped_at_first());
            open
        }
    };
    while open.sender.sent().lsn < flushed {
        let step;
        (step, open) = blocking(move || Ok((open.sender.send(flushed)?, open))).await?;
        let Some(skipped) = step else { break };
        note_step(keeper, &open.sender, skipped);
    }
    let round = Round { begun, at, read_at, end: open.sender.sent() };
    let is_due = begun >= *stamp_due;
    if is_due {
        open = blocking(move || open.sender.note_alive(at).map(|()| open)).await?;
        *stamp_due = begun + STAMP_EVERY;
        open.spec.allow_retry();
    }
    // Store the cluster's spec in the repository before this round of WAL sending counts as complete. A cluster's deletion waits for a
    // complete round, and so for the spec too.
    open.spec.ensure(keeper).await;
    keeper.wal.send_modify(|wal| {
        (wal.complete, wal.stamped) = (Some(round), is_due.then_some(round).or(wal.stamped));
        if wal.failure.take().is_some() {
            tracing::info!(cluster = %keeper.cluster, repository = %keeper.repository.name, "WAL is sent again");
            keeper.list_now.notify_one();
        }
    });
    Ok(open)
}

fn note_step(keeper: &Keeper, sender: &Sender, skipped: Bytes) {
    keeper.wal.send_modify(|wal| {
        wal.sent = sender.sent().lsn;
        let broken_until = if skipped > Bytes(0) { wal.sent } else { sender.last_tablespace().unwrap_or_default() };
        if broken_until > wal.skipped {
            wal.skipped = broken_until;
            // Some WAL cannot be restored, so wake the backup schedule. Only a new backup makes later moments restorable.
            keeper.list_now.notify_one();
        }
    });
}
