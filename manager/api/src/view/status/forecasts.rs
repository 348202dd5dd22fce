//! What the loss of each host, zone and region would do to all clusters now.

use super::answer::{AffectedClusterView, ForecastView, Impact};
use super::words::{NAMES_LISTED, count, listed};
use crate::view::losses::{Area, Forecaster};
use crate::view::{MemberView, World};
use pgstead_types::record::{ClusterRecord, NodeRecord};
use pgstead_types::survival::LossEffect;
use pgstead_types::{Bytes, ClusterId, NodeId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A forecast names this many clusters. With 30 hosts in 30 zones, the forecasts then take under 60 kB.
const CLUSTERS_NAMED: usize = 5;
/// Once the quorum is lost, the loss of any host concerns every cluster. Beyond this many such areas, a host's forecast names only its
/// own clusters.
const INDIRECT_MAX: usize = 64;

/// The clusters that one loss would affect.
pub(super) struct Forecast {
    area: Area,
    /// Whether one of its nodes is reachable, or may be.
    is_alive: bool,
    loses_quorum: Option<bool>,
    /// Worst first, once all clusters are added.
    hits: Vec<Hit>,
}

#[derive(Clone, Copy)]
struct Hit {
    cluster: ClusterId,
    impact: Impact,
    effect: Option<LossEffect>,
    at_risk_bytes: Option<u64>,
}

pub(super) struct Forecasts {
    all: Vec<Forecast>,
    /// For each node, the indexes of its own forecast, its zone's and its region's.
    of_node: BTreeMap<NodeId, [usize; 3]>,
    /// The losses that can affect a cluster without taking one of its members: they take the quorum, or the mesh's last relay.
    indirect: Vec<usize>,
}

impl Forecasts {
    pub(super) fn new(world: &World<'_>) -> Self {
        let witness = world.record.witness_node();
        let hosts = || world.record.nodes.values().chain(witness.as_ref());
        let areas: BTreeSet<Area> = hosts().flat_map(Area::around).collect();
        let areas = Vec::from_iter(areas);
        let indexes = |node: &NodeRecord| Area::around(node).map(|area| areas.partition_point(|other| *other < area));
        let of_node: BTreeMap<NodeId, [usize; 3]> = hosts().map(|node| (node.id, indexes(node))).collect();
        let reachable = of_node.iter().filter(|(node, _)| world.is_reachable(**node) != Some(false));
        let alive: BTreeSet<usize> = reachable.flat_map(|(_, areas)| *areas).collect();
        let forecast = |(index, area)| Forecast { is_alive: alive.contains(&index), ..Forecast::new(world, area) };
        let all: Vec<Forecast> = areas.into_iter().enumerate().map(forecast).collect();
        let is_indirect = |forecast: &Forecast| {
            forecast.is_alive && (forecast.loses_quorum == Some(true) || forecast.area.takes_every_relay(world.record))
        };
        let mut indirect: Vec<usize> = (0..all.len()).filter(|index| is_indirect(&all[*index])).collect();
        if indirect.len() > INDIRECT_MAX {
            indirect.retain(|index| all[*index].area.node.is_none());
        }
        Self { all, of_node, indirect }
    }

    /// Adds a cluster that is meant to serve. Returns the impact of the loss of each member's host, in the order of `members`.
    pub(super) fn add(&mut self, world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> Vec<Impact> {
        let forecaster = Forecaster::of(world, cluster, members);
        let hosts = members.iter().filter(|member| world.is_reachable(member.node.id) != Some(false));
        let mut touched: Vec<usize> =
            hosts.filter_map(|member| self.of_node.get(&member.node.id)).flatten().copied().collect();
        touched.extend(&self.indirect);
        touched.sort_unstable();
        touched.dedup();
        for index in touched {
            let forecast = &mut self.all[index];
            let hit = match &forecaster {
                Some(forecaster) => Hit::new(cluster.id, forecaster, &forecast.area),
                None => Hit { cluster: cluster.id, impact: Impact::Unknown, effect: None, at_risk_bytes: None },
            };
            if hit.impact != Impact::Nothing {
                forecast.hits.push(hit);
            }
        }
        let of_host = |member: &MemberView| {
            let [own, ..] = self.of_node.get(&member.node.id)?;
            self.all[*own].hits.last().filter(|hit| hit.cluster == cluster.id).map(|hit| hit.impact)
        };
        members.iter().map(|member| of_host(member).unwrap_or(Impact::Nothing)).collect()
    }

    /// The sort is stable, so clusters that are hit alike keep the order in which they were added.
    pub(super) fn sort(&mut self) {
        for forecast in &mut self.all {
            forecast.hits.sort_by_key(|hit| Reverse((hit.impact, hit.effect)));
        }
    }

    pub(super) fn of_node(&self, node: NodeId) -> Option<&Forecast> {
        self.of_node.get(&node).map(|[own, ..]| &self.all[*own])
    }

    /// Each region, followed by its zones.
    pub(super) fn of_areas(&self) -> impl Iterator<Item = (&Area, &Forecast)> {
        self.all.iter().filter(|forecast| forecast.area.node.is_none()).map(|forecast| (&forecast.area, forecast))
    }
}

impl Hit {
    fn new(cluster: ClusterId, forecaster: &Forecaster<'_>, area: &Area) -> Self {
        let effect = forecaster.effect(area);
        let impact = match effect {
            _ if forecaster.may_lose_commits(area) => Impact::DataLoss,
            LossEffect::FailoverWithLoss | LossEffect::EveryMember => Impact::DataLoss,
            LossEffect::WritesWait | LossEffect::NoPossibleLeader | LossEffect::NoQuorum | LossEffect::NoElection => {
                Impact::WritesWait
            }
            LossEffect::FewerCopies => Impact::FewerCopies,
            LossEffect::Failover => Impact::Failover,
            LossEffect::WritesGoOn | LossEffect::WritesGoOnWithoutQuorum => Impact::Nothing,
        };
        let at_risk_bytes = if impact == Impact::DataLoss { forecaster.least_lag_outside(area) } else { None };
        Self { cluster, impact, effect: Some(effect), at_risk_bytes }
    }
}

impl Forecast {
    fn new(world: &World<'_>, area: Area) -> Self {
        let left = world
            .raft
            .voters
            .iter()
            .filter_map(|voter| world.record.node_or_witness(*voter))
            .filter(|node| !area.has(node));
        let left = left.filter(|node| world.is_reachable(node.id) == Some(true)).count();
        let loses_quorum = world.observed.map(|_| 2 * left <= world.raft.voters.len());
        Self { area, is_alive: true, loses_quorum, hits: Vec::new() }
    }

    /// The forecast for the clusters that the caller sees. `None` if the area is lost already.
    pub(super) fn view(&self, world: &World<'_>, sees: &impl Fn(ClusterId) -> bool) -> Option<ForecastView> {
        if !self.is_alive {
            return None;
        }
        let name = |hit: &Hit| world.record.clusters.get(&hit.cluster).map_or("", |cluster| cluster.spec.name.as_str());
        let hits: Vec<&Hit> = self.hits.iter().filter(|hit| sees(hit.cluster)).collect();
        let (impact, text) = match (self.loses_quorum, hits.first()) {
            (None, _) => (Impact::Unknown, "There is no forecast while no controller answers.".to_string()),
            (Some(false), None) => (Impact::Nothing, "Writes would go on.".to_string()),
            (Some(true), None) => {
                (Impact::Nothing, "Writes would go on, but too few voters would be left for a failover.".to_string())
            }
            (Some(_), Some(first)) => {
                let worst = &hits[..hits.partition_point(|hit| hit.impact == first.impact)];
                // A sentence only counts the others, which are thousands in the forecast of a zone.
                let mut names: Vec<&str> = worst.iter().take(NAMES_LISTED).map(|hit| name(hit)).collect();
                names.resize(worst.len(), "");
                let shared = first.effect.filter(|_| worst.iter().all(|hit| hit.effect == first.effect));
                let is_paused =
                    |hit: &&Hit| world.record.clusters.get(&hit.cluster).is_some_and(|held| !held.may_act_unasked());
                match shared {
                    Some(LossEffect::NoElection)
                        if first.impact == Impact::WritesWait && worst.iter().all(is_paused) =>
                    {
                        (first.impact, format!("{} would not fail over during the pause.", listed(&names)))
                    }
                    _ => (first.impact, sentence(first, shared, &names)),
                }
            }
        };
        let affected = |hit: &&Hit| AffectedClusterView {
            id: hit.cluster,
            name: name(hit).to_string(),
            impact: hit.impact,
            effect: hit.effect,
            at_risk_bytes: hit.at_risk_bytes,
        };
        Some(ForecastView {
            impact,
            text,
            loses_quorum: self.loses_quorum,
            clusters_affected: count(hits.iter()),
            clusters: hits.iter().take(CLUSTERS_NAMED).map(affected).collect(),
        })
    }
}

/// `shared` is the exact effect, if all the named clusters have the same.
fn sentence(first: &Hit, shared: Option<LossEffect>, names: &[&str]) -> String {
    let (who, is_one) = (listed(names), names.len() == 1);
    match (first.impact, shared) {
        (Impact::Nothing, _) => "Writes would go on.".to_string(),
        (Impact::Failover, _) => format!("{who} would fail over, and lose no commit."),
        (Impact::FewerCopies, _) => format!("{who} would go on after a pause, with fewer copies."),
        (Impact::Unknown, _) => {
            format!("{who} {} no confirmed leader or sync set now.", if is_one { "has" } else { "have" })
        }
        (Impact::WritesWait, Some(LossEffect::WritesWait)) => format!("{who} would have too few standbys left."),
        (Impact::WritesWait, Some(LossEffect::NoQuorum)) => format!("{who} would stop: too few voters would be left."),
        (Impact::WritesWait, Some(LossEffect::NoElection)) => format!("{who} could not elect a leader safely."),
        (Impact::WritesWait, Some(LossEffect::NoPossibleLeader)) => {
            format!("{who} would have no member that may lead.")
        }
        (Impact::WritesWait, _) => format!("{who} would stop taking writes."),
        (Impact::DataLoss, Some(LossEffect::EveryMember)) => format!("{who} would have no member left."),
        (Impact::DataLoss, _) => match first.at_risk_bytes.filter(|bytes| is_one && *bytes > 0) {
            Some(bytes) => format!("{who} could lose commits: its best standby is {} behind.", Bytes(bytes)),
            None => format!("{who} could lose commits."),
        },
    }
}
