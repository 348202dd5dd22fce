//! A cluster's sync set as the API shows it, and the commits that the loss of the leader would lose.

use super::durability;
use super::world::{World, member_name};
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, SyncSet};
use serde::{Deserialize, Serialize};

/// The standbys that count towards synchronous commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SyncSetView {
    /// Names of the standbys. While an election is open: the last leader's set.
    pub members: Vec<String>,
    /// How many of them must have a commit on disk before it is acknowledged.
    pub needed: u8,
    /// A description of the set that it is changing to; `null` if no change is in progress.
    pub becoming: Option<String>,
    /// How many standbys in the set are streaming from the leader; `null` if unknown.
    pub streaming: Option<u32>,
}

/// The current recovery point objective.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RpoView {
    pub state: RpoState,
    /// A human-readable explanation.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RpoState {
    /// Nothing acknowledged would be lost.
    Zero,
    /// Nothing acknowledged would be lost, and nothing new is acknowledged.
    WritesWait,
    /// Everything that is acknowledged is on one disk only.
    SingleCopy,
    /// Commits wait for no standby, so WAL that no standby has received would be lost.
    Asynchronous,
    /// The leader commits without a standby until one returns. Everything written since then would be lost.
    Unbounded,
    Unknown,
}

pub(super) fn count<T>(items: impl Iterator<Item = T>) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

/// Standbys of the sync set that stream to the leader; `None` while no leader of this epoch is seen.
fn streaming(world: &World<'_>, cluster: &ClusterRecord) -> Option<u32> {
    let set = &cluster.config()?.sync_set.members;
    let primary = world.leading(cluster)?;
    let counts = |standby: &&pgstead_types::Incarnation| {
        primary.senders.iter().any(|sender| sender.streaming && sender.incarnation.as_ref() == Some(*standby))
    };
    Some(count(set.iter().filter(counts)))
}

impl SyncSetView {
    pub(super) fn new(world: &World<'_>, cluster: &ClusterRecord) -> Self {
        let Some(config) = cluster.configs.last() else {
            return Self { members: Vec::new(), needed: cluster.spec.needed(), becoming: None, streaming: None };
        };
        let names = |set: &SyncSet| {
            let mut names: Vec<String> =
                set.members.iter().map(|standby| member_name(cluster, standby.member)).collect();
            names.sort();
            names
        };
        let becoming = config.target.as_ref().map(|change| &change.set).map(|target| match target.needed {
            0 => "the leader alone".to_string(),
            needed => format!("any {needed} of {}", names(target).join(", ")),
        });
        let (members, needed) = (names(&config.sync_set), config.sync_set.needed);
        Self { members, needed, becoming, streaming: streaming(world, cluster) }
    }
}

impl RpoView {
    pub(super) fn new(world: &World<'_>, cluster: &ClusterRecord) -> Self {
        let of = |state, text: String| Self { state, text };
        if let Some(pgstead_types::record::Source::Repository(from)) = cluster.source() {
            let text = format!("the commits that are not in repository {}, if the source is lost", from.repository);
            return of(RpoState::Asynchronous, text);
        }
        if cluster.following.is_some() {
            return of(
                RpoState::Asynchronous,
                "the commits that have not arrived here, if the source is lost".to_string(),
            );
        }
        if let Some(why) = durability::at_risk(world, cluster) {
            return of(RpoState::Unbounded, format!("not 0: {why}"));
        }
        if cluster.is_asleep() && cluster.members.len() > 1 {
            return of(
                RpoState::Zero,
                format!("0: the cluster is asleep, and every commit is on {} disks", cluster.members.len()),
            );
        }
        let Some(config) = cluster.config().filter(|_| cluster.is_confirmed() || cluster.is_asleep()) else {
            return of(
                RpoState::WritesWait,
                "0, and writes wait: no leader is confirmed, so nothing new is acknowledged, and only a member that has \
                 every acknowledged commit can become the leader"
                    .to_string(),
            );
        };
        let needed = u32::from(config.sync_set.needed);
        if config.asynchronous {
            return of(
                RpoState::Asynchronous,
                "any commits that the standbys have not received yet, if the leader is lost: commits do not wait \
                 for a standby"
                    .to_string(),
            );
        }
        if needed == 0 && cluster.members.len() > 1 {
            return of(RpoState::Unbounded, alone_text(world, cluster));
        }
        if needed == 0 {
            return of(
                RpoState::SingleCopy,
                "everything, if the node's disk is lost: this cluster has one member and so one copy".to_string(),
            );
        }
        if durability::is_unconfirmed(world, cluster) {
            return of(RpoState::Unknown, "not known: the leader has not loaded the recorded sync set".to_string());
        }
        match streaming(world, cluster) {
            Some(streaming) if streaming >= needed => {
                of(RpoState::Zero, format!("0: every acknowledged commit is on {} disks", needed + 1))
            }
            Some(streaming) => of(
                RpoState::WritesWait,
                format!(
                    "0, and writes wait: {streaming} of the {needed} standbys that must have a commit on disk are \
                     streaming; acknowledged commits are on {} disks",
                    needed + 1
                ),
            ),
            None => of(
                RpoState::Unknown,
                format!(
                    "not observed now; by the record, a commit is acknowledged only once it is on {} disks",
                    needed + 1
                ),
            ),
        }
    }
}

/// Describes the WAL that only the leader has, as far as it can be measured.
fn alone_text(world: &World<'_>, cluster: &ClusterRecord) -> String {
    let nearest = world.leading(cluster).and_then(|primary| {
        let flushed = primary.senders.iter().filter(|sender| sender.incarnation.is_some()).filter_map(|s| s.flushed);
        flushed.max().map(|flushed| primary.flushed.bytes_since(flushed))
    });
    match nearest {
        Some(bytes) => {
            format!("unbounded: the leader commits without a standby, and the nearest standby is {bytes} behind it")
        }
        None => "unbounded: the leader commits without a standby, and no standby streams from it".to_string(),
    }
}
