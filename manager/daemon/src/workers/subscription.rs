//! On a worker: holds a stream from one keeper, and makes each update the node's record once it is on disk.
//!
//! A keeper that hears no controller asks for a stream too, because it may have become a worker while it was away.

use super::fan_out::{Declined, RELEASED_AT, hears_controller};
use super::saved_excerpt::{self, SavedExcerpt};
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use crate::lease::Leases;
use crate::network::keepers;
use crate::network::peers::{PeerAddress, Peers};
use crate::tasks;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::stream::Peekable;
use futures::{FutureExt, Stream, StreamExt};
use pgstead_consensus::{Consensus, LogPosition, TokioRuntime};
use pgstead_types::Tick;
use pgstead_types::record::KEEPERS_MAX;
use pgstead_types::record::excerpt::{
    self, CommonChange, FRAME_BYTES_MAX, FrameKind, FrameReader, OwnChange, Subscription, UnusableUpdate, Update,
};
use std::collections::BTreeSet;
use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often a keeper checks that it still hears a controller.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The pause after all keepers were tried. It doubles up to [`CHECK_EVERY`].
const RETRY_MIN: Duration = Duration::from_millis(100);
/// A keeper counts as lost after two missed marks.
const SILENCE_MAX: Duration = Duration::from_millis(2500);
/// A keeper may have hundreds of new workers at once.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a keeper may be outdated before the worker tries the next. The time doubles while that does not help, as without a quorum.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
const PATIENCE_MAX: Duration = Duration::from_secs(16);
/// A worker leaves the controller for another keeper after this time, when the work that follows an election is done.
const ON_CONTROLLER_MAX: Duration = Duration::from_secs(30);
/// This many chunks that have arrived together share one sync of the file.
const CHUNKS_MAX: usize = 256;

pub struct ExcerptTask {
    consensus: Consensus<TokioRuntime>,
    peers: Peers,
    layout: Layout,
    saved: SavedExcerpt,
    /// Keepers from the join, from an excerpt that is not in force, or from another node's answer.
    hinted: Vec<PeerAddress>,
    needs_whole: bool,
    patience: Duration,
    retry: Duration,
}

impl ExcerptTask {
    /// Puts the saved excerpt in force. Call this before any task reads the record.
    pub fn restore(
        consensus: &Consensus<TokioRuntime>,
        peers: &Peers,
        layout: &Layout,
        identity: &NodeIdentity,
    ) -> Self {
        let mut hinted: Vec<_> = identity
            .peers
            .iter()
            .map(|peer| PeerAddress { node: peer.node, host: peer.host.clone(), port: peer.port })
            .collect();
        match saved_excerpt::load(&layout.excerpt()) {
            Ok(None) => {}
            Ok(Some((recovery, excerpt))) => {
                hinted = excerpt.keeper_nodes().map(PeerAddress::from).collect();
                if recovery == consensus.recovery() {
                    consensus.restore_excerpt(Arc::new(excerpt));
                }
            }
            Err(error) => {
                tracing::warn!("cannot use {}, so this node waits for a keeper: {error:#}", layout.excerpt().display())
            }
        }
        Self {
            consensus: consensus.clone(),
            peers: peers.clone(),
            layout: layout.clone(),
            saved: SavedExcerpt::new(layout.excerpt(), consensus.recovery()),
            hinted,
            needs_whole: false,
            patience: PATIENCE_MIN,
            retry: RETRY_MIN,
        }
    }

    pub async fn run(mut self, leases: Leases, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = self.keep_subscribed(&leases) => {}
        }
    }

    fn wants_stream(&self) -> bool {
        let record = self.consensus.record();
        let may_be_dropped = !self.consensus.leadership().am_leader && !hears_controller(&self.consensus);
        record.is_excerpt() || !record.is_keeper(self.consensus.node()) || may_be_dropped
    }

    async fn keep_subscribed(&mut self, leases: &Leases) {
        let (mut records, me, mut logged) = (self.consensus.watch_record(), self.consensus.node(), BTreeSet::new());
        for round in 0.. {
            if !self.wants_stream()
                && let Err(error) = files::ensure_removed(&self.saved.path)
            {
                tracing::warn!(%error, "cannot remove the excerpt that this keeper held as a worker");
            }
            while !self.wants_stream() {
                self.retry = RETRY_MIN;
                if let Ok(Err(_)) =
                    tokio::time::timeout(CHECK_EVERY, records.wait_until(|next| !next.is_keeper(me))).await
                {
                    return;
                }
            }
            let mut failures = BTreeSet::new();
            for keeper in self.candidates(round) {
                if !self.wants_stream() {
                    break;
                }
                let Err(why) = self.follow(&keeper, leases).await else { break };
                let why = format!("{}:{}: {why:#}", keeper.host, keeper.port);
                if self.consensus.record().is_excerpt() && !logged.contains(&why) {
                    tracing::warn!("no changes of the record from {why}");
                }
                failures.insert(why);
            }
            logged = failures;
            tokio::time::sleep(self.retry).await;
            self.retry = CHECK_EVERY.min(self.retry * 2);
        }
    }

    /// The recorded keepers, then the hinted ones, and now and then some other node, which may know newer keepers.
    fn candidates(&self, round: usize) -> Vec<PeerAddress> {
        let (record, me) = (self.consensus.record(), self.consensus.node());
        let mut hinted = self.hinted.clone();
        hinted.sort_by_key(|keeper| keepers::lot(me, keeper.node));
        let other = record.accepted_nodes().nth(round % record.nodes.len().max(1)).filter(|_| round % 8 == 7);
        let mut tried = BTreeSet::new();
        let all = keepers::nearest_first(&self.consensus).into_iter().chain(hinted).chain(other.map(PeerAddress::from));
        all.filter(|to| to.node != me && tried.insert(to.clone())).collect()
    }

    /// Returns `Ok` if this node has become a keeper, or should choose its keeper again.
    async fn follow(&mut self, keeper: &PeerAddress, leases: &Leases) -> anyhow::Result<()> {
        let (body, released_at) = self.subscribe(keeper).await?;
        let mut body = body.peekable();
        let (mut decoder, mut limit, granted) = (Decoder::default(), FIRST_BYTES_TIMEOUT, leases.watch());
        let (mut current_at, mut off_controller_at, mut wanted) = (Tick::now(), Tick::now(), 0);
        loop {
            let next = tokio::time::timeout(self.peers.with_round_trips(limit, 2, keeper.node), body.next()).await;
            decoder.frames.push(&next.ok().context("it is silent")?.context("it has ended the stream")??);
            decoder.take_arrived(&mut body);
            limit = SILENCE_MAX;
            let updates = decoder.updates()?;
            let Some(mark) = updates.last().map(|update| update.mark.clone()) else { continue };
            // The excerpt is durable before a promise or a lease can use it.
            let excerpt = self.save(updates).await?;
            let is_worker = !excerpt.is_keeper(self.consensus.node());
            if !self.consensus.show_excerpt(excerpt, mark.controller.clone()) {
                return Ok(());
            }
            if is_worker && self.consensus.has_log() {
                let released_at = released_at.context("it still counts this node in the Raft group")?;
                let erased = self.consensus.erase_log(&self.layout.raft_store(), released_at).await;
                ensure!(erased.context("cannot erase the full record")?, "its Raft log is shorter than this node's");
                tracing::info!("this node is a worker now, and has erased the full record");
            }
            let now = Tick::now();
            if mark.controller.is_heard && mark.revision >= wanted {
                (current_at, wanted) = (now, granted.borrow().newest_revision());
                (self.patience, self.retry) = (PATIENCE_MIN, RETRY_MIN);
            } else if now.since(current_at) >= self.patience {
                self.patience = PATIENCE_MAX.min(self.patience * 2);
                bail!("it hears no controller, or lags behind it");
            }
            if mark.controller.node != Some(keeper.node) {
                off_controller_at = now;
            } else if now.since(off_controller_at) >= ON_CONTROLLER_MAX {
                return Ok(());
            }
        }
    }

    async fn subscribe(
        &mut self,
        keeper: &PeerAddress,
    ) -> anyhow::Result<(axum::body::BodyDataStream, Option<LogPosition>)> {
        let mut asked = Subscription::after(&self.consensus.record(), self.consensus.recovery());
        if self.needs_whole {
            // No keeper remembers the changes from the beginning.
            asked.revision = 0;
        }
        let request = http::Request::post(excerpt::PATH).header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(Bytes::from(serde_json::to_vec(&asked)?))?;
        let (head, body) = self.peers.open_stream(keeper, request, FIRST_BYTES_TIMEOUT).await?.into_parts();
        if head.status.is_success() {
            let released_at = head.headers.get(RELEASED_AT).and_then(|at| serde_json::from_slice(at.as_bytes()).ok());
            return Ok((body.into_data_stream(), released_at));
        }
        let body = tokio::time::timeout(SILENCE_MAX, axum::body::to_bytes(body, 1 << 20)).await??;
        let Ok(Declined { why, keepers }) = serde_json::from_slice(&body) else { bail!("it answered {}", head.status) };
        if !keepers.is_empty() {
            self.hinted = keepers.into_iter().take(usize::from(KEEPERS_MAX)).collect();
        }
        bail!(why)
    }

    async fn save(&mut self, mut updates: Vec<Update>) -> anyhow::Result<Arc<pgstead_types::record::Record>> {
        let held = self.consensus.record();
        updates.retain(|update| {
            !update.common.is_empty() || update.own.is_some() || update.mark.revision != held.revision
        });
        // A full record takes only a whole excerpt. Other updates are the rest of the stream that made this node a keeper.
        let is_whole = updates.first().and_then(|update| update.common.first()).is_some_and(|change| change.is_whole);
        ensure!(held.is_excerpt() || is_whole, "this node keeps the full record now");
        if updates.is_empty() {
            return Ok(held);
        }
        let mut saved = self.saved.clone();
        let (next, saved) = tasks::spawn_blocking(move || (saved.advance(&held, &updates), saved)).await?;
        self.saved = saved;
        self.needs_whole = next.as_ref().is_err_and(|error| error.downcast_ref() == Some(&UnusableUpdate::Mismatch));
        next.map(Arc::new).with_context(|| format!("cannot update {}", self.saved.path.display()))
    }
}

/// Collects frames until their mark arrives.
#[derive(Default)]
struct Decoder {
    frames: FrameReader,
    common: Vec<CommonChange>,
    own: Option<OwnChange>,
}

impl Decoder {
    /// Takes the chunks that have arrived already. An error stays in the stream, so that the updates before it are used: no other keeper
    /// may be left to repeat them.
    fn take_arrived<E>(&mut self, body: &mut Peekable<impl Stream<Item = Result<Bytes, E>> + Unpin>) {
        for _ in 0..CHUNKS_MAX {
            let Some(Some(Ok(chunk))) = Pin::new(&mut *body).next_if(Result::is_ok).now_or_never() else { break };
            self.frames.push(&chunk);
        }
    }

    fn updates(&mut self) -> anyhow::Result<Vec<Update>> {
        let mut updates = Vec::new();
        while let Some((kind, payload)) = self.frames.next_frame()? {
            match kind {
                FrameKind::Common => {
                    ensure!(self.common.len() < 2, "an update has more than two common frames");
                    let mut json = Vec::new();
                    zstd::Decoder::new(payload)?.take(FRAME_BYTES_MAX as u64).read_to_end(&mut json)?;
                    self.common.push(parse(&json)?);
                }
                FrameKind::Own => ensure!(self.own.replace(parse(payload)?).is_none(), "an update has two own frames"),
                FrameKind::Mark => updates.push(Update {
                    common: std::mem::take(&mut self.common),
                    own: self.own.take(),
                    mark: parse(payload)?,
                }),
            }
        }
        Ok(updates)
    }
}

/// Drops the parser's message, which could quote a secret.
fn parse<T: serde::de::DeserializeOwned>(json: &[u8]) -> anyhow::Result<T> {
    serde_json::from_slice(json)
        .ok()
        .context("a frame cannot be read; upgrade this host if the keeper runs a newer version")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_that_arrives_together_with_the_loss_of_its_keeper_is_used() {
        let mark = excerpt::Feed::new(Arc::new(pgstead_api::fake::record())).mark(Default::default());
        let sent = Bytes::from(excerpt::frame(FrameKind::Mark, &serde_json::to_vec(&mark).unwrap()));
        let mut body = futures::stream::iter([Ok(sent), Err("closed")]).peekable();
        let mut decoder = Decoder::default();
        decoder.take_arrived(&mut body);
        assert_eq!(decoder.updates().unwrap().len(), 1);
        assert_eq!(body.next().now_or_never(), Some(Some(Err("closed"))));
    }
}
