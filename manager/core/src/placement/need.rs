//! The CPU and memory that each new member of a placement needs, and whether a node without them is excluded or only comes later.

use super::node_facts::Facts;
use super::request::PlacementRequest;
use pgstead_types::record::{ClusterRecord, NodeRecord};
use pgstead_types::resources::Reservation;
use pgstead_types::spec::ClusterSpec;

pub(super) struct Need {
    each: Reservation,
    /// False for a repair, and for a spec that earlier builds accept. Always true for an early copy, which the user did not ask for.
    pub must_fit: bool,
}

impl Need {
    pub fn on(&self, node: &NodeRecord, spec: &ClusterSpec) -> Reservation {
        Reservation { memory: node.rule_in(spec).memory.map_or(self.each.memory, |own| own.0), ..self.each }
    }

    pub fn of(facts: &Facts, spec: &ClusterSpec, request: PlacementRequest<'_>) -> Self {
        let with_spec = |cluster: &ClusterRecord| ClusterRecord { spec: spec.clone(), ..cluster.clone() }.reservation();
        let is_repair = match request {
            PlacementRequest::Restore { .. } | PlacementRequest::Fork { is_repair: true, .. } => true,
            PlacementRequest::Replacement { cluster, member, .. } => {
                cluster.members.get(&member).is_some_and(|old| facts.is_broken(old))
            }
            _ => false,
        };
        Self {
            each: request.cluster().map_or_else(|| spec.reservation(), with_spec),
            must_fit: (spec.must_fit() && !is_repair) || matches!(request, PlacementRequest::EarlyCopy { .. }),
        }
    }
}
