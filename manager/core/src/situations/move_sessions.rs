//! Gives gateways the time to move sessions before a leader or a standby stops by plan. Every wait here has a bound, and no session's
//! safety depends on it (`docs/decisions/0083-planned-stops-wait-for-sessions.md`).

use crate::assessments::gateways::answers;
use crate::assessments::rebuild::why_rebuild;
use crate::assessments::streaming::is_streaming;
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ByHandStep, ClusterChange, ClusterRecord, Duty, ExtraStep, MemberRecord, Switchover};
use pgstead_types::report::PrimarySeen;
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::spec::gateway::SessionPolicy;
use pgstead_types::{Finding, FindingCode, MemberId, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the cluster's planned change waits for open transactions.
pub(crate) fn patience(cluster: &ClusterRecord) -> Duration {
    let Some(sessions) = &cluster.sessions else { return Duration::ZERO };
    let switchover = cluster.switchover.as_ref().map(|switchover| switchover.operation);
    let operation = switchover.or(cluster.restart.as_ref().map(|restart| restart.operation));
    let is_hurried = operation.is_some() && sessions.without_patience == operation;
    match cluster.spec.gateway.sessions {
        SessionPolicy::Keep if !is_hurried => cluster.spec.gateway.switchover_patience.0,
        SessionPolicy::Keep | SessionPolicy::Cut => Duration::ZERO,
    }
}

/// Parks the leader's sessions, and then drains it. Call it once the switchover waits for nothing else.
pub(crate) fn park_and_drain(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    switchover: &Switchover,
) -> Plan {
    let Some(step) = memory.sessions.step else { return Plan::change(ClusterChange::DrainLeader) };
    let (now, previous) = (observed.now, memory.sessions.previous);
    let gives_up = memory.sessions.ready_since(switchover, now) + patience(cluster);
    let answers = answers(cluster, observed, policy, step.number);
    let sessions = answers.sessions;
    if step.leader == Some(LeaderPhase::Parking) {
        let is_busy = sessions.unparked > 0 || sessions.on_leaving > 0;
        let until = step.since + policy.parking_patience;
        if (is_busy || !answers.missing.is_empty()) && now < until {
            let text = "the gateways hold new transactions, and the leader stops when the open ones have ended";
            return Plan::wait(Finding::info(FindingCode::SwitchoverParks, text).on_cluster(cluster.id)).until(until);
        }
        // A gateway that answered the announcement is only late, and gets another attempt. If it has hung, it will not answer the next one.
        let is_late = previous.is_some_and(|previous| answers.missing.contains(&Some(previous.number)));
        return Plan::change(match () {
            () if (is_busy || is_late) && now < gives_up => ClusterChange::ResumeSessions,
            () if answers.has_listeners => ClusterChange::DrainLeaderWithListeners,
            () => ClusterChange::DrainLeader,
        });
    }
    let has_failed = previous.is_some_and(|previous| previous.leader == Some(LeaderPhase::Parking));
    let (what, until) = match () {
        () if sessions.long_transactions > 0 => ("open transactions".to_string(), gives_up),
        () if sessions.on_leaving > 0 => {
            let target = names(cluster, &BTreeSet::from([switchover.to]));
            (format!("the sessions on {target}"), gives_up)
        }
        () if has_failed => ("a moment without open transactions".to_string(), step.since + policy.parking_pause),
        () if !answers.missing.is_empty() => {
            ("the gateways' answers".to_string(), step.since + policy.gateway_patience)
        }
        () => return Plan::change(ClusterChange::ParkSessions),
    };
    match now < until.min(gives_up) {
        true => Plan::wait(awaits(cluster, "the leader's stop", &what, gives_up.since(now))).until(until.min(gives_up)),
        false => Plan::change(ClusterChange::ParkSessions),
    }
}

/// Keeps the switchover open until the listeners are on the new leader. The gateways hold all other sessions meanwhile.
pub(crate) fn await_listeners(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
) -> Option<Plan> {
    let step = memory.sessions.step.filter(|step| step.leader == Some(LeaderPhase::ListenersFirst))?;
    let until = *memory.sessions.opened.get_or_insert(observed.now) + policy.gateway_patience;
    let answers = answers(cluster, observed, policy, step.number);
    let is_done = answers.sessions.listeners == 0 && answers.missing.is_empty();
    let text = "the new leader takes the sessions with LISTEN before all others";
    (!is_done && observed.now < until)
        .then(|| Plan::wait(Finding::info(FindingCode::SwitchoverOpens, text).on_cluster(cluster.id)).until(until))
}

/// Holds back a change that would end the sessions of a healthy standby, until the gateways have moved them.
pub(crate) fn vacate_first(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
    primary: &PrimarySeen,
    plan: Plan,
) -> Plan {
    let Some(sessions) = cluster.sessions.as_ref().filter(|_| cluster.switchover.is_none()) else { return plan };
    let members = plan.change.as_ref().map(|change| stopped_by(cluster, observed, policy, primary, change));
    let members = members.unwrap_or_default();
    // A restart may wait for reports under the revision that vacated its standby. Giving the standby back would outdate them for ever.
    if members.is_empty() && (!plan.settled() || cluster.restart.is_some()) {
        return plan;
    }
    // An empty set gives the standbys back to their readers, if the change is not wanted any more.
    if members != sessions.vacating {
        return Plan { change: Some(ClusterChange::VacateStandbys { members }), ..plan };
    }
    let Some(step) = memory.sessions.step.filter(|_| !members.is_empty()) else { return plan };
    let gives_up = step.since + patience(cluster).max(policy.parking_patience);
    let answers = answers(cluster, observed, policy, step.number);
    let (what, until): (String, Tick) = match answers.sessions.on_leaving {
        0 if answers.missing.is_empty() => return plan,
        0 => ("the gateways' answers".to_string(), gives_up.min(step.since + policy.gateway_patience)),
        _ => ("the sessions there".to_string(), gives_up),
    };
    if observed.now >= until {
        return plan;
    }
    let subject = format!("a planned change of {}", names(cluster, &members));
    Plan { change: None, ..plan }.with(awaits(cluster, &subject, &what, gives_up.since(observed.now))).until(until)
}

/// The healthy standbys that would stop serving the read-only port by `change`. Empty if the change repairs something, and must not wait.
fn stopped_by(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    primary: &PrimarySeen,
    change: &ClusterChange,
) -> BTreeSet<MemberId> {
    let members: BTreeSet<MemberId> = match (change, cluster.config()) {
        (
            ClusterChange::RestartMember { member: Some(member) }
            | ClusterChange::RemoveMember { member, .. }
            | ClusterChange::ByHand { member, step: ByHandStep::Begin | ByHandStep::Hold }
            | ClusterChange::Extra { step: ExtraStep::Assign { member, duty: Duty::Warm } },
            _,
        ) => BTreeSet::from([*member]),
        (ClusterChange::SetSyncSet { set, .. }, Some(config))
            if config.target.is_none()
                && set.needed <= config.sync_set.needed
                && set.needed >= cluster.spec.needed()
                && set.members.is_subset(&config.sync_set.members) =>
        {
            config.sync_set.members.difference(&set.members).map(|incarnation| incarnation.member).collect()
        }
        _ => return BTreeSet::new(),
    };
    let readable = cluster.readable_standbys();
    let serves = |member: &MemberRecord| {
        readable.contains(&member.id)
            && observed.fresh(cluster, member.id, policy).is_some()
            && is_streaming(cluster, observed, policy, primary, member)
            && why_rebuild(cluster, observed, policy, member).is_none()
    };
    if members.iter().all(|id| cluster.members.get(id).is_some_and(serves)) { members } else { BTreeSet::new() }
}

fn awaits(cluster: &ClusterRecord, subject: &str, what: &str, left: Duration) -> Finding {
    let text = format!("{subject} waits for {what}, for up to {} s more", left.as_millis().div_ceil(1000));
    Finding::info(FindingCode::AwaitingSessions, text).on_cluster(cluster.id)
}

fn names(cluster: &ClusterRecord, members: &BTreeSet<MemberId>) -> String {
    let named = members.iter().filter_map(|id| cluster.members.get(id));
    named.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
}
