//! The forecasts for work on a member, a cluster or a host.

use super::world::{cluster_ref, member_ref};
use super::{ClusterRef, MemberRef, MemberView, NodeRef, Role, World};
use crate::backend_answers::checks::PlacementExplained;
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use serde::{Deserialize, Serialize};

/// What an action on one member, or the maintenance of a host, would do now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ActionCheckView {
    /// Why it would be refused; `null` if it would begin.
    pub refused: Option<String>,
    /// What would happen first, and what clients would notice.
    pub warnings: Vec<String>,
}

/// What a restart of all members would do now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestartCheckView {
    /// Why the restart would be refused; `null` if it would begin.
    pub refused: Option<String>,
    /// The standbys, then the leader. The leader goes first if a pending change lowers a setting such as `max_connections`.
    pub order: Vec<MemberRef>,
    /// Why the restart would stall or make clients wait.
    pub warnings: Vec<String>,
}

impl RestartCheckView {
    pub(crate) fn new(world: &World<'_>, cluster: &ClusterRecord, refused: Option<String>) -> Self {
        let mut members = Vec::from_iter(cluster.members.values().map(|held| MemberView::new(world, cluster, held)));
        let wakes_as_leader = cluster.configs.last().filter(|_| cluster.sleeps()).map(|config| config.leader.member);
        members.sort_by_key(|member| member.role == Role::Leader || Some(member.id) == wakes_as_leader);
        let mut warnings =
            Vec::from_iter(cluster.sleeps().then(|| "the cluster sleeps, so the restart wakes it first".into()));
        if world.observed.is_none() {
            warnings.push("the controller could not be asked, so the health of the members is unknown".to_string());
        } else {
            warnings.extend(members.iter().filter(|member| !member.is_well()).map(|member| {
                format!("{} is unhealthy; the restart waits for it, and fails if it does not return", member.name)
            }));
        }
        let needed = cluster.config().map_or(0, |config| usize::from(config.sync_set.needed));
        let counting = members.iter().filter(|member| member.in_sync_set && member.role == Role::Standby).count();
        if members.len() == 1 {
            warnings.push("the cluster has one member, so it serves no queries while that member restarts".to_string());
        } else if needed > 0 && counting <= needed {
            warnings.push("the cluster has no standby to spare, so commits wait while a standby restarts".to_string());
        }
        let order = members.into_iter().map(|member| MemberRef { id: member.id, name: member.name }).collect();
        Self { refused, order, warnings }
    }
}

/// What a drain of a node would do now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainCheckView {
    pub node: NodeRef,
    /// Why the drain would be refused; `null` if it would begin.
    pub refused: Option<String>,
    /// At most 100 members, by the names of their clusters.
    pub members: Vec<DrainedMemberView>,
    /// The number of members beyond that limit.
    pub left_out: usize,
    /// The number of snapshots that are deleted when their members leave the node.
    pub snapshots: usize,
}

/// One member that would leave the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainedMemberView {
    pub cluster: ClusterRef,
    pub member: MemberRef,
    /// The member leads, so a switchover comes before its move.
    pub leads: bool,
    /// The node that its replacement would get now. Each member is judged alone, so earlier moves can change the choice.
    pub to: Option<NodeRef>,
    /// Why the member would stay on the node.
    pub blocked: Option<String>,
}

impl DrainedMemberView {
    pub(crate) fn new(
        world: &World<'_>,
        cluster: &ClusterRecord,
        member: &MemberRecord,
        placed: &PlacementExplained,
    ) -> Self {
        let blocked = match cluster.check_active() {
            Err(_) => Some("its cluster is deleted, and members of deleted clusters do not move".to_string()),
            Ok(()) if cluster.spec.members == 1 => Some(format!(
                "it is the only member; add a second with `pgstead cluster update {} --members 2`",
                cluster.spec.name
            )),
            Ok(()) => placed.refused.clone(),
        };
        let chosen = placed.judgement.chosen().next().filter(|_| blocked.is_none());
        Self {
            cluster: cluster_ref(cluster),
            member: member_ref(member),
            leads: cluster.leadership.leader() == Some(member.id),
            to: chosen.map(|judged| world.node_ref(judged.node)),
            blocked,
        }
    }
}
