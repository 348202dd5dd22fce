//! Copies the record's events into the journal, deletes old files, and fills the journal's gaps from other nodes.

use super::journal::{self, Journal};
use crate::network::calls::Call;
use crate::network::peers::{PeerAddress, Peers};
use crate::tasks;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::record::EventRecord;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// A node gives out a part of its journal.
pub const READ_JOURNAL: Call<Range<u64>, Vec<EventRecord>> = Call::new("/internal/audit/journal", ASK_TIMEOUT);
/// While the disk is slow or full, this many events wait in memory. Older ones become a gap.
const UNWRITTEN_MAX: usize = 20_000;
/// One read takes about as many events from the memory as a file of the journal has.
const UNWRITTEN_READ_MAX: usize = 2000;
/// The pause after a write. Without it, each event of a failover would cost a sync on the disk of the Raft log.
const WRITE_PAUSE: Duration = Duration::from_millis(500);
const WRITE_RETRY: Duration = Duration::from_secs(10);
/// The first wait before a gap is tried again. It doubles up to `UPKEEP_EVERY`, because no node may have the events.
const FILL_RETRY: Duration = Duration::from_secs(2);
const UPKEEP_EVERY: Duration = Duration::from_secs(3600);
const ASK_TIMEOUT: Duration = Duration::from_secs(20);
/// One round asks at most this many nodes, for at most `GAPS_MAX` of the newest gaps.
const PEERS_MAX: usize = 8;
const GAPS_MAX: usize = 16;

/// The events that have not reached the journal's files yet, in order.
#[derive(Default)]
pub(super) struct Unwritten(Mutex<VecDeque<Arc<EventRecord>>>);

impl Unwritten {
    pub(super) fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<EventRecord>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first of the wanted events, up to a gap. A Raft snapshot leaves one, and the reader's next read asks the peers for it.
    pub(super) fn first_run(&self, wanted: &Range<u64>) -> Vec<EventRecord> {
        let all = self.lock();
        let part = || all.iter().filter(|event| wanted.contains(&event.sequence));
        let Some(first) = part().next() else { return Vec::new() };
        let run = part().zip(first.sequence..).take_while(|(event, expected)| event.sequence == *expected);
        run.take(UNWRITTEN_READ_MAX).map(|(event, _)| EventRecord::clone(event)).collect()
    }
}

pub(super) struct Keeper {
    consensus: Consensus<TokioRuntime>,
    peers: Peers,
    journal: Arc<Journal>,
    unwritten: Arc<Unwritten>,
    collected: Notify,
    gap_opened: Notify,
}

impl Keeper {
    pub(super) fn new(
        consensus: Consensus<TokioRuntime>,
        peers: Peers,
        journal: Arc<Journal>,
        unwritten: Arc<Unwritten>,
    ) -> Self {
        Self { consensus, peers, journal, unwritten, collected: Notify::new(), gap_opened: Notify::new() }
    }

    /// Runs until Raft stops.
    pub(super) async fn run(&self) {
        tokio::select! {
            () = self.collect() => {}
            () = self.write() => {}
            () = self.upkeep() => {}
        }
    }

    fn unwritten(&self) -> MutexGuard<'_, VecDeque<Arc<EventRecord>>> {
        self.unwritten.lock()
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Journal) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let journal = Arc::clone(&self.journal);
        tasks::spawn_blocking(move || work(&journal)).await?
    }

    /// Takes each new event out of the record at once. In a burst, the record drops events faster than a disk syncs.
    async fn collect(&self) {
        let (mut watched, mut next) = (self.consensus.watch_record(), 0);
        loop {
            let record = watched.get();
            // A worker gets only some events, and keeps no journal.
            if record.next_event != next && !record.is_excerpt() {
                let mut unwritten = self.unwritten();
                let known = record.events.partition_point(|event| event.sequence < next);
                unwritten.extend(record.events.range(known..).cloned());
                let surplus = unwritten.len().saturating_sub(UNWRITTEN_MAX);
                unwritten.drain(..surplus);
                next = record.next_event;
                self.collected.notify_one();
            }
            // A held copy would make Raft clone the record for its next entry.
            drop(record);
            if watched.changed().await.is_err() {
                return;
            }
        }
    }

    async fn write(&self) {
        let mut known_gaps = 0;
        loop {
            self.collected.notified().await;
            let events: Vec<Arc<EventRecord>> = self.unwritten().iter().cloned().collect();
            let (last, was_failing) = (events.last().map(|event| event.sequence), self.journal.is_failing());
            let keep_from = self.oldest_in_record();
            let written = self.on_disk(move |journal| {
                journal.expire(WallTime::now(), keep_from)?;
                journal.add(events.iter().map(|event| &**event), WallTime::now())?;
                journal.gaps()
            });
            let written = written.await;
            self.journal.set_failing(written.is_err());
            match written {
                Ok(gaps) => {
                    if was_failing {
                        tracing::info!("the journal of events is written again");
                    }
                    self.unwritten().retain(|event| Some(event.sequence) > last);
                    if std::mem::replace(&mut known_gaps, gaps.len()) < gaps.len() {
                        self.gap_opened.notify_one();
                    }
                    tokio::time::sleep(WRITE_PAUSE).await;
                }
                Err(error) => {
                    if !was_failing {
                        tracing::warn!(%error, "cannot write the journal of events; the other nodes keep theirs");
                    }
                    tokio::time::sleep(WRITE_RETRY).await;
                    self.collected.notify_one();
                }
            }
        }
    }

    fn oldest_in_record(&self) -> u64 {
        self.consensus.record().events.front().map_or(0, |event| event.sequence)
    }

    async fn upkeep(&self) {
        let mut pause = UPKEEP_EVERY;
        loop {
            pause = match tokio::time::timeout(pause, self.gap_opened.notified()).await {
                Ok(()) => FILL_RETRY,
                Err(_) => UPKEEP_EVERY.min(pause * 2),
            };
            let keep_from = self.oldest_in_record();
            let gaps =
                self.on_disk(move |journal| journal.expire(WallTime::now(), keep_from).and_then(|()| journal.gaps()));
            let gaps = gaps.await.unwrap_or_default();
            if gaps.is_empty() {
                pause = UPKEEP_EVERY;
            }
            for peer in other_nodes(&self.consensus) {
                if let Err(why) = self.fill_from(&peer).await {
                    tracing::debug!(node = %peer.node, %why, "cannot fill a gap in the journal from this node");
                }
            }
        }
    }

    async fn fill_from(&self, peer: &PeerAddress) -> anyhow::Result<()> {
        for mut gap in self.on_disk(Journal::gaps).await?.into_iter().rev().take(GAPS_MAX) {
            while !gap.is_empty() {
                let events = ask(&self.peers, peer, &gap, ASK_TIMEOUT).await?;
                let Some(last) = events.last() else { break };
                gap.start = last.sequence + 1;
                self.on_disk(move |journal| {
                    // This node would delete expired events at once, and then ask for them again.
                    let now = WallTime::now();
                    journal.add(events.iter().skip_while(|event| event.at.plus(journal::KEEP) < now), now)
                })
                .await?;
            }
        }
        Ok(())
    }
}

/// The nodes that joined first come first, because their journals reach furthest back.
pub(super) fn other_nodes(consensus: &Consensus<TokioRuntime>) -> Vec<PeerAddress> {
    let (record, me) = (consensus.record(), consensus.node());
    let others = record.keeper_nodes().filter(|node| node.id != me && !record.is_excerpt());
    others.take(PEERS_MAX).map(PeerAddress::from).collect()
}

/// The first events that a peer has of these sequence numbers.
pub(super) async fn ask(
    peers: &Peers,
    peer: &PeerAddress,
    gap: &Range<u64>,
    limit: Duration,
) -> anyhow::Result<Vec<EventRecord>> {
    let mut events = peers.ask(peer, READ_JOURNAL.within(limit), gap).await?;
    events.retain(|event| gap.contains(&event.sequence));
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_of_unwritten_events_ends_at_a_gap() {
        let sample = EventRecord::clone(&pgstead_api::fake::record().events[0]);
        let unwritten = Unwritten::default();
        let event = |sequence| Arc::new(EventRecord { sequence, ..sample.clone() });
        unwritten.lock().extend([4, 5, 6, 2000, 2001].map(event));
        let read = |wanted: Range<u64>| Vec::from_iter(unwritten.first_run(&wanted).iter().map(|event| event.sequence));
        assert_eq!(read(0..u64::MAX), [4, 5, 6]);
        assert_eq!(read(5..6), [5]);
        assert_eq!(read(7..u64::MAX), [2000, 2001]);
        assert!(read(7..2000).is_empty());
    }
}
