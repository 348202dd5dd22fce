//! What the loss of each host, zone and region would do to a cluster now.

use super::member::{MemberView, Role};
use super::world::World;
use super::{durability, mesh};
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, NodeRecord, Record};
use pgstead_types::spec::Durability;
use pgstead_types::survival::{Host, LossEffect, Part, Spread};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The forecast for one host, zone or region that has a member or a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LossView {
    pub region: String,
    /// `null` for the whole region.
    pub zone: Option<String>,
    /// The node's name, if the forecast is for one host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// `writes_go_on`, `writes_go_on_without_quorum`, `failover`, `fewer_copies`, `failover_with_loss`, `writes_wait`,
    /// `no_possible_leader`, `no_quorum`, `no_election` or `every_member`.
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

/// Hosts that fail together: a region, one of its zones, or one node of that zone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Area {
    pub region: String,
    pub zone: Option<String>,
    pub node: Option<String>,
}

impl Area {
    /// The node alone, its zone, and its region.
    pub(super) fn around(node: &NodeRecord) -> [Self; 3] {
        let area = |zone: Option<&String>, name: Option<&String>| Self {
            region: node.region.clone(),
            zone: zone.cloned(),
            node: name.cloned(),
        };
        [area(Some(&node.zone), Some(&node.name)), area(Some(&node.zone), None), area(None, None)]
    }

    pub(super) fn takes(&self, node: &str, region: &str, zone: &str) -> bool {
        match &self.node {
            Some(name) => name == node,
            None => self.region == region && self.zone.as_ref().is_none_or(|own| own == zone),
        }
    }

    pub(super) fn has(&self, node: &NodeRecord) -> bool {
        self.takes(&node.name, &node.region, &node.zone)
    }

    fn has_host(&self, host: &Host) -> bool {
        self.takes(&host.name, &host.place.region, &host.place.zone)
    }

    pub(super) fn takes_every_relay(&self, record: &Record) -> bool {
        mesh::loses_every_relay(record, |node| self.has(node))
    }
}

/// Forecasts losses for one cluster as it is now.
pub(super) struct Forecaster<'a> {
    record: &'a Record,
    members: &'a [MemberView],
    spread: Spread,
    /// The promises of the sync set that an election without the leader needs. `None` if no number is enough, because commits may be on
    /// the leader only.
    promises_needed: Option<usize>,
    is_paused: bool,
}

impl<'a> Forecaster<'a> {
    /// `None` unless a confirmed leader is observed with its sync set. Before the confirmation, an election also needs the promises of
    /// earlier epochs.
    pub(super) fn of(world: &World<'a>, cluster: &ClusterRecord, members: &'a [MemberView]) -> Option<Self> {
        let config = cluster.config().filter(|_| cluster.is_confirmed() && world.leading(cluster).is_some())?;
        let has_copies = !config.commits_without_standby() && durability::at_risk(world, cluster).is_none();
        if has_copies && durability::is_unconfirmed(world, cluster) {
            return None;
        }
        // An election avoids a member with corrupt pages.
        let is_corrupt = |member: &MemberView| world.seen(member.id).is_some_and(|seen| seen.report.is_corrupted());
        let host = |node: &NodeRecord| {
            let member = members.iter().find(|member| member.node.id == node.id);
            Host {
                name: node.name.clone(),
                place: node.place(),
                votes: world.raft.voters.contains(&node.id),
                part: member.map_or(Part::NoMember, MemberView::part),
                reachable: world.is_reachable(node.id) == Some(true),
                serves: member
                    .is_some_and(|member| member.is_well() && (member.role == Role::Leader || !is_corrupt(member))),
            }
        };
        let hosts_where = |holds: fn(&ClusterRecord, pgstead_types::MemberId) -> bool| {
            members.iter().filter(|member| holds(cluster, member.id)).map(|member| member.node.name.clone()).collect()
        };
        let spread = Spread {
            never_lead: hosts_where(ClusterRecord::is_barred),
            never_acknowledge: hosts_where(ClusterRecord::never_acknowledges),
            home: cluster.spec.leader_regions.first().cloned(),
            hosts: involved(world, members).iter().map(|node| host(node.as_ref())).collect(),
            needed: usize::from(config.sync_set.needed),
            survive: cluster.spec.survive,
            asynchronous: config.asynchronous,
            may_degrade: cluster.spec.durability == Durability::Available,
        };
        let promises_needed = has_copies.then(|| config.sync_set.promises_needed());
        Some(Self { record: world.record, members, spread, promises_needed, is_paused: !cluster.may_act_unasked() })
    }

    pub(super) fn effect(&self, area: &Area) -> LossEffect {
        let hosts = &self.spread.hosts;
        let left =
            area.takes_every_relay(self.record).then(|| mesh::region_left(hosts, |host| area.has_host(host))).flatten();
        let is_lost = |host: &Host| area.has_host(host) || left.as_ref().is_some_and(|left| host.place.region != *left);
        let effect = self.spread.effect(is_lost);
        // The recorded sync set can name an incarnation that no host has any more, so count the promises as an election does.
        let promises = hosts.iter().filter(|host| host.part == Part::Counts && host.serves && !is_lost(host)).count();
        let needs_election =
            !self.spread.asynchronous && hosts.iter().any(|host| host.part == Part::Leader && is_lost(host));
        if self.waits_for_pause(area) || (needs_election && self.promises_needed.is_none_or(|needed| promises < needed))
        {
            effect.max(LossEffect::NoElection)
        } else {
            effect
        }
    }

    /// Whether the area has the leader of a paused cluster, which no other member would replace.
    pub(super) fn waits_for_pause(&self, area: &Area) -> bool {
        self.is_paused && self.takes_leader(area)
    }

    fn takes_leader(&self, area: &Area) -> bool {
        self.spread.hosts.iter().any(|host| host.part == Part::Leader && area.has_host(host))
    }

    fn in_words(&self, effect: LossEffect, area: &Area) -> String {
        match effect {
            LossEffect::NoElection if self.waits_for_pause(area) => "no failover: the cluster is paused".to_string(),
            LossEffect::FewerCopies if self.takes_leader(area) => {
                "automatic failover, then fewer copies; no commit is lost".to_string()
            }
            _ => effect.to_string(),
        }
    }

    /// Whether the area may hold every copy of an acknowledged commit, or every member that is still reachable.
    pub(super) fn may_lose_commits(&self, area: &Area) -> bool {
        let members = || self.spread.hosts.iter().filter(|host| host.part != Part::NoMember);
        let lost = |part: Part| members().filter(|host| host.part == part && area.has_host(host)).count();
        let has_all_copies = self.promises_needed.is_none() || lost(Part::Counts) >= self.spread.needed;
        lost(Part::Leader) > 0 && (has_all_copies || members().all(|host| !host.reachable || area.has_host(host)))
    }

    /// The lag of the best streaming standby that the loss would leave.
    pub(super) fn least_lag_outside(&self, area: &Area) -> Option<u64> {
        let is_left = |member: &&MemberView| self.record.nodes.get(&member.node.id).is_some_and(|node| !area.has(node));
        self.members.iter().filter(is_left).filter_map(|member| member.observed.as_ref()?.lag_bytes).min()
    }
}

/// The nodes that have a member of the cluster, or a vote.
fn involved<'a>(world: &World<'a>, members: &[MemberView]) -> Vec<Cow<'a, NodeRecord>> {
    let nodes: BTreeSet<_> = members.iter().map(|member| &member.node.id).chain(&world.raft.voters).collect();
    nodes.into_iter().filter_map(|node| world.record.node_or_witness(*node)).collect()
}

/// The forecasts for the involved nodes, their zones and their regions.
pub(super) fn losses(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> Vec<LossView> {
    let Some(forecaster) = Forecaster::of(world, cluster, members) else { return Vec::new() };
    let areas: BTreeSet<Area> = involved(world, members).iter().flat_map(|node| Area::around(node)).collect();
    let view = |area: Area| {
        let effect = forecaster.effect(&area);
        let text = forecaster.in_words(effect, &area);
        LossView { region: area.region, zone: area.zone, node: area.node, effect, text }
    };
    areas.into_iter().map(view).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::survival::{Place, Survive};

    #[test]
    fn fewer_copies_follow_a_failover_only_if_the_leader_is_lost() {
        let host = |region: &str, part| Host {
            name: region.to_string(),
            place: Place { region: region.into(), zone: "a".into() },
            votes: true,
            part,
            reachable: true,
            serves: true,
        };
        let spread = Spread {
            hosts: vec![host("north", Part::Leader), host("south", Part::Counts), host("third", Part::NoMember)],
            needed: 1,
            survive: Survive::Region,
            asynchronous: false,
            may_degrade: true,
            home: None,
            never_lead: BTreeSet::new(),
            never_acknowledge: BTreeSet::new(),
        };
        let record = Record::default();
        let forecaster =
            Forecaster { record: &record, members: &[], spread, promises_needed: Some(1), is_paused: false };
        for (region, begins) in [("north", "automatic failover, then fewer"), ("south", "writes go on after a pause")] {
            let area = Area { region: region.into(), zone: None, node: None };
            let text = forecaster.in_words(forecaster.spread.effect(|host| area.has_host(host)), &area);
            assert!(text.starts_with(begins), "{region}: {text}");
        }
    }
}
