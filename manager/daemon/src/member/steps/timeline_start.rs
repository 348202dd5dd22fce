//! After a change of leader, a standby in another region fetches the start of the new timeline from the leader's daemon. That takes one
//! round trip, and its WAL receiver then streams nothing that the standby has already. After any failure the standby simply streams.

use super::execute::Executor;
use crate::member_state::instances::Instances;
use crate::network::calls::{Call, Declined};
use crate::network::peers::{Lane, PeerAddress};
use crate::tasks;
use http::StatusCode;
use pgstead_replication::instance::{StartOffer, TimelineStart};
use pgstead_types::record::{Leadership, Record};
use pgstead_types::report::Upstream;
use pgstead_types::{ClusterId, Epoch, Incarnation, MemberId, Position, Tick};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::net::TcpStream;

/// The answer gets 2 s after the promotion. The round trips are for TCP's slow start.
pub const FETCH: Call<TimelineRequest, TimelineStart> =
    Call::new("/internal/timeline", PROMOTION_WAIT.saturating_add(Duration::from_secs(2)))
        .on(Lane::Wal)
        .plus_round_trips(12);

/// How long the leader's node holds a request until its member is promoted. Standbys learn of the choice at the same time as the leader.
const PROMOTION_WAIT: Duration = Duration::from_secs(2);
/// How often a standby asks a leader that is still replaying. It could not stream meanwhile either, but its task observes nothing.
const TRIES: usize = 4;
/// The time for a connection to the leader's Postgres, beyond its round trip. A second attempt covers a lost packet.
const CONNECT_WAIT: Duration = Duration::from_millis(300);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TimelineRequest {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub leader: MemberId,
    pub standby: Incarnation,
    /// The end of the standby's WAL.
    pub from: Position,
}

impl Executor<'_> {
    /// Opens the connections for the fetch while the election runs, because that takes two round trips. Any member may be chosen.
    pub(super) fn open_far_connections(&self) {
        if !matches!(self.cluster.leadership, Leadership::Electing { .. }) {
            return;
        }
        for to in self.cluster.members.keys().filter_map(|other| self.far_node_of(*other)) {
            let peers = self.context.peers.clone();
            tasks::spawn(async move { peers.ping(&to, Lane::Wal).await });
        }
    }

    /// `None` if the standby has no use for the files, or cannot get them.
    pub(super) async fn fetch_timeline_start(&self, of: Upstream) -> Option<TimelineStart> {
        let to = self.far_node_of(of.leader).filter(|_| of.relay.is_none())?;
        let (config, seen) = (self.cluster.config()?, self.reports.get(self.member)?);
        let standby = seen.as_standby().filter(|standby| standby.upstream.is_none() && standby.receiver.is_none())?;
        let from = standby.position.filter(|position| position.timeline == config.start.timeline)?;
        let (cluster, standby) = (self.cluster.id, seen.incarnation()?);
        let request = TimelineRequest { cluster, epoch: of.epoch, leader: of.leader, standby, from };
        let is_overtaken = |next: &Record| next.clusters.get(&cluster).is_none_or(|next| next.epoch != of.epoch);
        let mut record = self.context.consensus.watch_record();
        // With these files the standby confirms the epoch. A leader whose Postgres it cannot reach must stay unconfirmed.
        let fetch = async {
            let (start, is_reached) = tokio::join!(self.ask_for_timeline(&to, &request), self.reaches_postgres(&to));
            let start = start?;
            // That Postgres may have started meanwhile.
            if is_reached || self.reaches_postgres(&to).await {
                Ok(start)
            } else {
                Err("the leader's Postgres accepts no connection".to_string())
            }
        };
        let fetched = tokio::select! {
            fetched = fetch => fetched,
            // The next election waits for this member's promise.
            _ = record.wait_until(|next| is_overtaken(next)) => return None,
        };
        let (cluster, member) = (&self.cluster.spec.name, self.member);
        fetched.inspect_err(|why| tracing::info!(%cluster, %member, %why, "streams the start of the new timeline")).ok()
    }

    async fn reaches_postgres(&self, at: &PeerAddress) -> bool {
        let connect = TcpStream::connect((at.host.as_str(), self.cluster.ports.postgres));
        let limit = self.context.peers.with_round_trips(CONNECT_WAIT, 1, at.node);
        matches!(tokio::time::timeout(limit, connect).await, Ok(Ok(_)))
    }

    async fn ask_for_timeline(&self, to: &PeerAddress, request: &TimelineRequest) -> Result<TimelineStart, String> {
        for _ in 0..TRIES {
            match self.context.peers.ask(to, FETCH, request).await {
                Err(why) if why.status() == Some(StatusCode::SERVICE_UNAVAILABLE) => {}
                answer => return answer.map_err(|why| why.to_string()),
            }
        }
        Err("the leader is not promoted yet".to_string())
    }
}

/// Answers a request on the leader's node. The standby asks again after `SERVICE_UNAVAILABLE`.
pub async fn serve(request: &TimelineRequest, instances: &Instances) -> Result<TimelineStart, Declined> {
    let (instance, begun) = (instances.get(request.leader)?, Tick::now());
    while Tick::now().since(begun) < PROMOTION_WAIT {
        let offer = instance.offer_timeline_start(request.epoch, request.standby, request.from).await;
        match offer.map_err(|error| crate::error_chain::chain(&error))? {
            StartOffer::Start(start) => return Ok(start),
            StartOffer::Nothing => {
                return Err("the standby is not admitted, or on another timeline".to_string().into());
            }
            StartOffer::NotPromoted => tokio::time::sleep(Duration::from_millis(4)).await,
        }
    }
    Err(Declined::unavailable("the member is not promoted yet"))
}
