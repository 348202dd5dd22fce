//! Handles a member that has promised a newer epoch than the record knows, which happens only after a recovery that lost the last entries.
//! The next epoch must be higher than every promise. Otherwise members could obey two leaders with the same epoch number.

use super::new_epoch;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, Leadership, StandbyStep};
use pgstead_types::{Epoch, Finding, FindingCode};

pub(crate) fn plan(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<Plan> {
    let promised = unrecorded_promise(cluster, observed, policy)?;
    let text = format!(
        "a member has promised epoch {promised}, but the record ends at {}: the next epoch will be higher than both",
        cluster.epoch
    );
    let finding = Finding::warning(FindingCode::RecordBehind, text).on_cluster(cluster.id);
    // While the election of a forced failover is open, the controller does not replace it with an ordinary election.
    if let Leadership::Electing { reason: EpochReason::Forced, .. } = cluster.leadership {
        return None;
    }
    if let Some(head) = cluster.leadership.head() {
        let step = StandbyStep::ChangeHead { epoch: promised.next(), head, why: "the record was recovered".into() };
        return Some(Plan::standby(step).with(finding));
    }
    let mut plan = new_epoch::begin(cluster, observed, policy, EpochReason::RecordBehind, cluster.leadership.leader());
    if let Some(ClusterChange::BeginEpoch { epoch, .. }) = &mut plan.change {
        *epoch = promised.next();
    }
    Some(plan.with(finding))
}

fn unrecorded_promise(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<Epoch> {
    let fresh = cluster.members.keys().filter_map(|member| observed.fresh(cluster, *member, policy));
    let promised = fresh.map(|report| report.promised).max().filter(|promised| *promised > cluster.epoch)?;
    // A promise for an unknown epoch does not prove that the record has lost changes if some node has applied a newer revision. This
    // controller is then new, and has yet to apply the rest of the Raft log.
    observed.nodes.values().all(|seen| seen.report.revision <= observed.revision).then_some(promised)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{lag, world};

    #[test]
    fn the_next_epoch_is_beyond_every_promise() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        let mut world = world.report("b", |report| report.promised = Epoch(6));
        let change = world.decide().change;
        assert!(
            matches!(
                change,
                Some(ClusterChange::BeginEpoch { epoch: Epoch(7), reason: EpochReason::RecordBehind, .. })
            ),
            "{change:?}"
        );
    }

    #[test]
    fn a_controller_that_has_not_applied_everything_yet_waits_for_that() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        let mut world = world.report("b", |report| report.promised = Epoch(6));
        world.observed.revision = 0;
        assert!(!world.findings().contains(&"record_behind".to_string()));
    }

    #[test]
    fn without_enough_promises_the_controller_reports_and_waits() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).gone("a").gone("c");
        let mut world = world.report("b", |report| report.promised = Epoch(6));
        let plan = world.decide();
        let codes: Vec<&str> = plan.findings.iter().map(|finding| finding.code.as_str()).collect();
        assert_eq!((plan.change, codes), (None, vec!["promise_missing", "record_behind"]));
    }
}
