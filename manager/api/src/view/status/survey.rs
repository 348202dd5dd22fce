//! Judges every cluster and host once, and answers requests of any scope from the result.

use super::answer::{AreaView, FindingsView, StatusClusterView, StatusNodeView, StatusView};
use super::findings::{self, Audience, FindingFilter, Listed};
use super::forecasts::Forecasts;
use super::words::count;
use super::{clusters, leader_changes, nodes, verdict};
use crate::caller::Caller;
use crate::network::MeasuredLines;
use crate::view::backups::protection;
use crate::view::{Health, RegionLineView, World};
use pgstead_types::network::edges::EdgeSeen;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{ClusterId, Finding, NodeId, Severity};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A status has room for this many findings.
const FINDINGS_SHOWN: usize = 10;

/// The costly part of a status. It does not depend on the caller, so requests can share it.
pub(crate) struct Survey {
    /// Worst first.
    clusters: Vec<StatusClusterView>,
    nodes: Vec<nodes::Surveyed>,
    forecasts: Forecasts,
    findings: Vec<Listed>,
    lines: Vec<RegionLineView>,
}

/// Selects the clusters of a status. Each field that is set must match.
#[derive(Default)]
pub(crate) struct ClusterFilter<'a> {
    /// A part of the name, in lower case.
    pub name: Option<&'a str>,
    pub node: Option<NodeId>,
    pub project: Option<&'a str>,
}

impl ClusterFilter<'_> {
    fn matches(&self, cluster: &StatusClusterView) -> bool {
        self.name.is_none_or(|part| cluster.name.contains(part))
            && self.node.is_none_or(|node| cluster.members.iter().any(|member| member.node.id == node))
            && self.project.is_none_or(|project| cluster.project == project)
    }
}

impl Survey {
    pub(crate) fn new(world: &World<'_>, edges: &BTreeMap<NodeId, EdgeSeen>, lines: MeasuredLines) -> Self {
        let mut findings = findings::collect(world, edges);
        findings::sort(&mut findings);
        let mut by_cluster: BTreeMap<ClusterId, Vec<&Finding>> = BTreeMap::new();
        for listed in &findings {
            if let Audience::Cluster(cluster) = listed.audience {
                by_cluster.entry(cluster).or_default().push(&listed.finding);
            }
        }
        let (changes, mut forecasts) = (leader_changes::last_changes(world.record), Forecasts::new(world));
        let mut by_name: Vec<&ClusterRecord> = world.record.clusters.values().collect();
        by_name.sort_by_cached_key(|&cluster| cluster.spec.name.as_str());
        let (mut rows, mut explanations) = (Vec::new(), Vec::new());
        for cluster in by_name {
            let own = by_cluster.get(&cluster.id).map_or(&[][..], Vec::as_slice);
            let (row, explanation) = clusters::row(world, cluster, own, changes.get(&cluster.id), &mut forecasts);
            rows.push(row);
            explanations.extend(explanation.map(|finding| Listed { finding, audience: Audience::Cluster(cluster.id) }));
        }
        rows.sort_by_key(|row| Reverse((row.level, row.takes_writes == Some(false), row.health == Health::Degraded)));
        forecasts.sort();
        findings.append(&mut explanations);
        findings::sort(&mut findings);
        Self {
            clusters: rows,
            nodes: nodes::survey(world),
            forecasts,
            findings,
            lines: nodes::region_lines(world, lines),
        }
    }

    /// `world` must be the one that was surveyed.
    pub(crate) fn status(
        &self,
        world: &World<'_>,
        caller: &Caller,
        filter: &ClusterFilter<'_>,
        offset: usize,
        limit: usize,
    ) -> StatusView {
        let sees = |cluster: ClusterId| caller.sees(cluster);
        let clusters: Vec<&StatusClusterView> = self.clusters.iter().filter(|row| sees(row.id)).collect();
        let findings: Vec<&Listed> = self.findings.iter().filter(|listed| listed.is_seen_by(caller)).collect();
        let node = |node: &nodes::Surveyed| StatusNodeView {
            if_lost: self.forecasts.of_node(node.view.id).and_then(|forecast| forecast.view(world, &sees)),
            ..node.for_scope(&sees)
        };
        let nodes: Vec<StatusNodeView> = self.nodes.iter().map(node).collect();
        let areas = self.forecasts.of_areas().map(|(area, forecast)| {
            let within = nodes.iter().filter(|node| area.takes(&node.name, &node.region, &node.zone));
            AreaView {
                region: area.region.clone(),
                zone: area.zone.clone(),
                nodes: within.map(|node| node.name.clone()).collect(),
                if_lost: forecast.view(world, &sees),
            }
        });
        let areas = areas.collect();
        let counts = verdict::counts(world, &nodes, &clusters, &findings);
        let quorum = verdict::quorum(world, &counts);
        let matching = || clusters.iter().copied().filter(|row| filter.matches(row));
        let with_backups = |row: &StatusClusterView| StatusClusterView {
            backups: world.record.clusters.get(&row.id).map(|cluster| protection(world, cluster)).unwrap_or_default(),
            ..row.clone()
        };
        let urgent = findings.iter().filter(|listed| listed.finding.severity > Severity::Info);
        let reporting = world.observed.into_iter().flat_map(|observed| observed.nodes.values());
        StatusView {
            verdict: verdict::verdict(quorum, &counts, &clusters),
            answered_by: world.node_ref(world.answering),
            controller: world.controller.map(|node| world.node_ref(node)),
            quorum,
            no_quorum: world.raft.no_quorum.clone(),
            pause: world.record.pause.as_ref().map(|pause| crate::view::PauseView::new(pause, true)),
            observed_at: world.observed.map(|observed| observed.at.to_string()),
            observed_age_ms: reporting.filter(|seen| seen.reachable).filter_map(|seen| seen.silent_ms).max(),
            counts,
            nodes,
            areas,
            clusters: matching().skip(offset).take(limit).map(with_backups).collect(),
            clusters_matching: count(matching()),
            lines: if caller.sees_all() { self.lines.clone() } else { Vec::new() },
            findings: urgent.take(FINDINGS_SHOWN).map(|listed| listed.view(world)).collect(),
        }
    }

    /// `world` must be the one that was surveyed.
    pub(crate) fn findings(
        &self,
        world: &World<'_>,
        caller: &Caller,
        filter: &FindingFilter<'_>,
        offset: usize,
        limit: usize,
    ) -> FindingsView {
        let matching =
            || self.findings.iter().filter(|listed| listed.is_seen_by(caller) && listed.matches(world, filter));
        FindingsView {
            items: matching().skip(offset).take(limit).map(|listed| listed.view(world)).collect(),
            matching: count(matching()),
            observed: world.observed.is_some(),
        }
    }
}
