//! The hard rules that exclude a node from getting a member, and the errors for too few remaining nodes.

use super::PlacementRequest;
use super::node_facts::Facts;
use pgstead_types::placement::{Against, Judged, Judgement};
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::software::{self, SoftwareUsed};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::storage::{PoolSeen, PoolState};
use pgstead_types::survival::Place;
use pgstead_types::{NodeId, Processor, majors};
use std::collections::{BTreeMap, BTreeSet};

/// The reason why the requested members cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    #[error(
        "{}{others}; add nodes, uncordon some, or ask for {} (`pgstead placement explain --members {asked}`{} names every node)",
        too_few(*.asked, *.found),
        .others.smaller_request(),
        .others.options_to_repeat()
    )]
    TooFewNodes { asked: usize, found: usize, others: ExcludedNodes },
    #[error(
        "{}{others}; add nodes, uncordon some, or ask for {} (`pgstead placement explain {cluster}` names every node)",
        too_few(*.asked, *.found),
        .others.smaller_request()
    )]
    TooFewMore { cluster: String, asked: usize, found: usize, others: ExcludedNodes },
    #[error(
        "the node with the data of the fork is not reachable, or has no Postgres {major}; bring it back, or fork from another member"
    )]
    NotThere { major: u16 },
    #[error(
        "{rule}, and the free nodes are too close to each other; add a node elsewhere, or ask for less with --survive"
    )]
    TooClose { rule: String },
    #[error("node {node} can accept no member of this cluster: {why}")]
    Unfit { node: String, why: String },
    #[error(
        "Postgres {} to {} is not installed on any reachable node that accepts members; install it on each node and \
         restart the daemon there, or uncordon nodes",
        majors::OLDEST,
        majors::NEWEST
    )]
    NoPostgres,
}

fn too_few(asked: usize, found: usize) -> String {
    match found {
        0 => "no node can take a new member".to_string(),
        _ => format!("{asked} new members need {asked} nodes, but only {found} can take one"),
    }
}

/// The number of nodes that each rule excludes, by the rule's code.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExcludedNodes(pub BTreeMap<&'static str, usize>);

impl ExcludedNodes {
    fn lack_reservable(&self) -> bool {
        self.0.contains_key("no_cpu") || self.0.contains_key("no_memory")
    }

    fn smaller_request(&self) -> &'static str {
        if self.lack_reservable() { "less CPU or memory" } else { "fewer members" }
    }

    fn options_to_repeat(&self) -> &'static str {
        if self.lack_reservable() { " with the same --cpu and --memory" } else { "" }
    }
}

impl std::fmt::Display for ExcludedNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let reason = |code: &str| match code {
            "has_member" => "with a member of this cluster".to_string(),
            "has_volume" => "with the volume of a former member".to_string(),
            "other_region" => "in another region".to_string(),
            "region_full" => "in a region that has all its members_in".to_string(),
            "no_postgres" => "without that version of Postgres".to_string(),
            "other_processor" => "with another processor".to_string(),
            "no_runtime" => "without its runtime".to_string(),
            "lacks_software" => "without the required software".to_string(),
            "no_pool_of_class" => "without a pool of that class".to_string(),
            "no_room" => "without room".to_string(),
            "no_memory" => "with too little unreserved memory".to_string(),
            "no_cpu" => "with too little unreserved CPU".to_string(),
            "host_rule" => "that never lead or never acknowledge, by a rule of hosts".to_string(),
            "zone_taken" => "in a zone that has a member".to_string(),
            other => other.replace('_', " "),
        };
        let counts: Vec<String> = self.0.iter().map(|(code, count)| format!("{count} {}", reason(code))).collect();
        match counts.is_empty() {
            true => Ok(()),
            false => write!(f, " (excluded nodes: {})", counts.join(", ")),
        }
    }
}

/// The major version of Postgres and the processor that all members of a cluster have. `None` excludes no node.
pub(super) type Platform<'a> = (Option<u16>, Option<&'a Processor>);

/// The inputs of the hard rules for one placement.
pub(super) struct Rules<'a> {
    record: &'a Record,
    facts: &'a Facts,
    spec: &'a ClusterSpec,
    major: Option<u16>,
    processor: Option<&'a Processor>,
    /// For a fork, the node that already has the first member's data.
    data: Option<NodeId>,
    /// The nodes that have a member of the cluster. `departed` has those that still have a departed member's volume.
    members: BTreeSet<NodeId>,
    departed: BTreeSet<NodeId>,
    /// The extensions, libraries and locales that the new members need.
    used: SoftwareUsed,
}

impl<'a> Rules<'a> {
    pub(super) fn new(
        record: &'a Record,
        facts: &'a Facts,
        spec: &'a ClusterSpec,
        request: PlacementRequest<'_>,
        (major, processor): Platform<'a>,
    ) -> Self {
        let own = match request {
            PlacementRequest::Existing { member, .. } => Some(member),
            PlacementRequest::New
            | PlacementRequest::Restore { .. }
            | PlacementRequest::Fork { .. }
            | PlacementRequest::More { .. }
            | PlacementRequest::Extra { .. }
            | PlacementRequest::EarlyCopy { .. }
            | PlacementRequest::Replacement { .. } => None,
        };
        let data = match request {
            PlacementRequest::Fork { first, .. } => Some(first),
            PlacementRequest::New
            | PlacementRequest::Restore { .. }
            | PlacementRequest::More { .. }
            | PlacementRequest::Extra { .. }
            | PlacementRequest::EarlyCopy { .. }
            | PlacementRequest::Replacement { .. }
            | PlacementRequest::Existing { .. } => None,
        };
        let cluster = request.cluster();
        let members = cluster.into_iter().flat_map(|cluster| cluster.members.values());
        let departed = cluster.into_iter().flat_map(|cluster| cluster.departed.values());
        Self {
            record,
            facts,
            spec,
            major,
            data,
            processor,
            members: members.filter(|member| Some(member.id) != own).map(|member| member.node).collect(),
            departed: departed.map(|departed| departed.member.node).collect(),
            used: request
                .databases_of()
                .and_then(|of| facts.used(of))
                .into_iter()
                .fold(SoftwareUsed::of_new(spec), SoftwareUsed::and),
        }
    }

    /// The first rule that excludes the node. [`ZoneRule`] is checked separately, because it depends on the other chosen nodes.
    pub(super) fn against(&self, node: &NodeRecord) -> Option<Against> {
        let regions = &self.spec.regions;
        let lacks = self.major.filter(|major| self.spec.image.is_none() && !node.postgres_majors.contains(major));
        if !self.facts.is_reachable(node.id) {
            Some(Against::NotReachable)
        } else if !node.service.is_open() {
            Some(Against::OutOfService(node.service))
        } else if (!regions.is_empty() && !regions.contains(&node.region))
            || self.spec.members_allowed_in(&node.region) == Some(0)
        {
            Some(Against::OtherRegion { region: node.region.clone() })
        } else if lacks.is_some() {
            Some(Against::NoPostgres { major: lacks })
        } else if let Some(needed) = self.processor.filter(|needed| **needed != node.processor) {
            Some(Against::OtherProcessor { has: node.processor.clone(), needed: needed.clone() })
        } else if let Some(why) = self.no_runtime(node.id) {
            Some(Against::NoRuntime { why })
        } else if self.members.contains(&node.id) {
            Some(Against::HasMember)
        } else if self.departed.contains(&node.id) {
            Some(Against::HasVolume)
        } else {
            self.lacks_software(node.id).or_else(|| self.no_room(node.id))
        }
    }

    /// A node that has not reported its software yet is not excluded, so that a new controller can replace members at once.
    fn no_runtime(&self, node: NodeId) -> Option<String> {
        let software = self.facts.of(node).software.as_ref().filter(|_| self.spec.is_isolated())?;
        match &software.containers {
            Some(containers) => containers
                .refusal_of(self.record.image_of(self.spec))
                .or_else(|| containers.vm_refusal().filter(|_| self.spec.is_in_vm())),
            None => Some("its pgstead is too old".to_string()),
        }
    }

    /// Excludes a node that lacks software the cluster uses. A member there would fail to start, or fail queries once it leads.
    fn lacks_software(&self, node: NodeId) -> Option<Against> {
        let (host, major) = (self.facts.of(node).software.as_ref()?, self.major?);
        // An upgrade's copy has the old image in its spec until it is converted. Its head checks the new one.
        if self.record.image_of(self.spec).is_some_and(|image| image.major != major) {
            return None;
        }
        let lacks = self.record.lacks(self.spec, host, major, &self.used);
        software::named(&lacks).map(|what| Against::LacksSoftware { what })
    }

    /// Excludes a thin pool that is smaller than the requested volume. Directory pools do not enforce volume sizes.
    fn too_large(&self, pool: &PoolSeen) -> Option<Against> {
        let asked = [self.spec.volume_size, self.spec.wal_volume_size].into_iter().flatten().max()?.0;
        let why = format!("its pool {} has {}, and a volume of {asked} is asked for", pool.name, pool.total);
        (pool.metadata_used.is_some() && asked > pool.total).then_some(Against::NoRoom { why })
    }

    fn no_room(&self, node: NodeId) -> Option<Against> {
        let storage = self.facts.of(node).storage.as_ref()?;
        let class = self.spec.storage_class.as_deref();
        let Some(pool) = storage.pool_for(class) else {
            if self.data == Some(node) {
                return None;
            }
            let has: BTreeSet<&str> = storage.pools().map(|pool| pool.class.as_str()).collect();
            let has = has.into_iter().map(str::to_string).collect();
            return Some(Against::NoPoolOfClass { class: class.unwrap_or_default().to_string(), has });
        };
        match pool.state.clone() {
            PoolState::Fine => self.too_large(pool),
            PoolState::NearlyFull { why }
            | PoolState::Full { why }
            | PoolState::Brimming { why }
            | PoolState::Unwell { why } => Some(Against::NoRoom { why }),
        }
    }
}

/// The platforms that a new cluster could have, on the nodes which pass all other placement rules. `asked` is the spec's version.
pub(super) fn platforms<'a>(
    record: &'a Record,
    facts: &Facts,
    spec: &ClusterSpec,
    asked: Option<u16>,
) -> BTreeSet<Platform<'a>> {
    let rules = Rules::new(record, facts, spec, PlacementRequest::New, (None, None));
    let mut found = BTreeSet::new();
    for node in record.nodes.values().filter(|node| rules.against(node).is_none()) {
        let known =
            node.postgres_majors.iter().copied().filter(|major| asked.is_none() && majors::KNOWN.contains(major));
        found.extend(known.chain(asked).map(|major| (Some(major), Some(&node.processor))));
    }
    found
}

/// Enforces `members_in`, `zones_min` and `survive`. A node in an occupied zone is allowed only if the members still to be placed can
/// reach the required number of zones. A new zone is never refused, so a cluster with too few zones improves step by step.
pub(super) struct ZoneRule<'a> {
    spec: &'a ClusterSpec,
    lasting: Vec<Place>,
    zones: BTreeSet<(&'a str, &'a str)>,
    still: usize,
}

impl<'a> ZoneRule<'a> {
    /// Builds the zone rule for the choice of one node. `still` is the number of nodes that placement must choose afterwards.
    pub(super) fn new(
        spec: &'a ClusterSpec,
        occupied: &[&'a NodeRecord],
        vacating: &BTreeSet<NodeId>,
        still: usize,
    ) -> Self {
        let zones = occupied.iter().map(|node| (node.region.as_str(), node.zone.as_str())).collect();
        let lasting = occupied.iter().filter(|node| !vacating.contains(&node.id)).map(|node| node.place()).collect();
        Self { spec, lasting, zones, still }
    }
    pub(super) fn against(&self, node: &NodeRecord) -> Option<Against> {
        let in_region = self.lasting.iter().filter(|place| place.region == node.region).count();
        if let Some(allowed) = self.spec.members_allowed_in(&node.region).filter(|allowed| in_region >= *allowed) {
            return Some(Against::RegionFull { region: node.region.clone(), allowed });
        }
        if self.spec.shortfall(self.lasting.iter().chain([&node.place()])) > self.spec.shortfall(&self.lasting) {
            return Some(Against::TooClose { rule: self.spec.spread_in_words() });
        }
        let zones_min = self.spec.zones_min?;
        let taken = self.zones.contains(&(node.region.as_str(), node.zone.as_str()));
        let short = self.zones.len() + self.still < usize::from(zones_min);
        (taken && short).then(|| Against::ZoneTaken { zone: node.zone.clone(), zones_min })
    }
}

/// Builds the error for a placement that found too few nodes.
pub(super) fn why_refused(
    record: &Record,
    judgement: &Judgement,
    request: PlacementRequest<'_>,
    found: usize,
) -> PlacementError {
    // Placement also finds no version of Postgres if other rules excluded every node. The error names Postgres only if every node was
    // excluded for lacking it.
    let lacks = |node: &Judged| matches!(node.against, Some(Against::NoPostgres { .. }));
    if judgement.major.is_none() && judgement.nodes.iter().all(lacks) {
        return PlacementError::NoPostgres;
    }
    if found == 0
        && let Some(forced) = request.forced()
    {
        return why_unfit(record, judgement, request, forced);
    }
    let mut others: BTreeMap<&'static str, usize> = BTreeMap::new();
    for against in judgement.nodes.iter().filter_map(|node| node.against.as_ref()) {
        if let Against::TooClose { rule } = against {
            return PlacementError::TooClose { rule: rule.clone() };
        }
        *others.entry(against.code()).or_default() += 1;
    }
    let (asked, others) = (judgement.wanted, ExcludedNodes(others));
    match request.cluster() {
        Some(cluster) => PlacementError::TooFewMore { cluster: cluster.spec.name.clone(), asked, found, others },
        None => PlacementError::TooFewNodes { asked, found, others },
    }
}

fn why_unfit(record: &Record, judgement: &Judgement, request: PlacementRequest<'_>, forced: NodeId) -> PlacementError {
    let name = record.nodes.get(&forced).map_or_else(|| forced.to_string(), |node| node.name.clone());
    let against = judgement.of(forced).and_then(|node| node.against.as_ref());
    match (request, against) {
        (PlacementRequest::Fork { major, .. }, None | Some(Against::NotReachable | Against::NoPostgres { .. })) => {
            PlacementError::NotThere { major }
        }
        (PlacementRequest::Fork { .. }, Some(against)) => {
            PlacementError::Unfit { node: name, why: format!("{against}, and the fork begins where its data is") }
        }
        (_, Some(against)) => PlacementError::Unfit { node: name, why: against.to_string() },
        (_, None) => PlacementError::Unfit { node: name, why: "it is no node of this deployment".into() },
    }
}
