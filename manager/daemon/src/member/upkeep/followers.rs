//! Keeps the followers' slots on a member. A follower streams from one member, and the others advance their slots to its position.

use crate::member::context::NodeContext;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use crate::network::calls::Call;
use crate::network::peers::{PeerAddress, Peers};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::followers::{FollowersSeen, slot_of, streams_of};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::report::ClientAccess;
use pgstead_types::{Finding, FindingCode, Lsn, MemberId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

pub const LIST: Call<MemberId, FollowersSeen> = Call::new("/internal/followers", Duration::from_secs(3));
/// Members keep up to this much more WAL than a follower needs.
const ADVANCE_EVERY: Duration = Duration::from_secs(5);
/// A follower reconnects well within this time after a failover or its own restart.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(60);

/// Asks all members at once. A member that does not answer is left out.
pub async fn observe(peers: &Peers, record: &Record, cluster: &ClusterRecord) -> BTreeMap<MemberId, FollowersSeen> {
    let mut asked = JoinSet::new();
    for member in cluster.members.values() {
        let Some(node) = record.nodes.get(&member.node) else { continue };
        let (peers, to, id) = (peers.clone(), PeerAddress::from(node), member.id);
        asked.spawn(async move { Some((id, peers.ask(&to, LIST, &id).await.ok()?)) });
    }
    asked.join_all().await.into_iter().flatten().collect()
}

#[derive(Default)]
pub struct FollowerWatch {
    /// A round returns the followers that do not stream.
    round: Periodic<Result<BTreeSet<String>, InstanceError>>,
    /// The followers that the last round was for.
    names: Vec<String>,
    has_failed: bool,
    /// The last round saw the successor of a demoted cluster stream, so it is still a standby.
    successor_streams: bool,
    idle_since: BTreeMap<String, Tick>,
}

impl FollowerWatch {
    /// Begins a round if one is due. A cluster without followers has only one, which drops leftover slots.
    pub fn look(&mut self, &Turn { context, instance, cluster, seen, may_start, .. }: &Turn) -> Vec<Finding> {
        let now = Tick::now();
        self.collect_round(cluster, now);
        let names: Vec<String> = cluster.followers.all.keys().cloned().collect();
        let every = if self.has_failed || !names.is_empty() { ADVANCE_EVERY } else { Duration::MAX };
        let is_due = self.round.is_due(if names == self.names { every } else { Duration::ZERO });
        let access =
            seen.as_primary().map(|primary| primary.access).or(seen.as_standby().map(|standby| standby.access));
        if may_start && is_due && access == Some(ClientAccess::Open) {
            self.names = names;
            // The usual follower of a standby cluster is its own source, which connects only after the promotion.
            let released = cluster.source().and(seen.as_standby()).map(|standby| standby.replayed).unwrap_or_default();
            self.round.start(None, tend(context.clone(), instance.clone(), cluster.clone(), released));
        }
        if let Some(to) =
            cluster.demoted_to().filter(|_| self.successor_streams && cluster.leadership.head() == Some(seen.member))
        {
            let text = format!(
                "no side takes writes: the cluster is demoted, and its successor {to} is still a standby; promote it"
            );
            return vec![Finding::warning(FindingCode::SuccessorNotPromoted, text).on_cluster(cluster.id)];
        }
        if seen.as_primary().is_none() {
            self.idle_since.clear();
        }
        let long_idle = self.idle_since.iter().filter(|(_, since)| now.since(**since) >= DISCONNECTED_AFTER);
        long_idle
            .map(|(follower, _)| disconnected(cluster, follower))
            .chain(seen.as_primary().and_then(|_| lacking_ca(cluster)))
            .collect()
    }

    fn collect_round(&mut self, cluster: &ClusterRecord, now: Tick) {
        let Some(result) = self.round.take() else { return };
        let had_failed = std::mem::replace(&mut self.has_failed, result.is_err());
        match result {
            Ok(idle) => {
                self.successor_streams =
                    cluster.demoted_to().is_some_and(|to| cluster.followers.all.contains_key(to) && !idle.contains(to));
                let since = |name: &String| (name.clone(), self.idle_since.get(name).copied().unwrap_or(now));
                self.idle_since = idle.iter().map(since).collect();
            }
            // One failure is normal when Postgres stops, or when a follower takes its slot at that moment.
            Err(error) if had_failed => {
                tracing::warn!(cluster = %cluster.spec.name, %error, "cannot maintain the followers' slots");
            }
            Err(_) => {}
        }
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.round.run_now(ended);
    }
}

/// The slot of a disconnected follower gives up the WAL before `released`.
async fn tend(
    context: Arc<NodeContext>,
    instance: Arc<AnyInstance>,
    cluster: ClusterRecord,
    released: Lsn,
) -> Result<BTreeSet<String>, InstanceError> {
    let (followers, mut idle) = (&cluster.followers.all, BTreeSet::new());
    instance.drop_follower_slots(&followers.keys().map(|name| slot_of(name)).collect()).await?;
    if followers.is_empty() {
        return Ok(idle);
    }
    instance.ensure_follower_role().await?;
    let members = observe(&context.peers, &context.consensus.record(), &cluster).await;
    for name in followers.keys() {
        let received = streams_of(name, members.values()).iter().filter_map(|slot| slot.restart_lsn).min();
        if received.is_none() {
            idle.insert(name.clone());
        }
        instance.ensure_follower_slot(&slot_of(name), received.unwrap_or(released)).await?;
    }
    Ok(idle)
}

fn disconnected(cluster: &ClusterRecord, follower: &str) -> Finding {
    let text = format!(
        "the follower {follower} does not stream from its slot {}. Members keep its WAL up to slot_wal_budget. Start \
         the follower, or run `pgstead follower remove {} {follower}`",
        slot_of(follower),
        cluster.spec.name
    );
    Finding::warning(FindingCode::FollowerDisconnected, text).on_cluster(cluster.id)
}

/// It appears when a new CA is announced, so that the operator can act before that CA signs.
fn lacking_ca(cluster: &ClusterRecord) -> Option<Finding> {
    let secrets = &cluster.secrets;
    let newest = secrets.trust.rotation.as_ref().map_or(&secrets.ca_cert_pem, |rotation| &rotation.next_cert_pem);
    let (name, _) = cluster.followers.all.iter().find(|(_, follower)| !follower.trusts(newest))?;
    let text = format!(
        "the follower {name} lacks the cluster's new CA, and cannot reconnect once that CA signs. Add another follower, give \
         its files to that server, and remove {name}"
    );
    Some(Finding::warning(FindingCode::FollowerLacksCa, text).on_cluster(cluster.id))
}
