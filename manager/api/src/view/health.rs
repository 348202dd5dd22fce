//! Judges a cluster's health in one word, and gives the reason in one sentence.

use super::member::{MemberView, Role};
use super::standby::StandbyView;
use super::sync_set::SyncSetView;
use super::world::{World, member_name};
use super::{durability, finding, writes};
use crate::schema::ToSchema;
use pgstead_types::FindingCode;
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle};
use pgstead_types::report::ClientAccess;
use pgstead_types::spec::Cascade;
use pgstead_types::text::counted;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// Everything runs as the spec says.
    Healthy,
    /// Serves reads and writes, with less in reserve than the spec says.
    Degraded,
    /// Reads are served, and nothing can be committed: too few standbys stream, or the leader takes no writes; `why` has the reason.
    WritesWait,
    /// The cluster has no leader now.
    NoLeader,
    Creating,
    /// The cluster is stopped and kept for a limited time, and can be undeleted.
    Deleted,
    /// Its volumes are being removed.
    Deleting,
    /// Nothing is observed.
    Unknown,
}

/// A standby cluster or a demoted cluster is healthy if every member gets all WAL that it should.
fn judge_with_head(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> (Health, String) {
    let Some(standby) = StandbyView::of(world, cluster).filter(|_| world.observed.is_some()) else {
        return (Health::Unknown, "the controller could not be asked".to_string());
    };
    let is_ill = |member: &&MemberView| !member.is_well() || writes::trouble(world, member.id).is_some();
    let ill: Vec<&str> = members.iter().filter(is_ill).map(|member| member.name.as_str()).collect();
    let stalled = finding::first_with(world, cluster, &[FindingCode::ReplayStalled, FindingCode::SettingsRefused]);
    let (health, detail) = match (&standby.problem, stalled) {
        _ if cluster.creating.is_some() => (Health::Creating, "its members are being copied".to_string()),
        _ if cluster.aside.is_some() => (Health::Healthy, "it is kept aside and takes no clients".to_string()),
        _ if !cluster.serves_only_reads() => (Health::NoLeader, "clients wait".to_string()),
        (Some(problem), _) => (Health::Degraded, format!("no WAL arrives: {problem}")),
        _ if !ill.is_empty() => (Health::Degraded, format!("unhealthy: {}", ill.join(", "))),
        (None, Some(found)) => (Health::Degraded, found.message.clone()),
        (None, None) => (Health::Healthy, "it serves only reads".to_string()),
    };
    (health, format!("{}; {detail}", standby.in_words()))
}

/// A sleeping cluster is healthy while every member's node reports its data.
fn judge_asleep(world: &World<'_>, members: &[MemberView]) -> (Health, String) {
    let has_data = |member: &MemberView| {
        member.observed.as_ref().is_some_and(|seen| !seen.stale && seen.data == super::member::DataState::Present)
    };
    let ill: Vec<&str> = members.iter().filter(|member| !has_data(member)).map(|member| member.name.as_str()).collect();
    match world.observed {
        None => (
            Health::Unknown,
            "it is asleep, and the controller could not be asked; a wake needs the controller".to_string(),
        ),
        Some(_) if ill.is_empty() => (Health::Healthy, "it is asleep; the next login wakes it".to_string()),
        Some(_) => (Health::Degraded, format!("it is asleep; unhealthy: {}", ill.join(", "))),
    }
}

/// Judges a confirmed cluster without a fresh report of its primary. The leader may still commit behind a broken line to the controller, or
/// without its daemon. The controller then hears that from the standbys.
fn judge_unseen_leader(world: &World<'_>, cluster: &ClusterRecord, leader: &str) -> (Health, String) {
    if let Some(locked) = finding::first_with(world, cluster, &[FindingCode::LoginsWait]) {
        return (Health::WritesWait, locked.message.clone());
    }
    let Some(config) =
        cluster.config().filter(|_| finding::first_with(world, cluster, &[FindingCode::DaemonUnreachable]).is_some())
    else {
        return (Health::NoLeader, format!("{leader} is the recorded leader, but is not seen running as the primary"));
    };
    let streams = |member: &&pgstead_types::Incarnation| {
        world.fresh(member.member).and_then(|seen| seen.report.as_standby()).is_some_and(|standby| {
            standby.upstream.is_some_and(|upstream| upstream.is_of(config.leader.member, cluster.epoch))
                && standby.receiver.is_some_and(|receiver| receiver.streaming)
        })
    };
    let unseen = format!("{leader} leads, but its node does not report to the controller");
    match config.sync_set.members.iter().filter(streams).count() >= usize::from(config.sync_set.needed) {
        true => (Health::Degraded, format!("{unseen}; enough standbys stream from it for commits")),
        false => (Health::Unknown, format!("{unseen}; too few standbys are seen streaming to tell whether it commits")),
    }
}

pub(super) fn judge(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> (Health, String) {
    let (health, why) = judge_members(world, cluster, members);
    let wraparound = super::limits::wraparound(world, cluster);
    // The finding has the details and the remedy.
    match (health, wraparound) {
        (Health::Healthy | Health::Degraded, Some((_, true))) => {
            (Health::WritesWait, "Postgres refuses writes to prevent a wraparound of transaction IDs".to_string())
        }
        (Health::Healthy | Health::Degraded, Some((found, false))) => {
            (Health::Degraded, format!("{why}; a wraparound is near ({})", found.code))
        }
        _ => (health, why),
    }
}

fn judge_members(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> (Health, String) {
    if let Lifecycle::Deleting { .. } = cluster.lifecycle {
        return (Health::Deleting, counted(members.len(), "member still has a volume", "members still have a volume"));
    }
    if let Some(deleted) = cluster.deleted() {
        let state = if cluster.is_kept_by_upgrade() { "stopped by an upgrade or its undo" } else { "deleted" };
        return (Health::Deleted, format!("{state}, and kept until {}", deleted.until));
    }
    if cluster.is_held_by_upgrade() {
        return match cluster.seal {
            Some(_) => (Health::NoLeader, "writes are paused for a major upgrade".to_string()),
            None => (Health::Creating, "a major upgrade is converting this copy".to_string()),
        };
    }
    let leader = cluster.leadership.leader().map(|id| member_name(cluster, id)).unwrap_or_default();
    match &cluster.leadership {
        _ if cluster.creating.is_some() && !cluster.has_stable_roles() => {
            return (Health::Creating, format!("the first leader, {leader}, is being created"));
        }
        Leadership::Electing { .. } => {
            return (
                Health::NoLeader,
                format!(
                    "epoch {} has no leader yet; `pgstead findings` says what its election waits for",
                    cluster.epoch
                ),
            );
        }
        Leadership::Chosen { .. } => {
            return (Health::NoLeader, format!("{leader} is elected and waiting to be promoted"));
        }
        Leadership::Promoted { .. } => {
            let needed = cluster.config().map_or(0, |config| config.sync_set.needed);
            return (
                Health::NoLeader,
                format!(
                    "{leader} is promoted; {needed} of its standbys must have the promotion on disk before clients \
                     can connect"
                ),
            );
        }
        Leadership::Following { .. } | Leadership::Sealed { .. } => {
            return judge_with_head(world, cluster, members);
        }
        Leadership::Asleep { .. } => return judge_asleep(world, members),
        Leadership::Confirmed { .. } if cluster.sleeps() => {
            return (Health::Healthy, "it is falling asleep; the next login wakes it".to_string());
        }
        Leadership::Confirmed { .. } => {}
    }
    if world.observed.is_none() {
        return (Health::Unknown, "the controller could not be asked".to_string());
    }
    let alone = cluster.config().is_some_and(|config| config.asynchronous);
    let Some(primary) = world.leading(cluster) else {
        return judge_unseen_leader(world, cluster, &leader);
    };
    let trouble = |member: &MemberView| Some(format!("{} ({})", member.name, writes::trouble(world, member.id)?));
    if primary.access != ClientAccess::Open && cluster.aside.is_none() {
        let of_leader = members.iter().filter(|member| member.role == Role::Leader).find_map(trouble);
        return match of_leader {
            Some(leader) => (Health::NoLeader, format!("{leader} leads and accepts no clients")),
            None => (Health::NoLeader, format!("{leader} leads and does not let clients in yet")),
        };
    }
    let set = SyncSetView::new(world, cluster);
    let streaming = set.streaming.unwrap_or(0);
    if streaming < u32::from(set.needed) {
        return (
            Health::WritesWait,
            format!(
                "{streaming} of the {} standbys that must have a commit on disk are streaming from {leader}",
                set.needed
            ),
        );
    }
    if let Some(why) = writes::refused(world, cluster, primary) {
        return (Health::WritesWait, why);
    }
    if let Some(closed) = finding::first_with(world, cluster, &[FindingCode::ImportNotPromoted]) {
        return (Health::Degraded, closed.message.clone());
    }
    if let Some(why) = durability::at_risk(world, cluster) {
        return (Health::Degraded, why);
    }
    if set.needed < cluster.spec.needed() {
        let text = match set.needed {
            0 => format!("{leader} commits without a standby: none is there to receive the commits"),
            needed => format!(
                "sync_replicas is {needed} until more standbys have caught up; the spec asks for {}",
                cluster.spec.needed()
            ),
        };
        return (Health::Degraded, text);
    }
    // A cluster is no worse off while an extra standby is being copied or removed.
    let is_expected =
        |member: &MemberView| member.duty.is_full() || member.standing == pgstead_types::record::Standing::Settled;
    let ill: Vec<&str> = members
        .iter()
        .filter(|member| is_expected(member) && !member.is_well())
        .map(|member| member.name.as_str())
        .collect();
    if !ill.is_empty() {
        return (Health::Degraded, format!("{leader} leads; unhealthy: {}", ill.join(", ")));
    }
    let troubled: Vec<String> = members.iter().filter_map(trouble).collect();
    if !troubled.is_empty() {
        return (Health::Degraded, format!("{leader} leads; in trouble: {}", troubled.join(", ")));
    }
    if set.needed > 0 && durability::is_unconfirmed(world, cluster) {
        return (Health::Degraded, format!("{leader} has not loaded the recorded sync set"));
    }
    if let Some(found) = finding::first_with(
        world,
        cluster,
        &[
            FindingCode::WalDamaged,
            FindingCode::SlowDisk,
            FindingCode::StandbyLoginFails,
            FindingCode::ReplayStalled,
            FindingCode::ReplayDelayed,
            FindingCode::SettingsRefused,
        ],
    ) {
        return (Health::Degraded, found.message.clone());
    }
    let (survive, place) = (cluster.spec.survive, |member: &MemberView| world.record.place_of(member.node.id));
    if let Some(home) = members.iter().find(|member| member.role == Role::Leader).and_then(place)
        && members.iter().filter(|member| member.in_sync_set).filter_map(place).any(|at| survive.joins(&at, &home))
    {
        return (Health::Degraded, format!("a standby in the {survive} of {leader} counts in the sync set"));
    }
    // Cascaded standbys are not in the sync set. With cascading, one standby more than a commit needs is enough.
    let spares = cluster.spec.cascade != Cascade::None && set.members.len() > usize::from(set.needed);
    let total = members.len().saturating_sub(1 + world.record.neighbours(cluster).len());
    if set.members.len() < total && !alone && !spares {
        return (Health::Degraded, format!("{} of {total} standbys count in the sync set", set.members.len()));
    }
    let standbys = if members.len() > 1 { "every standby streams" } else { "has no standby" };
    let aside = if cluster.aside.is_some() { "; it is kept aside and takes no clients" } else { "" };
    (Health::Healthy, format!("{leader} leads and {standbys}{aside}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::RaftSeen;
    use crate::fake::{APP, node, observations, record};
    use crate::view::ClusterView;

    #[test]
    fn a_leader_without_other_members_has_no_standby() {
        let record = record();
        let (observed, raft) = (observations(&record), RaftSeen { voters: [node(1)].into(), no_quorum: None });
        let world = World {
            record: &record,
            observed: Some(&observed),
            answering: node(1),
            controller: Some(node(1)),
            raft: &raft,
        };
        let cluster = &record.clusters[&APP];
        let members = ClusterView::new(&world, cluster).members;
        assert_eq!(judge_members(&world, cluster, &members).1, "app-1 leads and every standby streams");
        assert_eq!(judge_members(&world, cluster, &members[..1]).1, "app-1 leads and has no standby");
    }
}
