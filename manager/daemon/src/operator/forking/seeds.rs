//! Further members of a fork begin with snapshots of the source's standbys, where these are on the same nodes and their storage copies at
//! once: nothing goes over the network, whatever the size. What comes to nothing costs a copy, as everywhere else.

use crate::operator::context::{NODES_AGAIN, NodeBackend};
use crate::operator::memory::forks::FORK_TIME_MAX;
use crate::storage::SnapshotRequest;
use futures::future::join_all;
use pgstead_api::backend::Rejected;
use pgstead_core::Observed;
use pgstead_types::record::{ClusterRecord, MemberRecord, Seed};
use pgstead_types::report::MemberReport;
use pgstead_types::{MemberId, NodeId, Position, SnapshotId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// A standby that takes longer is not waited for: whoever asked for the fork waits for all of them.
const TAKEN_WITHIN: Duration = Duration::from_secs(15);
/// After that it goes by its own time.
const LATE_MAX: Duration = Duration::from_secs(600);

/// A standby that is so far behind may lack log that the leader has no more: it keeps 256 MB for others.
const BEHIND_MAX: u64 = 128 << 20;

/// Nodes whose member of the cluster streams, on storage that copies at once; nobody's where the leader's does not.
pub(super) fn beside(source: &ClusterRecord, observed: &Observed) -> BTreeSet<NodeId> {
    let Some(leader) = source.leader().filter(|_| source.is_confirmed()) else { return BTreeSet::new() };
    let fits = |member: &&MemberRecord| {
        let why = match well(leader, observed).and_then(|leads| Ok((leads, well(member, observed)?))) {
            Ok((leads, report)) => behind(leads, report),
            Err(why) => Some(why),
        };
        if let Some(why) = &why {
            tracing::info!(member = member.name, why, "no member of a fork can start from a snapshot of this standby");
        }
        why.is_none()
    };
    source.members.values().filter(|member| member.id != leader.id).filter(fits).map(|member| member.node).collect()
}

/// What is heard of a member whose storage copies at once, and who has no trouble; or why it is not that.
fn well<'a>(member: &MemberRecord, observed: &'a Observed) -> Result<&'a MemberReport, String> {
    let seen = &observed.nodes.get(&member.node).ok_or("its node is unreachable")?.report;
    // Which of them has the member's volume, the report does not say.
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

/// Why a standby is not near enough to its leader.
fn behind(leader: &MemberReport, standby: &MemberReport) -> Option<String> {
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
    /// Takes a snapshot for each of `further` that is on a node of these. Before that of the fork's first member is taken: what they
    /// have is then a part of what that one has.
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

    /// It may come to be though nobody waits for it any more: asked for again, it is the same one.
    fn discard_late(&self, node: NodeId, asked: SnapshotRequest) {
        let (backend, begun) = (self.clone(), Tick::now());
        tokio::spawn(async move {
            while Tick::now().since(begun) < LATE_MAX {
                match backend.ask_snapshot(node, asked).await {
                    Err(Rejected::Unknown { .. }) => tokio::time::sleep(NODES_AGAIN).await,
                    Ok(snapshot) => return backend.discard_unused(node, snapshot.id).await,
                    Err(_) => return,
                }
            }
        });
    }

    /// They were taken for a fork that is not made.
    pub(super) async fn discard_seeds(&self, further: &[MemberRecord], seeds: &BTreeMap<MemberId, Seed>) {
        for (node, seed) in further.iter().filter_map(|new| Some((new.node, seeds.get(&new.id)?))) {
            self.discard_unused(node, seed.snapshot).await;
        }
    }
}
