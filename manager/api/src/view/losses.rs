//! What the loss of each zone and region would do to a cluster now.

use super::member::{MemberView, Role};
use super::world::World;
use pgstead_types::record::{ClusterRecord, NodeRecord};
use pgstead_types::spec::Durability;
use pgstead_types::survival::{Host, LossEffect, Part, Spread};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The forecast for one zone or region that has a member or a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LossView {
    pub region: String,
    /// `null` for the whole region.
    pub zone: Option<String>,
    /// The node's name, if the forecast is for one host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// `writes_go_on`, `writes_go_on_without_quorum`, `failover`, `fewer_copies`, `failover_with_loss`, `writes_wait`,
    /// `no_quorum`, `no_election` or `every_member`.
    #[schema(value_type = String)]
    pub effect: LossEffect,
    /// The effect in words.
    pub text: String,
}

impl MemberView {
    pub fn part(&self) -> Part {
        match self.role {
            Role::Leader => Part::Leader,
            Role::Standby if self.in_sync_set => Part::Counts,
            Role::Standby => Part::Follows,
        }
    }
}

pub(super) fn losses(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> Vec<LossView> {
    let (Some(observed), Some(config), Some(_)) = (world.observed, cluster.config(), world.leading(cluster)) else {
        return Vec::new();
    };
    let host = |node: &NodeRecord| {
        let member = members.iter().find(|member| member.node.id == node.id);
        Host {
            name: node.name.clone(),
            place: node.place(),
            votes: world.raft.voters.contains(&node.id),
            part: member.map_or(Part::NoMember, MemberView::part),
            reachable: observed.nodes.get(&node.id).is_some_and(|seen| seen.reachable),
            serves: member.is_some_and(MemberView::is_well),
        }
    };
    let nodes: BTreeSet<_> = members.iter().map(|member| &member.node.id).chain(&world.raft.voters).collect();
    let spread = Spread {
        home: cluster.spec.leader_regions.first().cloned(),
        hosts: nodes.into_iter().filter_map(|node| world.record.nodes.get(node)).map(host).collect(),
        needed: usize::from(config.sync_set.needed),
        survive: cluster.spec.survive,
        asynchronous: config.asynchronous,
        may_degrade: cluster.spec.durability == Durability::Available,
    };
    let places = spread.hosts.iter().map(|host| &host.place);
    let areas: BTreeSet<_> = places.flat_map(|at| [(&at.region, None), (&at.region, Some(&at.zone))]).collect();
    let view = |(region, zone): (&String, Option<&String>)| {
        let is_lost = |of: &str, within: &str| of == region && zone.is_none_or(|zone| within == zone);
        let left = super::mesh::region_left(world.record, &spread.hosts, is_lost);
        let is_cut_off = |host: &Host| left.as_ref().is_some_and(|left| host.place.region != *left);
        let effect = spread.effect(|host| is_lost(&host.place.region, &host.place.zone) || is_cut_off(host));
        LossView { region: region.clone(), zone: zone.cloned(), node: None, effect, text: effect.to_string() }
    };
    areas.into_iter().map(view).collect()
}
