//! Sends the pings and probes, fetches newer directories, and publishes the results. Without a reason to ping, it only waits for news.

use super::directories;
use super::handle::LineWatch;
use super::line::{Line, PING_EVERY, Probed, Turn};
use super::messages::{DIRECTORY, PING, PING_BYTES_MAX, Ping};
use super::targets::{LastTargets, Span, lanes_for_elections, span, targets};
use crate::network::calls::{CallError, Raw};
use crate::network::peers::{Lane, PeerAddress, PeerError};
use futures::StreamExt;
use futures::future::{OptionFuture, join_all};
use futures::stream::FuturesUnordered;
use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

/// Notes and answers grow stale without an event, so the sums are made again this often.
const PUBLISH_EVERY: Duration = Duration::from_millis(250);
/// This also limits the open probes of a line to about 15.
const PROBE_TIMEOUT: Duration = Duration::from_millis(2500);
const LARGE_PING_EVERY: Duration = Duration::from_secs(10);
const LARGE_PING_TIMEOUT: Duration = Duration::from_secs(5);
/// More than a jumbo frame.
const LARGE_PING_BYTES: usize = 9500;
const RESOLVE_EVERY: Duration = Duration::from_secs(10);
/// The connections for an election reopen this soon after a node's restart.
const KEEP_OPEN_EVERY: Duration = Duration::from_secs(2);
/// A peer whose directory could not be fetched or used is not asked again for this long.
const FETCH_PAUSE: Duration = Duration::from_secs(2);

impl LineWatch {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let published = Notify::new();
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = self.supervise(&published) => {}
            () = self.fetch_directories(&published) => {}
        }
    }

    /// Keeps one task for each node to ping, and publishes the lines.
    async fn supervise(&self, published: &Notify) {
        let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<PeerAddress, (Span, AbortHandle)>::new());
        let mut last = LastTargets::default();
        loop {
            let (wanted, is_pinging) = self.publish(&mut last);
            running.retain(|to, (span, task)| {
                let stays = wanted.get(to) == Some(&*span);
                if !stays {
                    task.abort();
                }
                stays
            });
            while tasks.try_join_next().is_some() {}
            for (to, span) in wanted {
                running.entry(to.clone()).or_insert_with(|| (span, tasks.spawn(self.clone().watch_line(to, span))));
            }
            published.notify_one();
            if is_pinging {
                let _ = tokio::time::timeout(PUBLISH_EVERY, self.news.notified()).await;
            } else {
                self.news.notified().await;
            }
        }
    }

    /// Returns the nodes to ping, and whether this host pings at all.
    fn publish(&self, last: &mut LastTargets) -> (BTreeMap<PeerAddress, Span>, bool) {
        let (mut table, now) = (self.table(), Tick::now());
        let (newest, is_pinging) = (table.directories.newest().clone(), table.should_ping(now));
        let wanted = match is_pinging {
            true if newest.directory.has_workers() => last.refresh(&newest.directory, table.me, &table.raft),
            true => targets(&newest.directory, table.me, &table.raft.voters),
            false => BTreeSet::new(),
        };
        let nodes: BTreeSet<NodeId> = wanted.iter().map(|to| to.node).collect();
        table.pings_since = table.pings_since.or(Some(now)).filter(|_| is_pinging);
        table.heard.retain(|host, _| newest.directory.nodes.contains_key(host));
        table.lines.retain(|node, _| nodes.contains(node));
        for node in nodes {
            table.lines.entry(node).or_insert_with(|| Line::new(now));
        }
        let lines = table.for_gateway(now);
        if **self.lines.borrow() != lines {
            self.lines.send_replace(Arc::new(lines));
        }
        let mut spans = BTreeMap::new();
        for to in wanted {
            let span = span(&newest.directory, table.me, to.node);
            spans.insert(to, span);
        }
        (spans, is_pinging)
    }

    async fn watch_line(self, to: PeerAddress, span: Span) {
        let (healed, addresses) = (Notify::new(), watch::Sender::new(Vec::new()));
        let pings = async {
            loop {
                // A ping from before the line healed waits out TCP's back-off, so begin again.
                tokio::select! {
                    () = healed.notified() => {}
                    _ = futures::future::join(self.ping_for_ever(&to), self.keep_lanes_open(&to)) => {}
                }
            }
        };
        let probes = self.probe_when_late(to.node, &addresses, &healed);
        let large_pings = OptionFuture::from((span == Span::BetweenRegions).then(|| self.try_large_pings(&to)));
        tokio::join!(pings, self.resolve_for_ever(&to, &addresses), probes, large_pings);
    }

    /// Sends several full packets at once to a node in another region. They have a connection of their own, which they may block.
    async fn try_large_pings(&self, to: &PeerAddress) {
        loop {
            tokio::time::sleep(LARGE_PING_EVERY).await;
            let sent = Tick::now();
            let ping = self.table().ping_for(to.node, sent);
            let mut body = serde_json::to_vec(&ping).expect("a ping is plain data");
            body.resize(body.len().max(LARGE_PING_BYTES), b' ');
            let answer = self.peers.post(to, PING.on(Lane::LargePing).within(LARGE_PING_TIMEOUT).route, body).await;
            // The handshake of a new connection has large packets too.
            let is_lost = matches!(answer, Err(CallError::Line(_)));
            if is_lost {
                self.peers.forget_connection(to.node, Lane::LargePing);
            }
            self.with_line(to.node, |line| line.on_large_ping_ended(sent, is_lost));
        }
    }

    fn with_line<T>(&self, node: NodeId, change: impl FnOnce(&mut Line) -> T) -> Option<T> {
        self.table().lines.get_mut(&node).map(change)
    }

    /// Applies an event to a line, and acts on a change of its state.
    fn on_event(&self, node: NodeId, event: impl FnOnce(&mut Line, Tick) -> Option<Turn>) -> Option<Turn> {
        let now = Tick::now();
        let (before, turn, after) =
            self.with_line(node, |line| (line.seen(now).state, event(line, now), line.seen(now).state))?;
        if before != after {
            self.news.notify_one();
        }
        let turn = turn?;
        let name = self.table().directory().nodes.get(&node).map_or_else(|| node.to_string(), |at| at.name.clone());
        match turn {
            Turn::WentDown => tracing::warn!(node = %name, "the network path to a node is down"),
            Turn::Healed => {
                tracing::info!(node = %name, "the network path to a node has healed");
                self.peers.renew_connections(node);
            }
        }
        Some(turn)
    }

    async fn ping_for_ever(&self, to: &PeerAddress) {
        // A ping that has to connect first says nothing about loss.
        let mut is_open = false;
        loop {
            let sent = Tick::now();
            let ping = self.table().ping_for(to.node, sent);
            let body = serde_json::to_vec(&ping).expect("a ping is plain data");
            let answer = self.peers.post(to, PING.route, body).await;
            let timed_out = matches!(answer, Err(CallError::Line(PeerError::Timeout(_))));
            let (took, has_answered) = (Tick::now().since(sent), !matches!(answer, Err(CallError::Line(_))));
            if is_open && (has_answered || timed_out) {
                self.with_line(to.node, |line| line.on_ping_ended(took));
            }
            if timed_out {
                self.peers.forget_connection(to.node, Lane::Ping);
            }
            is_open = has_answered && self.on_answered(to.node, answer, took) != Some(Turn::Healed);
            tokio::time::sleep((sent + PING_EVERY).since(Tick::now())).await;
        }
    }

    /// A daemon of an older build answers 404. That measures the line, and says nothing else.
    fn on_answered(&self, node: NodeId, answer: Result<bytes::Bytes, CallError>, took: Duration) -> Option<Turn> {
        if answer.as_ref().is_err_and(|why| why.status() != Some(http::StatusCode::NOT_FOUND)) {
            return None;
        }
        let body = answer.ok().filter(|body| body.len() <= PING_BYTES_MAX);
        if let Some(ping) = body.and_then(|body| serde_json::from_slice::<Ping>(&body).ok())
            && self.table().on_ping(node, ping, Tick::now())
        {
            self.news.notify_one();
        }
        let shortest = self.peers.round_trips().to(node).unwrap_or(took);
        self.on_event(node, |line, now| line.on_answer(shortest, now))
    }

    async fn keep_lanes_open(&self, to: &PeerAddress) {
        loop {
            let lanes = {
                let table = self.table();
                lanes_for_elections(table.directory(), table.me, to.node, &table.raft.voters)
            };
            let pings = join_all(lanes.into_iter().map(|lane| self.peers.ping(to, lane)));
            tokio::join!(pings, tokio::time::sleep(KEEP_OPEN_EVERY));
        }
    }

    /// Probes use the last known addresses, because the name server may be behind the broken line.
    async fn resolve_for_ever(&self, to: &PeerAddress, addresses: &watch::Sender<Vec<SocketAddr>>) {
        loop {
            let PeerAddress { host, port, .. } = self.peers.present(to);
            if let Ok(found) = tokio::net::lookup_host((host, port)).await {
                addresses.send_replace(found.collect());
            }
            tokio::time::sleep(RESOLVE_EVERY).await;
        }
    }

    async fn probe_when_late(&self, node: NodeId, addresses: &watch::Sender<Vec<SocketAddr>>, healed: &Notify) {
        let mut probes = FuturesUnordered::new();
        loop {
            let wait = self.with_line(node, |line| line.probe_due().since(Tick::now())).unwrap_or(PING_EVERY);
            if wait.is_zero() {
                self.on_event(node, Line::on_probe_sent);
                // A node that is cut off for a lock-out must not be contacted.
                if self.peers.keys().check_id(node).is_ok() {
                    probes.extend(addresses.borrow().iter().take(2).copied().map(probe));
                }
                continue;
            }
            tokio::select! {
                // The first answer to a ping may shorten the wait.
                () = tokio::time::sleep(wait.min(PING_EVERY)) => {}
                Some(probed) = probes.next() => {
                    let turn = probed.and_then(|probed| self.on_event(node, |line, now| line.on_probed(probed, now)));
                    if turn == Some(Turn::Healed) {
                        healed.notify_one();
                    }
                }
            }
        }
    }

    /// Fetches one directory at a time, whenever a peer offers a newer one.
    async fn fetch_directories(&self, published: &Notify) {
        let (mut failed, mut logged_reason) = (BTreeMap::<NodeId, Tick>::new(), String::new());
        loop {
            published.notified().await;
            let now = Tick::now();
            failed.retain(|_, at| now.since(*at) < FETCH_PAUSE);
            let source = {
                let table = self.table();
                let node = table.best_source(&failed.keys().copied().collect(), now);
                node.and_then(|node| Some((node, table.directory().nodes.get(&node)?.clone())))
            };
            let Some((node, at)) = source else { continue };
            let Err(why) = self.fetch(&PeerAddress { node, host: at.host, port: at.port }).await else { continue };
            failed.insert(node, Tick::now());
            if why != logged_reason {
                tracing::warn!(node = %at.name, %why, "cannot take a peer's newer routes; the previous routes stay in force");
                logged_reason = why;
            }
        }
    }

    async fn fetch(&self, from: &PeerAddress) -> Result<(), String> {
        let me = self.table().me;
        let base = self.table().directories.base(me);
        let held = base.as_ref().map(|base| base.version);
        let Raw(answer) = self.peers.ask(from, DIRECTORY, &held).await.map_err(|why| why.to_string())?;
        let issued = directories::read(&answer, from.node, base.as_deref()).map_err(|why| why.to_string())?;
        self.change_directories(|table| table.directories.offer(me, issued));
        Ok(())
    }
}

/// Opens a TCP connection and closes it. `None` if the host stays silent, or a router says that it is unreachable.
async fn probe(address: SocketAddr) -> Option<Probed> {
    match tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.ok()? {
        Ok(_) => Some(Probed::Accepted),
        Err(error) => {
            matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset).then_some(Probed::Refused)
        }
    }
}
