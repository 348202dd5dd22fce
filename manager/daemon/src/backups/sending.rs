//! Sends a leader's WAL to one repository every few seconds. Nothing in Postgres waits for it.

use super::keeper::{Keeper, Round};
use super::spec_copy::SpecCopy;
use super::thread::blocking;
use backon::{ConstantBuilder, Retryable};
use pgstead_backups::Sender;
use pgstead_replication::InstanceError;
use pgstead_types::{Bytes, Tick, WallTime};
use std::sync::Arc;
use std::time::Duration;

/// Leaves two of the promised five seconds to the store. A shorter time costs more requests.
const SEND_EVERY: Duration = Duration::from_secs(3);
/// How often the repository is told that no WAL is outstanding.
const STAMP_EVERY: Duration = Duration::from_secs(60);
/// A new sender writes the chain of timelines again, in case somebody has deleted it.
const REOPEN_EVERY: Duration = Duration::from_hours(1);

struct Open {
    sender: Sender,
    since: Tick,
    cluster_name: String,
    spec: SpecCopy,
}

pub async fn run(keeper: Arc<Keeper>) {
    let (mut open, mut stamp_due) = (None, Tick::now());
    loop {
        let begun = Tick::now();
        match send_all(&keeper, open.take(), begun, &mut stamp_due).await {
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

async fn open(keeper: &Keeper, cluster_name: String) -> anyhow::Result<Open> {
    let (archive, wal) = (keeper.archive().await?, keeper.instance.wal_on_disk().await?);
    let timeline = keeper.promotion.timeline;
    blocking(move || {
        archive.note_name(&cluster_name)?;
        Ok(Open {
            sender: Sender::open(archive, &wal.folder, timeline, wal.segment_size, wal.oldest)?,
            since: Tick::now(),
            cluster_name,
            spec: SpecCopy::default(),
        })
    })
    .await
}

async fn send_all(keeper: &Keeper, kept: Option<Open>, begun: Tick, stamp_due: &mut Tick) -> anyhow::Result<Open> {
    let at = WallTime::now().into();
    // The question gives up quickly, because it shares its connection with the probe of the member.
    let patience = ConstantBuilder::new().with_delay(Duration::from_millis(200)).with_max_times(20);
    let ask = || keeper.instance.flushed_as_primary(keeper.promotion.timeline);
    let flushed = ask.retry(patience).when(|error| matches!(error, InstanceError::SqlTooSlow { .. })).await?;
    let read_at = WallTime::now().plus(Duration::from_millis(1)).into();

    let name = keeper.nodes.cluster(keeper.cluster)?.spec.name;
    let mut open = match kept.filter(|open| open.cluster_name == name && begun.since(open.since) < REOPEN_EVERY) {
        Some(open) => open,
        None => {
            let open = open(keeper, name).await?;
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
    // Before the round counts as complete: a deletion waits for that.
    open.spec.ensure(keeper).await;
    keeper.wal.send_modify(|wal| {
        (wal.complete, wal.stamped) = (Some(round), is_due.then_some(round).or(wal.stamped));
        if wal.failure.take().is_some() {
            tracing::info!(cluster = %keeper.cluster, repository = %keeper.repository.name, "WAL is sent again");
            keeper.look_now.notify_one();
        }
    });
    Ok(open)
}

fn note_step(keeper: &Keeper, sender: &Sender, skipped: Bytes) {
    keeper.wal.send_modify(|wal| {
        wal.sent = sender.sent().lsn;
        if skipped > Bytes(0) && wal.sent > wal.skipped {
            wal.skipped = wal.sent;
            // Only a new backup makes later moments restorable.
            keeper.look_now.notify_one();
        }
    });
}
