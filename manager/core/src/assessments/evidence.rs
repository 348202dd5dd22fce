//! Collects the reports behind a step of a change of leader, for the step's event. Nothing is decided from the result.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::event_data::Evidence;
use pgstead_types::record::{ClusterChange, ClusterRecord};
use pgstead_types::{NodeId, WallTime};

/// `None` for a change whose event shows no reports.
pub fn evidence_for(
    change: &ClusterChange,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
) -> Option<Evidence> {
    match change {
        ClusterChange::BeginEpoch { .. } => {
            let leader = cluster.held(cluster.configs.last()?.leader.member)?;
            Some(Evidence { last_report_at: last_report_at(observed, leader.node), ..Evidence::default() })
        }
        ClusterChange::Choose { .. } => {
            let promises = cluster.members.values().filter_map(|member| {
                let answer = observed.fresh(cluster, member.id, policy)?.answer?;
                let counts = answer.epoch == cluster.epoch && answer.incarnation == member.current();
                counts.then_some((member.id, answer.position))
            });
            Some(Evidence { promises: promises.collect(), ..Evidence::default() })
        }
        _ => None,
    }
}

pub(crate) fn last_report_at(observed: &Observed, node: NodeId) -> Option<WallTime> {
    let age = observed.now.since(observed.nodes.get(&node)?.reported_at);
    Some(WallTime(observed.wall.0.saturating_sub(i64::try_from(age.as_millis()).ok()?)))
}
