//! Chooses the nodes for new members: hard rules first, then the spread over zones and regions, then the best score.
//! One function both decides and explains, so the explanation always matches the decision. It uses only the record, the nodes'
//! reports and integer arithmetic.

mod admission;
mod need;
mod node_facts;
mod regions;
mod request;
mod rules;
mod score;
mod voters;

pub use admission::{Claim, NoRoom, calc_claims, check_claims};
pub use node_facts::{Facts, NodeFacts};
pub use regions::check_regions;
pub use request::PlacementRequest;
pub use rules::PlacementError;
pub use voters::{voters_to_survive, wanted_keepers, wanted_voters};

use pgstead_types::NodeId;
use pgstead_types::placement::{Against, Judged, Judgement, Load};
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeRecord, Record};
use pgstead_types::spec::{ClusterSpec, HostRule};
use pgstead_types::survival::Survive;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The result of a placement: the assessment of every node, and the error if too few nodes qualify.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placed {
    pub judgement: Judgement,
    pub refused: Option<PlacementError>,
}

impl Placed {
    /// Returns the chosen nodes, starting with the first leader's, and the major version of Postgres.
    pub fn nodes(self) -> Result<(Vec<NodeId>, u16), PlacementError> {
        match (self.refused, self.judgement.major) {
            (Some(refused), _) => Err(refused),
            (None, None) => Err(PlacementError::NoPostgres),
            (None, Some(major)) => Ok((self.judgement.chosen().map(|node| node.node).collect(), major)),
        }
    }
}

/// Chooses nodes for the requested members. `spec` is the cluster's spec, or the one that is about to replace it.
pub fn place(record: &Record, facts: &Facts, spec: &ClusterSpec, request: PlacementRequest<'_>) -> Placed {
    let relaxed = request.is_for_extra().then(|| request::spec_for_extras(spec));
    let spec = relaxed.as_ref().unwrap_or(spec);
    let wanted = request.count(spec);
    let selection = match request {
        PlacementRequest::New => newest_common(record, facts, spec, wanted),
        PlacementRequest::Fork { major, .. } | PlacementRequest::Restore { major, .. } => {
            Selection::new(record, facts, spec, request, (Some(major), request.processor(record))).filled(wanted)
        }
        PlacementRequest::More { cluster, .. }
        | PlacementRequest::Extra { cluster }
        | PlacementRequest::Replacement { cluster, .. }
        | PlacementRequest::EarlyCopy { cluster, .. }
        | PlacementRequest::Existing { cluster, .. } => {
            Selection::new(record, facts, spec, request, (Some(cluster.postgres_major), request.processor(record)))
                .filled(wanted)
        }
    };
    let (major, short) = (selection.major, selection.short.clone());
    let (mut chosen, others) = selection.in_order(wanted);
    let is_restore = matches!(request, PlacementRequest::Restore { .. });
    if matches!(request, PlacementRequest::New) || (is_restore && !spec.hosts.is_empty()) {
        lead_first(record, spec, &short, &mut chosen);
    }
    for (place, judged) in (1..).zip(&mut chosen) {
        judged.chosen = Some(place);
    }
    let found = chosen.len();
    chosen.extend(others);
    let judgement = Judgement { wanted, major, weights: spec.placement_weights, nodes: chosen };
    let refused = (found < wanted).then(|| rules::why_refused(record, &judgement, request, found));
    Placed { judgement, refused }
}

/// Whether the cluster's members are far enough apart for a changed spec, or at least no worse off than under its current spec.
pub fn is_spread_for(record: &Record, facts: &Facts, cluster: &ClusterRecord, spec: &ClusterSpec) -> bool {
    let suffice = |members: &mut dyn Iterator<Item = &MemberRecord>| {
        let places: Vec<_> = members.filter_map(|member| record.place_of(member.node)).collect();
        spec.shortfall(&places) <= cluster.spec.shortfall(&places)
    };
    let is_new = |member: &&MemberRecord| cluster.moves().any(|moving| moving.to == member.id);
    suffice(&mut cluster.lasting_members())
        // The members must cover enough zones or regions even without those that moves are adding, because a move may be cancelled.
        && suffice(&mut cluster.full_members().filter(|member| !is_new(member)))
        // When the cluster shrinks, its reachable members alone must cover enough zones or regions. Otherwise a healthy member's removal
        // would wait for a lost member, which is not replaced meanwhile.
        && (spec.members >= cluster.spec.members || suffice(&mut cluster.lasting_members().filter(|member| facts.is_reachable(member.node))))
}

/// Places a new cluster with the spec's version of Postgres. Without one, takes the newest version for which the most members find a node.
/// Among processors that serve equally, it takes the one whose nodes have the best scores.
fn newest_common<'a>(record: &'a Record, facts: &Facts, spec: &'a ClusterSpec, wanted: usize) -> Selection<'a> {
    let with = |platform| Selection::new(record, facts, spec, PlacementRequest::New, platform).filled(wanted);
    let asked = spec.postgres.or(record.image_of(spec).map(|image| image.major));
    let best = rules::platforms(record, facts, spec, asked).into_iter().map(with).max_by_key(|selection| {
        let score: u32 = selection.chosen.iter().map(|judged| u32::from(judged.score)).sum();
        (selection.chosen.len(), selection.major, score)
    });
    best.unwrap_or_else(|| Selection::new(record, facts, spec, PlacementRequest::New, (asked, None)))
}

/// Moves the node for the first leader to the front: a node that may lead, in the best home region, with the highest priority, that is
/// not `short` of room, and with the fewest leaders. The earlier choice wins a tie.
fn lead_first(record: &Record, spec: &ClusterSpec, short: &BTreeSet<NodeId>, chosen: &mut [Judged]) {
    let home = |judged: &Judged| {
        let node = record.nodes.get(&judged.node)?;
        let rule = node.rule_in(spec);
        Some((!rule.may_lead(), spec.home_rank(&node.region), Reverse(rule.priority.unwrap_or(0))))
    };
    let least = chosen
        .iter()
        .enumerate()
        .min_by_key(|(place, judged)| (home(judged), short.contains(&judged.node), judged.load.leaders, *place));
    if let Some((place, _)) = least {
        chosen[..=place].rotate_right(1);
    }
}

/// The state of a placement while its nodes are chosen one by one.
struct Selection<'a> {
    spec: &'a ClusterSpec,
    major: Option<u16>,
    forced: Option<NodeId>,
    beside: Option<&'a BTreeSet<NodeId>>,
    /// The nodes that are not chosen yet, each with its score and the hard rule that excludes it. The zone rule is checked later.
    remaining: Vec<(&'a NodeRecord, Judged)>,
    /// The nodes of the cluster's existing members, followed by the nodes chosen so far.
    occupied: Vec<&'a NodeRecord>,
    /// The nodes whose member of this cluster is leaving or being replaced.
    vacating: BTreeSet<NodeId>,
    /// The nodes that a new member would overcommit.
    short: BTreeSet<NodeId>,
    /// The rule of the member that is replaced. Its successor prefers a node with the same rule.
    inherited: Option<HostRule>,
    /// The spec has rules for hosts, and the new members are full members.
    has_rules: bool,
    chosen: Vec<Judged>,
}

impl<'a> Selection<'a> {
    fn new(
        record: &'a Record,
        facts: &Facts,
        spec: &'a ClusterSpec,
        request: PlacementRequest<'a>,
        platform: rules::Platform<'_>,
    ) -> Self {
        let replaced = request.replaced();
        let (loads, need) = (record.node_loads(), need::Need::of(facts, spec, request));
        let own = request.cluster().and_then(|cluster| Some((cluster, cluster.members.get(&replaced?)?)));
        let stays = request.cluster().into_iter().flat_map(|cluster| cluster.members.values());
        // Full members are spread as if the extra standbys did not exist.
        let is_ignored = |id| !request.is_for_extra() && request.cluster().is_some_and(|cluster| cluster.is_extra(id));
        let stays = stays.filter(|member| Some(member.id) != replaced && !is_ignored(member.id));
        let lasting = request.cluster().into_iter().flat_map(|cluster| cluster.lasting_members());
        let lasting: BTreeSet<NodeId> = lasting.map(|member| member.node).collect();
        let rules = rules::Rules::new(record, facts, spec, request, platform);
        let mut short = BTreeSet::new();
        let judged = |node: &'a NodeRecord| {
            let all = loads.get(&node.id).copied().unwrap_or_default();
            let others = own
                .filter(|(_, member)| member.node == node.id)
                .map_or(all, |(cluster, member)| all.without(cluster, member));
            let load = Load { members: others.members, leaders: others.leaders };
            let seen = facts.of(node.id);
            let shortage = seen
                .capacity
                .and_then(|offered| need.on(node, spec).shortage_in(offered.reservable().minus(others.reserved)));
            short.extend(shortage.map(|_| node.id));
            let terms = score::terms(seen, spec.storage_class.as_deref(), load);
            let judged = Judged {
                node: node.id,
                against: rules.against(node).or(shortage.filter(|_| need.must_fit).map(Against::Short)),
                chosen: None,
                in_zone: 0,
                in_region: 0,
                terms,
                score: terms.score(spec.placement_weights),
                round_trip: seen.round_trip,
                load,
            };
            (node, judged)
        };
        Self {
            spec,
            major: platform.0,
            forced: request.forced(),
            beside: if let PlacementRequest::Fork { beside, .. } = request { Some(beside) } else { None },
            remaining: record.nodes.values().map(judged).collect(),
            short,
            inherited: own.and_then(|(_, member)| record.nodes.get(&member.node)).map(|node| node.rule_in(spec)),
            has_rules: !spec.hosts.is_empty() && !request.is_for_extra(),
            vacating: stays.clone().map(|member| member.node).filter(|node| !lasting.contains(node)).collect(),
            occupied: stays.filter_map(|member| record.nodes.get(&member.node)).collect(),
            chosen: Vec::new(),
        }
    }

    fn filled(mut self, wanted: usize) -> Self {
        while self.chosen.len() < wanted && self.pick(wanted) {}
        self
    }

    /// Chooses the best remaining node. Returns false if no node qualifies.
    fn pick(&mut self, wanted: usize) -> bool {
        let (occupied, round) = (self.occupied.len(), self.chosen.len());
        let zone = self.zone_rule(occupied, wanted - round - 1);
        let forced = self.forced.filter(|_| round == 0);
        let may = |node: &NodeRecord, judged: &Judged| {
            judged.against.is_none()
                && forced.is_none_or(|forced| forced == node.id)
                && zone.against(node).or_else(|| self.against_rule(occupied, wanted - round - 1, node)).is_none()
        };
        let remaining = self.remaining.iter().enumerate().filter(|(_, (node, judged))| may(node, judged));
        let best =
            remaining.min_by_key(|(_, (node, judged))| self.rank(occupied, node, judged)).map(|(place, _)| place);
        let Some(place) = best else { return false };
        let (node, mut judged) = self.remaining.swap_remove(place);
        (judged.in_zone, judged.in_region) = self.count_neighbours(occupied, node);
        self.occupied.push(node);
        self.chosen.push(judged);
        true
    }

    /// Returns the nodes that placement chose, and the other nodes in order of preference. That order is the one for the last member
    /// placed, or for the member that found no node.
    fn in_order(mut self, wanted: usize) -> (Vec<Judged>, Vec<Judged>) {
        let still = wanted.saturating_sub(self.chosen.len() + 1);
        let last = self.occupied.len() - usize::from(wanted > 0 && self.chosen.len() == wanted);
        let mut remaining = std::mem::take(&mut self.remaining);
        let zone = self.zone_rule(last, still);
        for (node, judged) in &mut remaining {
            (judged.in_zone, judged.in_region) = self.count_neighbours(last, node);
            let lacks = || self.major.is_none().then_some(Against::NoPostgres { major: None });
            judged.against = judged.against.take().or_else(|| zone.against(node));
            judged.against = judged.against.take().or_else(|| self.against_rule(last, still, node)).or_else(lacks);
        }
        remaining.sort_by_cached_key(|(node, judged)| (judged.against.is_some(), self.rank(last, node, judged)));
        (self.chosen, remaining.into_iter().map(|(_, judged)| judged).collect())
    }

    fn zone_rule(&self, occupied: usize, still: usize) -> rules::ZoneRule<'a> {
        rules::ZoneRule::new(self.spec, &self.occupied[..occupied], &self.vacating, still)
    }

    /// The rules of the first `occupied` nodes whose members stay.
    fn lasting_rules(&self, occupied: usize) -> Vec<HostRule> {
        let lasting = self.occupied[..occupied].iter().filter(|node| !self.vacating.contains(&node.id));
        lasting.map(|node| node.rule_in(self.spec)).collect()
    }

    /// Excludes a node whose rule helps nothing, if the `still` members after it could not make up for that.
    fn against_rule(&self, occupied: usize, still: usize, node: &NodeRecord) -> Option<Against> {
        let mut rules = self.has_rules.then(|| self.lasting_rules(occupied))?;
        let before = self.spec.roles_lacking(&rules);
        rules.push(node.rule_in(self.spec));
        let after = self.spec.roles_lacking(&rules);
        (after > still && after >= before).then_some(Against::HostRule)
    }

    /// A sort key. A successor inherits the rule of its predecessor if it can. Otherwise a failover needs two members that may lead.
    fn rule_rank(&self, occupied: usize, node: &NodeRecord) -> (bool, bool) {
        if self.spec.hosts.is_empty() {
            return (false, false);
        }
        let rule = node.rule_in(self.spec);
        let leaders = self.lasting_rules(occupied).iter().filter(|rule| rule.may_lead()).count();
        let differs = self.inherited.as_ref().is_some_and(|inherited| *inherited != rule);
        (differs, !rule.may_lead() && self.has_rules && (differs || leaders < 2))
    }

    /// A node's sort key. Nodes with fewer of the cluster's members in their zone come first, then in their region; `survive: region`
    /// swaps the two. The load terms fill equal nodes evenly, and the node id makes the order deterministic.
    fn rank(&self, occupied: usize, node: &NodeRecord, judged: &Judged) -> impl Ord + use<> {
        let load = judged.load;
        let begins_there = self.beside.is_some_and(|beside| beside.contains(&node.id));
        let (in_zone, in_region) = self.count_neighbours(occupied, node);
        (
            if self.spec.survive == Survive::Region { (in_region, in_zone) } else { (in_zone, in_region) },
            self.rule_rank(occupied, node),
            // Each home region gets one member before other regions do.
            if in_region == 0 { self.spec.home_rank(&node.region) } else { self.spec.leader_regions.len() },
            self.short.contains(&node.id),
            !begins_there,
            Reverse(judged.score),
            load.members + load.leaders,
            load.leaders,
            node.id,
        )
    }

    /// Counts how many of the cluster's first `occupied` nodes are in the zone of `node`, and how many are in its region.
    fn count_neighbours(&self, occupied: usize, node: &NodeRecord) -> (usize, usize) {
        let in_region = self.occupied[..occupied].iter().filter(|other| other.region == node.region);
        let in_zone = in_region.clone().filter(|other| other.zone == node.zone);
        (in_zone.count(), in_region.count())
    }
}

#[cfg(test)]
mod tests;
