//! Plans a switchover: the leader checkpoints, the gateways park its sessions, and it stops cleanly, which sends all its WAL. An ordinary
//! election then prefers the target. Any failure on the way also ends in that election, so there is nothing to undo.

use super::{move_sessions, new_epoch, pre_stop};
use crate::assessments::planned_stop::{AfterSwitchover, after_switchover};
use crate::assessments::promises::Promises;
use crate::assessments::streaming::streams;
use crate::memory::Memory;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, StandbyStep, Switchover};
use pgstead_types::report::service::SLOW_FLUSH;
use pgstead_types::report::{ClientAccess, PostgresSeen, PrimarySeen, PromiseAnswer};
use pgstead_types::{Bytes, Finding, FindingCode, MemberId, Position};

/// The largest lag at which a switchover proceeds. A target that is further behind must catch up first, or clients would wait for it.
pub(crate) const LAG_MAX: Bytes = Bytes(16 << 20);

pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    switchover: &Switchover,
    leader: MemberId,
    primary: Option<&PrimarySeen>,
) -> Plan {
    let name = |id: MemberId| cluster.members.get(&id).map_or("?", |member| member.name.as_str());
    let began = memory.phase_began(cluster, observed.now);
    if cluster.epoch != switchover.epoch {
        // The switchover ends because a newer epoch has a leader, from the switchover's own election or another. If that leader is not the
        // target, the switchover fails, and the operator decides whether to try again.
        let noted = memory.target_missed.filter(|(epoch, _)| *epoch == switchover.epoch);
        let why = noted.map_or_else(String::new, |(_, why)| format!(", {why}"));
        let failure = (leader != switchover.to)
            .then(|| format!("{} leads instead of {}{why}", name(leader), name(switchover.to)));
        // The switchover ends only when the new leader admits clients, because the operator may connect right away.
        let until = began + policy.open_patience;
        let opens = failure.is_none()
            && cluster.aside.is_none()
            && primary.is_some_and(|primary| primary.access != ClientAccess::Open);
        if opens && observed.now < until {
            let text = format!("{} leads and lets clients in", name(leader));
            return Plan::wait(Finding::info(FindingCode::SwitchoverOpens, text).on_cluster(cluster.id)).until(until);
        }
        if !opens && let Some(plan) = move_sessions::await_listeners(cluster, observed, policy, memory) {
            return plan;
        }
        return Plan::change(ClusterChange::EndSwitchover { failure });
    }
    if switchover.draining {
        return drain(cluster, observed, policy, switchover, began + policy.drain_deadline);
    }
    // A long wait for open transactions does not use up the time that the target has to get ready.
    let patient_until = memory.sessions.waits_since(switchover).map(|since| since + move_sessions::patience(cluster));
    let deadline = patient_until.unwrap_or_default().max(began + policy.checkpoint_deadline);
    let Some(primary) = primary else { return Plan::default() };
    let Some(target) = cluster.members.get(&switchover.to) else {
        let failure = Some("its target is no member any more".to_string());
        return Plan::change(ClusterChange::EndSwitchover { failure });
    };
    let lag = primary
        .senders
        .iter()
        .find(|sender| sender.incarnation == Some(target.current()))
        .and_then(|sender| sender.flushed)
        .map(|flushed| primary.flushed.bytes_since(flushed));
    let blocked = match lag {
        // In a switchover from the leader to itself, which only restarts it, there is no target whose lag could block it.
        _ if switchover.to == leader => changes_sync_set(cluster),
        None => Some("it does not stream from the leader".to_string()),
        Some(_) if !streams(primary, target) => Some("it is catching up".to_string()),
        Some(lag) if lag > LAG_MAX => Some(format!("it is {lag} behind")),
        // A standby may have been lost since the request was checked.
        Some(_) => changes_sync_set(cluster).or_else(|| {
            let needed = cluster.config()?.loaded().needed.min(cluster.spec.needed());
            match after_switchover(cluster, observed, policy, target, needed.into()) {
                AfterSwitchover::Wait(why) => Some(why),
                AfterSwitchover::GoOn | AfterSwitchover::NeedOldLeader(_) => None,
            }
        }),
    };
    // The checkpoint only shortens the stop. A switchover that is in a hurry, or leaves a slow disk, does not wait long for it.
    let report = observed.last(cluster, leader);
    let is_hurried = cluster.sessions.as_ref().is_some_and(|it| it.without_patience == Some(switchover.operation))
        || report.is_some_and(|report| report.service.flushes_slower_than(SLOW_FLUSH));
    let gives_up = is_hurried.then_some(began + policy.drain_deadline);
    let checkpointed = report.is_some_and(|report| report.checkpointed == Some(switchover.operation))
        || gives_up.is_some_and(|at| observed.now >= at || memory.sessions.waits_since(switchover).is_some());
    let is_parking = cluster.sessions.as_ref().is_some_and(|sessions| sessions.parking);
    match blocked {
        None if checkpointed => {
            // Clients that are held already never wait for a hook.
            let hook = if is_parking { None } else { pre_stop::wait(cluster, observed, policy, memory, leader) };
            hook.unwrap_or_else(|| move_sessions::park_and_drain(cluster, observed, policy, memory, switchover))
        }
        _ if is_parking => Plan::change(ClusterChange::ResumeSessions),
        _ if observed.now >= deadline => {
            let why = blocked.unwrap_or_else(|| "the leader's checkpoint took too long".to_string());
            let failure = Some(format!("{} was not ready: {why}", target.name));
            Plan::change(ClusterChange::EndSwitchover { failure })
        }
        blocked => {
            let why = blocked.unwrap_or_else(|| "the leader writes a checkpoint".to_string());
            let text = format!("switchover to {} waits: {why}", target.name);
            let plan = Plan::wait(Finding::info(FindingCode::SwitchoverWaits, text).on_cluster(cluster.id));
            plan.until(gives_up.filter(|at| observed.now < *at).unwrap_or(deadline))
        }
    }
}

/// The reason to give if the target does not lead after the election that chooses `chosen`. It follows the target's name.
pub(super) fn why_missed(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    promises: &Promises,
    target: MemberId,
    chosen: PromiseAnswer,
) -> &'static str {
    match promises.values().find(|answer| answer.incarnation.member == target) {
        None if observed.fresh(cluster, target, policy).is_none() => "whose node did not answer during the election",
        None => "which did not promise in time; the log of its node says what it was doing",
        Some(answer) if answer.incarnation == chosen.incarnation => "which was chosen but failed to take over",
        Some(answer) if answer.position < chosen.position => "which had not received all the WAL in time",
        Some(_) => "which was not fit to lead, or is about to stop or leave",
    }
}

/// Blocks a switchover while the sync set is changing. Until it is settled, an election might need the promise of the stopping leader.
fn changes_sync_set(cluster: &ClusterRecord) -> Option<String> {
    let changes = cluster.config().is_some_and(|config| config.target.is_some());
    changes.then(|| "the sync set is being changed".to_string())
}

/// Waits while the leader stops. Opens the election when the target has all its WAL on disk, or at the deadline.
fn drain(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    switchover: &Switchover,
    deadline: pgstead_types::Tick,
) -> Plan {
    let stopped = observed.last(cluster, switchover.from).map(|report| &report.postgres);
    if let Some(PostgresSeen::Down { clean: Some(clean) }) = stopped
        && cluster.is_sealing()
        && cluster.config().is_some_and(|config| config.timeline == clean.timeline)
    {
        // A leader is promoted only once in its epoch, so its timeline ends with this checkpoint.
        let position = Position { timeline: clean.timeline, lsn: clean.checkpoint };
        return Plan::standby(StandbyStep::NoteSealed { position });
    }
    let received = observed
        .fresh(cluster, switchover.to, policy)
        .and_then(|report| report.as_standby())
        .and_then(|standby| standby.position);
    let node = cluster.members.get(&switchover.from).map(|member| member.node);
    let presence = node.map_or(Presence::Gone, |node| observed.presence(node, policy));
    let ready = match (stopped, received) {
        _ if matches!(presence, Presence::Gone | Presence::Silent { .. }) => true,
        // In a switchover from the leader to itself, the election can open once it has stopped cleanly, which sends all WAL to the
        // streaming standbys.
        (Some(PostgresSeen::Down { clean: Some(_) }), _) if switchover.to == switchover.from => true,
        // A position beyond the start of the shutdown checkpoint means that the target has the checkpoint record.
        (Some(PostgresSeen::Down { clean: Some(clean) }), Some(position)) => position.lsn > clean.checkpoint,
        // The leader has crashed or restarted, so it will send no more WAL.
        (Some(PostgresSeen::Down { clean: None } | PostgresSeen::Standby(_)), _) => true,
        _ => false,
    };
    if ready || observed.now >= deadline {
        let reason = if switchover.for_restart { EpochReason::Restart } else { EpochReason::Switchover };
        let mut plan = new_epoch::begin(cluster, observed, policy, reason, Some(switchover.to));
        if let Some(ClusterChange::BeginEpoch { shutdown_checkpoint, .. }) = &mut plan.change
            && let Some(PostgresSeen::Down { clean: Some(clean) }) = stopped
            && cluster.sessions.is_some()
        {
            *shutdown_checkpoint = Some(Position { timeline: clean.timeline, lsn: clean.checkpoint });
        }
        return plan;
    }
    let text = "the leader stops cleanly and sends the rest of its log";
    let plan = Plan::wait(Finding::info(FindingCode::SwitchoverDrains, text).on_cluster(cluster.id)).until(deadline);
    match presence {
        Presence::Doubtful { until } => plan.until(until),
        _ => plan,
    }
}
