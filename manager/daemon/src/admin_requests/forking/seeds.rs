//! Takes seeds: snapshots of the source's standbys, from which a fork's standbys on the same nodes start without a network copy.
//! That needs storage with instant snapshots. A standby without a seed is copied from the fork's leader as usual.

use crate::admin_requests::in_progress::forks::FORK_TIME_MAX;
use crate::admin_requests::node_backend::{NODES_AGAIN, NodeBackend};
use crate::storage::SnapshotRequest;
use crate::tasks;
use futures::future::join_all;
use pgstead_api::backend::Rejected;
use pgstead_core::Observed;
use pgstead_types::record::{ClusterRecord, MemberRecord, Seed};
use pgstead_types::report::MemberReport;
use pgstead_types::{MemberId, NodeId, Position, SnapshotId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// The time limit for taking a seed. The fork request waits for all seeds, so a slower standby is skipped.
const TAKEN_WITHIN: Duration = Duration::from_secs(15);
/// How long the controller tries to remove a seed snapshot whose request timed out and that the fork does not use. After that the snapshot
/// is left to expire.
const LATE_MAX: Duration = Duration::from_secs(600);

/// A standby that lags by more bytes than this is not snapshotted as a seed for a fork's standby. The fork's standby needs the missing WAL
/// from its leader, which keeps only 256 MB of WAL for standbys.
const BEHIND_MAX: u64 = 128 << 20;

/// Returns the nodes whose standby can give a seed. Both the standby and the leader must be healthy and have instant snapshots.
pub(super) fn beside(source: &ClusterRecord, observed: &Observed) -> BTreeSet<NodeId> {
    let Some(leader) = source.leader().filter(|_| source.is_confirmed()) else { return BTreeSet::new() };
    let fits = |member: &&MemberRecord| {
        let why =
            match healthy_report(leader, observed).and_then(|leads| Ok((leads, healthy_report(member, observed)?))) {
                Ok((leads, report)) => why_too_far_behind(leads, report),
                Err(why) => Some(why),
            };
        if let Some(why) = &why {
            tracing::info!(member = member.name, why, "no member of a fork can start from a snapshot of this standby");
        }
        why.is_none()
    };
    source.members.values().filter(|member| member.id != leader.id).filter(fits).map(|member| member.node).collect()
}

/// Returns a member's report if the member is healthy and its storage has instant snapshots. Otherwise returns the reason.
fn healthy_report<'a>(member: &MemberRecord, observed: &'a Observed) -> Result<&'a MemberReport, String> {
    let seen = &observed.nodes.get(&member.node).ok_or("its node is unreachable")?.report;
    // Check all pools of the node, because the report does not say which pool has the member's volume.
    let mut pools = seen.storage.as_ref().ok_or("the node has not checked its pools yet")?.pools();
    if let Some(pool) = pools.find(|pool| !pool.copies_at_once) {
        return Err(format!("pool {} cannot copy at once", pool.name));
    }
    let report = seen.members.iter().find(|report| report.member == member.id).ok_or("its node does not report it")?;
    match report.troubles.first() {
        Some(trouble) => Err(format!("{} is unhealthy: {trouble}", member.name)),
        None => Ok(report),
    }
}

/// Returns why a standby is too far behind its leader for a seed, or `None` if it is close enough.
fn why_too_far_behind(leader: &MemberReport, standby: &MemberReport) -> Option<String> {
    let Some(leads) = leader.as_primary() else { return Some("the leader is not running as a primary".into()) };
    let Some(standby) = standby.as_standby().filter(|standby| standby.receiver.is_some()) else {
        return Some("it does not stream".into());
    };
    let near = |at: Position| at.timeline == leads.timeline && at.lsn.0.saturating_add(BEHIND_MAX) >= leads.flushed.0;
    match standby.position {
        Some(at) if near(at) => None,
        Some(at) => Some(format!(
            "it is at {} of timeline {}, and the leader at {} of timeline {}",
            at.lsn, at.timeline, leads.flushed, leads.timeline
        )),
        None => Some("its position is not known".into()),
    }
}

impl NodeBackend {
    /// Snapshots the source cluster's standbys on the nodes in `beside`, as seeds for the fork's standbys (`further`) on the same nodes.
    /// Call this before the leader's snapshot is taken, so that no seed has WAL that the fork's first member lacks.
    pub(super) async fn take_seeds(
        &self,
        source: &ClusterRecord,
        beside: &BTreeSet<NodeId>,
        further: &[MemberRecord],
    ) -> BTreeMap<MemberId, Seed> {
        let taken = further.iter().filter(|new| beside.contains(&new.node)).map(async |new| {
            let member = source.member_on(new.node)?.id;
            let asked = SnapshotRequest {
                id: SnapshotId::from_uuid(Uuid::now_v7()),
                cluster: source.id,
                member,
                keep_s: Some(FORK_TIME_MAX.as_secs()),
                fork: true,
                orphan: None,
            };
            let why = match tokio::time::timeout(TAKEN_WITHIN, self.ask_snapshot(new.node, asked)).await {
                Ok(Ok(snapshot)) => return Some((new.id, Seed { member, snapshot: snapshot.id })),
                Ok(Err(why @ Rejected::Unknown { .. })) => {
                    self.discard_late(new.node, asked);
                    why.to_string()
                }
                Ok(Err(why)) => why.to_string(),
                Err(_) => {
                    self.discard_late(new.node, asked);
                    format!("it takes longer than {} s", TAKEN_WITHIN.as_secs())
                }
            };
            tracing::info!(
                member = new.name,
                why,
                "a fork's member needs a full copy: there is no snapshot that it could start from"
            );
            None
        });
        join_all(taken).await.into_iter().flatten().collect()
    }

    /// Removes a seed whose request timed out but that may still appear. Repeating the request returns the same snapshot.
    fn discard_late(&self, node: NodeId, asked: SnapshotRequest) {
        let (backend, begun) = (self.clone(), Tick::now());
        tasks::spawn(async move {
            while Tick::now().since(begun) < LATE_MAX {
                match backend.ask_snapshot(node, asked).await {
                    Err(Rejected::Unknown { .. }) => tokio::time::sleep(NODES_AGAIN).await,
                    Ok(snapshot) => return backend.discard_unused(node, snapshot.id).await,
                    Err(_) => return,
                }
            }
        });
    }

    /// Removes the seeds of a fork that was not created.
    pub(super) async fn discard_seeds(&self, further: &[MemberRecord], seeds: &BTreeMap<MemberId, Seed>) {
        for (node, seed) in further.iter().filter_map(|new| Some((new.node, seeds.get(&new.id)?))) {
            self.discard_unused(node, seed.snapshot).await;
        }
    }
}
