//! Which members could take part in an election, and which are missing.

use crate::observed::Observed;
use crate::quorum::Missing;
use crate::timeouts::Policy;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{DataSeen, PromiseAnswer};
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId};
use std::collections::{BTreeMap, BTreeSet};

/// The promises for the current epoch, from reachable members whose incarnation is the recorded one.
pub(crate) type Promises = BTreeMap<Incarnation, PromiseAnswer>;

/// The members that would promise now: they are reachable, have their current data, and do not refuse elections.
pub(crate) fn could_promise(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> BTreeSet<Incarnation> {
    let refuses = |incarnation: &Incarnation| {
        observed.fresh(cluster, incarnation.member, policy).is_some_and(|report| report.refusing.is_some())
    };
    reachable_with_data(cluster, observed, policy).into_iter().filter(|incarnation| !refuses(incarnation)).collect()
}

/// The reachable members that have their current data. Those that refuse elections are included: they promise when the refusal expires.
pub(crate) fn reachable_with_data(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
) -> BTreeSet<Incarnation> {
    let has_data = |incarnation: &Incarnation| {
        observed
            .fresh(cluster, incarnation.member, policy)
            .filter(|_| !cluster.is_stopped(incarnation.member))
            .is_some_and(|report| report.incarnation() == Some(*incarnation))
    };
    cluster.members.values().map(|member| member.current()).filter(has_data).collect()
}

/// The member's current incarnation, if a fresh report says that its data is gone.
pub(crate) fn has_lost_data(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: MemberId,
) -> Option<Incarnation> {
    let current = cluster.members.get(&member)?.current();
    match &observed.fresh(cluster, member, policy)?.data {
        DataSeen::Lost { incarnation } if *incarnation == current => Some(current),
        // After a recovery of the record, the member may report the loss of a newer incarnation than the record knows. The data of the
        // recorded incarnation is then gone too.
        DataSeen::Lost { incarnation }
            if cluster.recovered.is_some()
                && incarnation.member == current.member
                && incarnation.number > current.number =>
        {
            Some(current)
        }
        _ => None,
    }
}

pub(crate) fn missing_finding(cluster: &ClusterRecord, missing: Option<Missing>) -> Finding {
    let name = |incarnation: &Incarnation| {
        cluster.members.get(&incarnation.member).map_or_else(|| incarnation.to_string(), |member| member.name.clone())
    };
    let text = match missing {
        None if cluster.configs.is_empty() => {
            "no configuration was ever recorded, so no leader can be elected".to_string()
        }
        None => "no failover: no member that has its data is reachable and free to join an election; bring one back"
            .to_string(),
        Some(missing) if missing.absent.is_empty() => {
            format!("no failover: only {} knows which commits were acknowledged; bring it back", name(&missing.leader))
        }
        Some(missing) => {
            let absent: Vec<String> = missing.absent.iter().map(name).collect();
            format!(
                "no failover without losing what may be acknowledged: missing the promise of {} of {} (or of the leader of epoch {}, {}); bring one back",
                missing.more,
                absent.join(", "),
                missing.epoch,
                name(&missing.leader)
            )
        }
    };
    Finding::error(FindingCode::PromiseMissing, text).on_cluster(cluster.id)
}
