//! The columns of the map, which are hosts, zones or regions, and the wires that join a cluster's members across them.

use pgstead_api::view::{Condition, ForecastView, Role, StatusMemberView, StatusNodeView, StatusView};

/// More hosts than this are grouped, unless the visitor asks for hosts.
const HOSTS_BY_DEFAULT_MAX: usize = 8;
/// More columns than this would make the page too large.
const COLUMNS_MAX: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grouping {
    Host,
    Zone,
    Region,
}

impl Grouping {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Zone => "zone",
            Self::Region => "region",
        }
    }

    /// The groupings that fit on a page and differ from each other, finest first. There is always one.
    pub(super) fn offered(status: &StatusView) -> Vec<Self> {
        let mut counted = Vec::from([Self::Host, Self::Zone, Self::Region].map(|by| (by, by.columns(status).len())));
        counted.retain(|(by, count)| *count <= COLUMNS_MAX || *by == Self::Region);
        counted.dedup_by_key(|(_, count)| *count);
        // A single column shows no more than a list, so it is the last resort.
        let is_useful = |(index, (_, count)): &(usize, (Self, usize))| *index == 0 || *count > 1;
        counted.into_iter().enumerate().filter(is_useful).map(|(_, (by, _))| by).collect()
    }

    pub(super) fn choose(status: &StatusView, asked: &str) -> Self {
        let offered = Self::offered(status);
        let is_default = |by: &&Self| **by != Self::Host || status.nodes.len() <= HOSTS_BY_DEFAULT_MAX;
        let chosen = offered.iter().find(|by| by.word() == asked).or_else(|| offered.iter().find(is_default));
        chosen.or(offered.first()).copied().unwrap_or(Self::Region)
    }

    /// The API sorts the nodes by region and zone, so each column is a run of them.
    pub(super) fn columns(self, status: &StatusView) -> Vec<Column<'_>> {
        let together = |one: &StatusNodeView, other: &StatusNodeView| match self {
            Self::Host => false,
            Self::Zone => one.region == other.region && one.zone == other.zone,
            Self::Region => one.region == other.region,
        };
        let mut columns: Vec<Column<'_>> = Vec::new();
        for nodes in status.nodes.chunk_by(together) {
            let first = &nodes[0];
            let area = |zone: Option<&String>| {
                let area = status.areas.iter().find(|area| area.region == first.region && area.zone.as_ref() == zone);
                area.and_then(|area| area.if_lost.as_ref())
            };
            let if_lost = match self {
                Self::Host => first.if_lost.as_ref(),
                Self::Zone => area(Some(&first.zone)),
                Self::Region => area(None),
            };
            let begins_region = columns.last().is_none_or(|before| before.first.region != first.region);
            columns.push(Column { first, nodes, if_lost, begins_region });
        }
        columns
    }
}

pub(super) struct Column<'a> {
    pub(super) first: &'a StatusNodeView,
    pub(super) nodes: &'a [StatusNodeView],
    /// The loss of all its hosts together.
    pub(super) if_lost: Option<&'a ForecastView>,
    pub(super) begins_region: bool,
}

impl Column<'_> {
    pub(super) fn holds(&self, member: &StatusMemberView) -> bool {
        self.nodes.iter().any(|node| node.id == member.node.id)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.nodes.iter().all(|node| node.reachable == Some(false))
    }
}

/// The replication between two neighbouring columns. Where several members' wires overlap, the last of these is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wire {
    Unknown,
    Cut,
    Asynchronous,
    Synchronous,
}

impl Wire {
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Unknown => "to-unknown",
            Self::Cut => "to-cut",
            Self::Asynchronous => "to-async",
            Self::Synchronous => "to-sync",
        }
    }
}

/// For each column, the wire to its right neighbour. `placed` has each member with the index of its column.
pub(super) fn wires(placed: &[(usize, &StatusMemberView)], columns: usize) -> Vec<Option<Wire>> {
    let mut wires = vec![None; columns];
    for (place, standby) in placed.iter().filter(|(_, member)| member.role == Role::Standby) {
        let upstream = placed.iter().find(|(_, member)| Some(&member.name) == standby.upstream.as_ref());
        let Some((upstream_place, upstream)) = upstream else { continue };
        let has = |condition| standby.condition == condition || upstream.condition == condition;
        let wire = if has(Condition::Lost) || has(Condition::Down) {
            Wire::Cut
        } else if has(Condition::Unknown) {
            Wire::Unknown
        } else if standby.in_sync_set {
            Wire::Synchronous
        } else {
            Wire::Asynchronous
        };
        for drawn in &mut wires[*place.min(upstream_place)..*place.max(upstream_place)] {
            *drawn = Some(wire).max(*drawn);
        }
    }
    wires
}
