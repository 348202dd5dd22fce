//! Leaves a leader that runs, but refuses logins or has a slow disk, if a standby does better
//! (`docs/decisions/0164-healthy-means-a-new-client-can-commit.md`).

use super::switchover_check::{Overrule, check_switchover, closest_standby};
use super::{change_leader, new_epoch};
use crate::assessments::{health, lease, pause, service};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, Switchover};
use pgstead_types::report::service::{Logins, login_test_interval};
use pgstead_types::report::{MemberReport, PrimarySeen};
use pgstead_types::{Finding, FindingCode, MemberId, OperationId};
use std::time::Duration;

/// The time for a test login and its report.
const TEST_TIME: Duration = Duration::from_secs(1);

/// Carries out a switchover from a sick leader without its help. The standbys' promises fence it, as in a failover. A leader that
/// commits alone must send its WAL first, so it is only spared the checkpoint.
pub(super) fn hurry_switchover(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    switchover: &Switchover,
) -> Option<Plan> {
    let Switchover { from, to, epoch, draining, .. } = *switchover;
    if epoch != cluster.epoch || draining || from == to || cluster.is_sealing() {
        return None;
    }
    service::why_sick(cluster, observed, policy, from)?;
    if !service::can_do_without(cluster, observed, policy, from) {
        let is_reachable = observed.fresh(cluster, from, policy).is_some();
        return is_reachable.then(|| Plan::change(ClusterChange::DrainLeader));
    }
    let reason = if switchover.for_restart { EpochReason::Restart } else { EpochReason::Switchover };
    Some(new_epoch::begin(cluster, observed, policy, reason, Some(to)))
}

/// Replaces a leader whose logins fail, if they work on a standby. A restart could not be undone: it ends the sessions that still work,
/// and the promotion after it needs a login.
pub(super) fn replace_refusing(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    (leader, primary): (MemberId, &PrimarySeen),
) -> Plan {
    let Some(own) = service::of(cluster, observed, policy, leader) else { return Plan::default() };
    let retest = policy.refusal_patience.max(login_test_interval(&cluster.spec) + TEST_TIME);
    // A new leader first reports the result from its time as a standby, until a test of its own has ended.
    let working = memory.service.working.filter(|(epoch, _)| *epoch == cluster.epoch);
    if working.is_some_and(|(_, since)| observed.now.since(since) >= 2 * retest) {
        memory.service.left_for_logins = None;
    }
    memory.service.working = own.logins_work().then(|| working.unwrap_or((cluster.epoch, observed.now)));
    if !own.logins_fail() {
        memory.service.refusing = None;
        return Plan::default();
    }
    let earlier = memory.service.refusing.filter(|(epoch, ..)| *epoch == cluster.epoch);
    let (_, since, flushed) =
        *memory.service.refusing.insert(earlier.unwrap_or((cluster.epoch, observed.now, primary.flushed)));
    let patience = if own.logins == Some(Logins::Hang) { policy.hung_patience } else { policy.refusal_patience };
    let others = cluster.members.keys().filter(|member| **member != leader && !cluster.is_stopped(**member));
    let others = others.filter_map(|member| observed.fresh(cluster, *member, policy));
    // A standby that has not replayed the cause yet proves nothing.
    let does_better = |report: &&MemberReport| {
        report.service.logins_work()
            && report.as_standby().is_some_and(|standby| standby.replayed >= flushed)
            && health::is_healthy(cluster, observed, policy, report.member)
            && !cluster.is_barred(report.member)
    };
    let better = Vec::from_iter(others.filter(does_better).map(|report| report.member));
    let known = memory.service.better.filter(|(member, _)| earlier.is_some() && better.contains(member));
    memory.service.better = known.or(better.first().map(|member| (*member, observed.now)));
    // That standby's result may be from before it replayed the cause, so it must last until its next test.
    let until = (since.max(observed.since) + patience).max(memory.service.better.map_or(since, |(_, at)| at + retest));
    if observed.now < until {
        return Plan::default().until(until);
    }
    // A failover could lose commits of an asynchronous cluster.
    let helps = !better.is_empty() && !lease::is_asynchronous(cluster);
    // If the last leader was left for this reason and its successor has never done better, the cause goes along with the leader.
    let was_in_vain = memory.service.left_for_logins.is_some_and(|epoch| epoch < cluster.epoch);
    if !helps || was_in_vain || pause::kept_leader(cluster, observed).is_some() {
        return Plan::default();
    }
    let name = cluster.members.get(&leader).map_or("?", |member| member.name.as_str());
    let text = format!("leader {name} is stopped, because its logins fail");
    let finding = Finding::error(FindingCode::LeaderUnwell, text).on_cluster(cluster.id).on_member(leader);
    let plan = change_leader::after_loss(cluster, observed, policy, memory, leader, EpochReason::PostgresHung, finding);
    if plan.change.is_some() {
        memory.service.left_for_logins = Some(cluster.epoch);
    }
    plan
}

/// Switches over from a leader whose disk has long been far slower than a standby's.
pub(super) fn leave_slow_disk(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
) -> Plan {
    let flush_of = |member| service::of(cluster, observed, policy, member)?.flush();
    let own = flush_of(leader);
    let is_far_better =
        |member: &MemberId| own.zip(flush_of(*member)).is_some_and(|(own, other)| service::is_far_slower(own, other));
    if !cluster.members.keys().any(is_far_better) {
        memory.service.slow = None;
        return Plan::default();
    }
    let earlier = memory.service.slow.filter(|(epoch, _)| *epoch == cluster.epoch);
    let (_, since) = *memory.service.slow.insert(earlier.unwrap_or((cluster.epoch, observed.now)));
    // A request that was not recorded may be repeated. Only one that has led to a new epoch counts for the pause.
    let last = memory.service.left_for_disk.filter(|(epoch, _)| *epoch < cluster.epoch);
    let again = memory.service.left_for_disk.filter(|(epoch, _)| *epoch == cluster.epoch);
    let until = [
        Some(since + policy.slow_patience),
        last.map(|(_, at)| at + policy.slow_pause),
        again.map(|(_, at)| at + policy.slow_patience),
    ];
    if let Some(until) = until.into_iter().flatten().max().filter(|until| observed.now < *until) {
        return Plan::default().until(until);
    }
    let is_ready = |to: &MemberId| {
        is_far_better(to) && check_switchover(cluster, observed, policy, Some(*to)).is_clear(Overrule::Nothing)
    };
    let mut targets = closest_standby(cluster, observed, policy).into_iter().chain(cluster.members.keys().copied());
    let may_leave = cluster.may_act_unasked() && service::can_do_without(cluster, observed, policy, leader);
    let Some(to) = targets.find(is_ready).filter(|_| may_leave) else { return Plan::default() };
    memory.service.left_for_disk = Some((cluster.epoch, observed.now));
    Plan::change(ClusterChange::RequestSwitchover { operation: operation_id(cluster, observed), to })
}

/// An id that sorts by time like any other. The controller has no randomness, so the rest comes from the cluster's id.
fn operation_id(cluster: &ClusterRecord, observed: &Observed) -> OperationId {
    const TIME_SHIFT: u32 = 80;
    let time = u128::try_from(observed.wall.0).unwrap_or_default() << TIME_SHIFT;
    OperationId::from_u128(time | (cluster.id.as_uuid().as_u128() % (1 << TIME_SHIFT)))
}

#[cfg(test)]
mod tests {
    use crate::observed::testing::*;
    use pgstead_types::report::service::Logins;
    use pgstead_types::{Epoch, Lsn};
    use std::time::Duration;

    #[test]
    fn a_standby_proves_that_its_logins_work_only_a_test_after_it_has_caught_up() {
        let refused = Logins::Refused { why: "no such database".into(), is_general: false };
        let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        world = world.report("a", |report| report.service.logins = Some(refused));
        world = world.report("b", |report| report.service.logins = Some(Logins::Work));
        world = world.on_standby("b", |standby| standby.replayed = Lsn(END - 1));
        assert_eq!(world.decide().change, None);
        world = world.later(Duration::from_secs(10)).on_standby("b", |standby| standby.replayed = Lsn(END));
        assert_eq!(world.decide().change, None);
        assert!(world.later(Duration::from_secs(4)).decide().change.is_some());
    }

    #[test]
    fn a_successor_is_left_too_only_if_its_logins_have_worked_as_the_leader() {
        let is_left_after = |seconds| {
            let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
            world.memory.service.left_for_logins = Some(Epoch(0));
            world = world.report("a", |report| report.service.logins = Some(Logins::Work));
            world = world.report("b", |report| report.service.logins = Some(Logins::Work));
            assert_eq!(world.decide().change, None);
            let refused = Logins::Refused { why: "only on a primary".into(), is_general: false };
            world = world.later(Duration::from_secs(seconds)).report("a", |it| it.service.logins = Some(refused));
            assert_eq!(world.decide().change, None);
            world.later(Duration::from_secs(4)).decide().change.is_some()
        };
        assert_eq!([3, 60].map(is_left_after), [false, true]);
    }
}
