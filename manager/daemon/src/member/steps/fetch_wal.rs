//! During an election, fetches missing WAL from the only promised member that has it, so that this member can be elected instead.
//!
//! The member first withdraws its promised WAL position durably, and stops Postgres. It fetches whole segments one by one, and gives a new
//! position when Postgres has read them all. If a segment is unavailable, the fetch ends there. That is safe, because the member then has a
//! longer prefix of the same WAL.

use super::execute::{ExecuteError, Executor};
use crate::member_state::durable_notes::NotedFetch;
use crate::network::calls::{Call, Raw};
use crate::network::peers::{Lane, PeerAddress};
use backon::{ConstantBuilder, Retryable};
use pgstead_replication::instance::Segment;
use pgstead_types::record::Record;
use pgstead_types::{ClusterId, Epoch, MemberId, Position};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Fetches one WAL segment of 16 MiB. The round trips are for TCP's slow start and HTTP/2's window.
pub const FETCH: Call<WalSegmentRequest, Raw> =
    Call::new("/internal/log", Duration::from_secs(5)).on(Lane::Wal).plus_round_trips(60);
/// The number of attempts per segment. The other node may not have seen the order in its record yet, or may be restarting.
const TRIES: usize = 10;
const PAUSE: Duration = Duration::from_millis(500);

/// The request for one WAL segment, sent to the node of the member that has it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WalSegmentRequest {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub segment: String,
}

impl Executor<'_> {
    pub(super) async fn fetch_wal(&mut self, epoch: Epoch, from: MemberId, upto: Position) -> Result<(), ExecuteError> {
        let noted = self.notes.get();
        if noted.promised != epoch {
            return Err(ExecuteError::StalePromise);
        }
        let begun = noted.fetch.filter(|fetch| fetch.epoch == epoch).map(|fetch| fetch.own);
        let answered = noted.answer.filter(|answer| answer.epoch == epoch).map(|answer| answer.position);
        let own = begun.or(answered).filter(|own| own.timeline == upto.timeline);
        let mut reached = None;
        if let Some(own) = own {
            // Fetching WAL moves the end of this member's WAL. So first withdraw the position that it gave with its promise, which the
            // controller must no longer rely on in the election.
            self.note(|noted| {
                noted.fetch = Some(NotedFetch { epoch, own, done: false, reached: None });
                noted.answer = None;
            })?;
            self.stop().await?;
            let (cluster, member) = (&self.cluster.spec.name, self.member);
            match self.fetch_segments(epoch, from, own, upto).await {
                Ok(segments) => {
                    tracing::info!(%cluster, %member, segments, %upto, "fetched the missing WAL");
                    reached = Some(upto);
                }
                Err(why) => {
                    tracing::warn!(%cluster, %member, %why, "cannot fetch the missing WAL; it goes on with the WAL that it has");
                }
            }
        }
        let own = own.unwrap_or_default();
        self.note(|noted| noted.fetch = Some(NotedFetch { epoch, own, done: true, reached }))
    }

    /// The position to promise, for a standby whose replay has stopped at `replayed`. Fetched WAL may go on with the beginning of a record,
    /// which the member that it came from has counted.
    pub(super) async fn with_fetched(&self, epoch: Epoch, replayed: Position) -> Position {
        let reached = self.notes.get().fetch.filter(|fetch| fetch.epoch == epoch).and_then(|fetch| fetch.reached);
        let Some(end) = reached.filter(|end| end.timeline == replayed.timeline && end.lsn > replayed.lsn) else {
            return replayed;
        };
        let is_inside = self.instance.ends_inside_record(replayed.lsn, end).await;
        if is_inside.unwrap_or(false) { end } else { replayed }
    }

    async fn fetch_segments(
        &self,
        epoch: Epoch,
        from: MemberId,
        own: Position,
        upto: Position,
    ) -> Result<usize, String> {
        let text = |error: pgstead_replication::InstanceError| crate::error_chain::chain(&error);
        let segments = self.instance.segments_between(own.lsn, upto).await.map_err(text)?;
        self.instance.has_room_for(&segments).await.map_err(text)?;
        let id = self.cluster.id;
        let is_over = |next: &Record| {
            let fetch = next.clusters.get(&id).and_then(|cluster| cluster.fetch());
            fetch.is_none_or(|fetch| fetch.epoch != epoch)
        };
        let mut record = self.context.consensus.watch_record();
        for (done, segment) in segments.iter().enumerate() {
            let pauses = ConstantBuilder::default().with_delay(PAUSE).with_max_times(TRIES - 1);
            // Only the download may be cancelled. A write that continued after this step could collide with the next start of Postgres.
            let bytes = tokio::select! {
                bytes = (|| self.fetch_segment(epoch, from, segment)).retry(pauses) => bytes?,
                _ = record.wait_until(|next| is_over(next)) => return Err("the election has ended".to_string()),
            };
            self.instance.install_segment(segment, bytes, own.lsn).await.map_err(text)?;
            self.reports.progress(self.member, ((done + 1) * 100 / segments.len()) as u8);
        }
        Ok(segments.len())
    }

    async fn fetch_segment(&self, epoch: Epoch, from: MemberId, segment: &Segment) -> Result<Vec<u8>, String> {
        let record = self.context.consensus.record();
        let node = self.cluster.members.get(&from).and_then(|member| record.nodes.get(&member.node));
        let to = PeerAddress::from(node.ok_or_else(|| format!("member {from} is not on any known node"))?);
        let request = WalSegmentRequest { cluster: self.cluster.id, epoch, segment: segment.name.clone() };
        let answer = self.context.peers.ask(&to, FETCH, &request).await;
        answer.map(|Raw(bytes)| bytes).map_err(|why| format!("segment {}: {why}", segment.name))
    }
}
