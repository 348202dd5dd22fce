//! The node's part of the audit: its journal of events, and the events that wait on its disk for a quorum.
//! Raft never waits for either. The tasks here read the record after Raft has applied an entry.

mod deliver;
mod journal;
mod keep_journal;
mod outbox;
mod read_for_clients;

pub use deliver::DELIVER;
pub use keep_journal::READ_JOURNAL;

use crate::network::peers::Peers;
use crate::stop_signal::stopped;
use crate::tasks;
use journal::Journal;
use keep_journal::{Keeper, Unwritten};
use outbox::Outbox;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::access::audit::DeferredEvent;
use pgstead_types::record::EventRecord;
use pgstead_types::{AccessTokenId, EventKind, Tick, WallTime};
use read_for_clients::ClientReads;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long a request waits for its event to reach the disk. A hung disk must not withhold a password.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Audit {
    consensus: Consensus<TokioRuntime>,
    peers: Peers,
    journal: Arc<Journal>,
    unwritten: Arc<Unwritten>,
    client_reads: Arc<ClientReads>,
    outbox: Arc<Outbox>,
    unknown_tokens: Arc<AtomicU64>,
}

impl Audit {
    pub fn new(directory: PathBuf, consensus: Consensus<TokioRuntime>, peers: Peers) -> Self {
        let outbox = Arc::new(Outbox::open(directory.join("waiting.json")));
        Self {
            consensus,
            peers,
            journal: Arc::new(Journal::new(directory)),
            unwritten: Arc::default(),
            client_reads: Arc::default(),
            outbox,
            unknown_tokens: Arc::default(),
        }
    }

    /// Starts the task that writes the journal and delivers the waiting events.
    pub fn start(&self, stop: &watch::Receiver<bool>) {
        let (Self { consensus, peers, journal, unwritten, outbox, .. }, mut stop) = (self.clone(), stop.clone());
        tasks::spawn(async move {
            let keeper = Keeper::new(consensus.clone(), peers.clone(), journal, unwritten);
            tokio::select! {
                () = keeper.run() => {}
                () = deliver::run(&consensus, &peers, &outbox) => {}
                () = stopped(&mut stop) => {}
            }
        });
    }

    /// Keeps an event until the record has it, unless it repeats a recent one.
    pub async fn defer(&self, event: DeferredEvent) {
        if self.outbox.add(event, Tick::now()) {
            let outbox = Arc::clone(&self.outbox);
            let _late = tokio::time::timeout(SAVE_TIMEOUT, tasks::spawn_blocking(move || outbox.save())).await;
        }
    }

    pub fn has_waiting_events(&self) -> bool {
        self.outbox.counts().0 > 0
    }

    /// Records events that have waited on a node. Only the controller can.
    pub async fn record_deferred(&self, events: Vec<DeferredEvent>) -> anyhow::Result<()> {
        deliver::record(&self.consensus, events).await
    }

    /// The first events of the journal with these sequence numbers, also if they are not written yet. See [`Journal::read`].
    pub async fn read(&self, wanted: Range<u64>, since: Option<WallTime>) -> io::Result<Vec<EventRecord>> {
        // An event leaves the memory only after it is written, so look there first.
        let unwritten = self.unwritten.first_run(&wanted);
        let earlier = wanted.start..unwritten.first().map_or(wanted.end, |event| event.sequence);
        if earlier.is_empty() {
            return Ok(unwritten);
        }
        let journal = Arc::clone(&self.journal);
        let written = tasks::spawn_blocking(move || journal.read(earlier, since)).await??;
        Ok(if written.is_empty() { unwritten } else { written })
    }

    /// Like [`Audit::read`], for a client of the API. If this node lacks the events from `from` on, it asks the other nodes.
    pub async fn read_for_client(&self, from: u64, since: Option<WallTime>) -> io::Result<Vec<EventRecord>> {
        let own = {
            let _turn = self.client_reads.turn().await;
            self.read(from..u64::MAX, since).await?
        };
        let oldest = self.consensus.record().events.front().map_or(0, |event| event.sequence);
        let gap = from..own.first().map_or(oldest, |event| event.sequence.min(oldest));
        // A search by time skips older events on purpose.
        if gap.is_empty() || since.is_some() {
            return Ok(own);
        }
        let fetched = self.client_reads.fetch(&self.peers, keep_journal::other_nodes(&self.consensus), gap).await;
        Ok(if fetched.is_empty() { own } else { fetched })
    }

    /// The last events of the journal before this sequence number. See [`Journal::read_before`].
    pub async fn read_before(&self, before: u64) -> io::Result<Vec<EventRecord>> {
        let (journal, _turn) = (Arc::clone(&self.journal), self.client_reads.turn().await);
        tasks::spawn_blocking(move || journal.read_before(before)).await?
    }

    /// The last read of each password by each of these tokens, oldest first, from the journal and the record.
    pub async fn password_reads(&self, tokens: &BTreeSet<AccessTokenId>) -> Vec<EventRecord> {
        let mut last = BTreeMap::new();
        let mut take = |event: &EventRecord| {
            let token = event.by.as_ref().and_then(|by| by.token).filter(|token| tokens.contains(token));
            if token.is_some() && event.kind == EventKind::PasswordRead {
                last.insert((token, event.cluster, event.message.clone()), event.clone());
            }
        };
        let record = self.consensus.record();
        let mut older = 0..record.events.front().map_or(0, |event| event.sequence);
        while !older.is_empty() {
            let events = self.read(older.clone(), None).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot read the journal, so the list of passwords that were read may be incomplete");
                Vec::new()
            });
            older.start = events.last().map_or(older.end, |event| event.sequence + 1);
            events.iter().for_each(&mut take);
        }
        record.events.iter().map(|event| &**event).for_each(take);
        let mut reads: Vec<EventRecord> = last.into_values().collect();
        reads.sort_by_key(|event| event.sequence);
        reads
    }

    pub fn count_unknown_token(&self) {
        self.unknown_tokens.fetch_add(1, Ordering::Relaxed);
    }

    /// The audit's series, in Prometheus' text format.
    pub fn metrics(&self) -> String {
        let node = self.consensus.node();
        let family = |name: &str, kind: &str, help: &str, value: u64| {
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name}{{node=\"{node}\"}} {value}\n")
        };
        let unknown = self.unknown_tokens.load(Ordering::Relaxed);
        let (waiting, dropped) = self.outbox.counts();
        [
            family("pgstead_api_unknown_tokens_total", "counter", "Requests with a token that is not known.", unknown),
            family("pgstead_audit_waiting_events", "gauge", "Events that wait on this node for a quorum.", waiting),
            family(
                "pgstead_audit_dropped_events_total",
                "counter",
                "Events dropped because too many were waiting.",
                dropped,
            ),
            family(
                "pgstead_journal_failing",
                "gauge",
                "Whether this node cannot write its journal.",
                self.journal.is_failing().into(),
            ),
        ]
        .concat()
    }
}
