//! Waits for the chosen leader's promotion, then confirms the epoch when `k` standbys have flushed past its end of recovery.

use super::new_epoch::leave_set;
use super::{change_leader, isolated_leader, new_epoch, sync_set};
use crate::assessments::leader_isolation::is_replaying;
use crate::assessments::leader_lost::{LeaderSeen, leader_seen};
use crate::assessments::needed_leader::{Need, is_starting, need_of, was_stopped_by_lease};
use crate::assessments::rebuild::why_rebuild;
use crate::assessments::{
    checked_wal, evacuation, far_standbys, health, lease, pause, service, streaming, zone_survival,
};
use crate::memory::Memory;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, EpochConfig, EpochReason, HistoryEntry, MemberRecord, SyncSet,
};
use pgstead_types::report::PrimarySeen;
use pgstead_types::spec::Durability;
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId, Position, Step, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// After more than this many attempts to promote the chosen leader, the controller opens another election.
const ATTEMPTS_MAX: u32 = 3;
/// The number of failed promotions that the controller remembers. The delay between elections has stopped growing by then.
const FAILED_KEPT: usize = 8;
/// This many epochs in a row that ended unconfirmed are an error. One is usual, if the new leader's only standby has diverged.
const UNCONFIRMED_ERROR: usize = 2;

pub(crate) fn await_promotion(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
) -> Plan {
    let began = memory.phase_began(cluster, observed.now);
    let Some(config) = cluster.config() else { return Plan::default() };
    let Some(member) = cluster.members.get(&leader) else { return Plan::default() };
    let fresh = observed.fresh(cluster, leader, policy);
    if let Some(primary) = fresh.and_then(|report| report.as_primary())
        && primary.epoch == Some(cluster.epoch)
        && primary.timeline == config.timeline
    {
        let identity = fresh.and_then(|report| report.identity());
        return match identity {
            Some(identity) => Plan::change(ClusterChange::NotePromotion {
                epoch: cluster.epoch,
                timeline: primary.timeline,
                // The parent of a cluster's first promoted timeline is the one that `initdb` created or, in a fork, the source cluster's.
                parent: match cluster.begins() {
                    true => primary.parent.unwrap_or(pgstead_types::Timeline(1)),
                    false => config.start.timeline.max(pgstead_types::Timeline(1)),
                },
                fork_lsn: primary.fork_lsn,
                end_of_recovery: primary.end_of_recovery,
                system_identifier: identity.system_identifier.clone(),
            }),
            None => Plan::default(),
        };
    }
    // In a new cluster no other member has data yet, so a slow or unreachable first leader is not replaced.
    let first = cluster.begins();
    let need = if first { Need::Spare } else { need_of(cluster, observed, policy, leader) };
    // The time in which a needed leader is out of reach, or starts again after its lease, does not count against its promotion.
    let starts = is_starting(cluster, observed, policy, leader) && observed.now < began + policy.recovery_patience;
    let is_awaited = need != Need::Spare && (fresh.is_none() || starts);
    let standby = fresh.and_then(|report| report.as_standby());
    let progressed = standby.map_or(began, |standby| memory.note_replay(cluster.epoch, standby.replayed, observed.now));
    let deadline = memory.starts.note(is_awaited, observed.now).max(began).max(progressed) + policy.promotion_deadline;
    let spent = fresh
        .and_then(|report| report.as_standby()?.position)
        .is_some_and(|position| position.timeline >= config.timeline);
    // A current standby can fetch the last records, and be promoted sooner. That is tried once, and not for the target of a switchover.
    let replay_deadline = (cluster.configs.len() == 2
        && cluster.switchover.is_none()
        && !config.asynchronous
        && pause::kept_leader(cluster, observed).is_none()
        && service::is_far_behind(cluster, observed, leader))
    .then_some(began + policy.cut_patience);
    let why = match fresh {
        None if first => None,
        None => match observed.presence(member.node, policy) {
            Presence::Doubtful { until } => {
                return Plan::wait(waiting(cluster, leader, "its node has not been heard for a moment")).until(until);
            }
            Presence::Gone | Presence::Silent { .. }
                if let Some(plan) = change_leader::await_return(
                    cluster,
                    observed,
                    policy,
                    memory,
                    (leader, need),
                    EpochReason::NodeSilent,
                ) =>
            {
                return plan;
            }
            _ => Some("its node is gone"),
        },
        Some(report) => {
            let failed = report.working.as_ref().is_some_and(|working| {
                matches!(working.step, Step::Promote | Step::PreparePromotion) && working.attempt > ATTEMPTS_MAX
            });
            if spent {
                Some("it was promoted but has since stopped")
            } else if standby.is_some_and(|standby| standby.replay_reaches(config.start) == Some(false)) {
                Some("its WAL is damaged")
            } else if failed {
                Some("its promotion failed repeatedly")
            } else if observed.now >= deadline && !first {
                Some("it took too long")
            } else if replay_deadline.is_some_and(|at| observed.now >= at) {
                Some("it is far behind in replay")
            } else {
                None
            }
        }
    };
    match why {
        None if first => Plan::wait(waiting(cluster, leader, "it is being made")),
        None if standby.is_some_and(is_replaying) => {
            Plan::wait(waiting(cluster, leader, "it replays its WAL before its promotion"))
                .until(replay_deadline.unwrap_or(deadline))
        }
        None => Plan::wait(waiting(cluster, leader, "it is being promoted")).until(deadline),
        Some(why) => {
            let finding = waiting(cluster, leader, why);
            if fresh.is_some()
                && let Some(until) = another_attempt_from(cluster, observed, memory)
            {
                let text = "promotions keep failing; the delay before the next election grows each time";
                let again = Finding::error(FindingCode::PromotionsFail, text).on_cluster(cluster.id);
                return Plan::wait(finding).with(again).until(until);
            }
            // A leader that was promoted has a timeline of its own, and could follow another only after a rebuild.
            let may_retry =
                memory.failed.len() <= change_leader::RESTARTS_MAX || was_stopped_by_lease(cluster, observed, leader);
            let preferred = (spent && need != Need::Spare && may_retry).then_some(leader);
            new_epoch::begin(cluster, observed, policy, EpochReason::PromotionFailed, preferred).with(finding)
        }
    }
}

/// The time of the next election after a failed promotion. The first failure has no delay. Each further one doubles it until an epoch is
/// confirmed.
fn another_attempt_from(cluster: &ClusterRecord, observed: &Observed, memory: &mut Memory) -> Option<Tick> {
    let failed = *memory.failed.entry(cluster.epoch).or_insert(observed.now);
    let earlier = memory.failed.len() - 1;
    if memory.failed.len() > FAILED_KEPT {
        memory.failed.pop_first();
    }
    let wait = Duration::from_millis(500) * (1u32 << earlier.min(6));
    let until = failed + wait;
    (earlier > 0 && observed.now < until).then_some(until)
}

/// The finding for a cluster whose epochs keep ending before they admit clients. The record counts them, so a new controller knows too.
pub(crate) fn unconfirmed_epochs(cluster: &ClusterRecord) -> Option<Finding> {
    let ended = || cluster.configs.iter().skip(1).filter(|config| config.epoch < cluster.epoch);
    let count = Some(ended().count()).filter(|count| *count >= UNCONFIRMED_ERROR)?;
    let leaders = cluster.members.values().filter(|member| ended().any(|config| config.leader.member == member.id));
    let leaders: Vec<&str> = leaders.map(|member| member.name.as_str()).collect();
    let name = &cluster.spec.name;
    let alone = match cluster.spec.durability {
        Durability::Strict => {
            format!(". To admit clients without a standby, run `pgstead cluster update {name} --durability available`")
        }
        Durability::Available | Durability::Asynchronous => String::new(),
    };
    let text = format!(
        "{count} epochs in a row have ended before they admitted clients, under {}. `pgstead events --cluster {name}` says why each \
         ended: look for members that crash or start slowly, and for broken lines{alone}",
        leaders.join(" and ")
    );
    Some(Finding::error(FindingCode::EpochsUnconfirmed, text).on_cluster(cluster.id))
}

fn waiting(cluster: &ClusterRecord, leader: MemberId, why: &str) -> Finding {
    let name = cluster.members.get(&leader).map_or("?", |member| member.name.as_str());
    Finding::info(FindingCode::AwaitingPromotion, format!("{name} is chosen for epoch {}: {why}", cluster.epoch))
        .on_cluster(cluster.id)
        .on_member(leader)
}

pub(crate) fn await_confirmation(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
) -> Plan {
    let primary = match leader_seen(cluster, observed, policy, memory, leader) {
        LeaderSeen::Runs(primary) => primary,
        LeaderSeen::Unsure { until, finding } => {
            memory.set.interrupted();
            let plan = Plan::wait(finding);
            return until.map_or(plan.clone(), |until| plan.until(until));
        }
        LeaderSeen::Lost { reason, finding } => {
            memory.set.interrupted();
            return change_leader::after_loss(cluster, observed, policy, memory, leader, reason, finding);
        }
    };
    let (Some(config), Some(promotion)) = (cluster.config(), cluster.promotion()) else { return Plan::default() };
    // No client has been admitted yet, so a member that has returned with more acknowledged WAL can still lead instead.
    let own = Position { timeline: config.timeline, lsn: primary.flushed };
    if checked_wal::lacks(cluster, observed, own).is_some() {
        return new_epoch::begin(cluster, observed, policy, EpochReason::PromotionFailed, None).with(waiting(
            cluster,
            leader,
            "it lacks acknowledged WAL that another member had",
        ));
    }
    // If the spec has become asynchronous, the controller stops waiting for standbys to confirm this epoch. It opens an asynchronous epoch,
    // which needs no standby for its confirmation.
    if cluster.spec.is_asynchronous()
        && let Some(plan) = new_epoch::switch_sync_mode(cluster, observed, policy, primary, leader)
        && plan.change.is_some()
    {
        return plan;
    }
    let flushed = flushed_past(cluster, observed, policy, primary, promotion);
    if flushed >= usize::from(config.sync_set.needed) {
        memory.cut = None;
        memory.set.interrupted();
        return Plan::change(ClusterChange::Confirm { epoch: cluster.epoch });
    }
    let cut = isolated_leader::unconfirmed(cluster, observed, policy, memory, leader, primary).unwrap_or_default();
    if cut.change.is_some() || !cut.findings.is_empty() {
        return cut;
    }
    let degrades = degrade(cluster, observed, policy, memory, primary, promotion);
    if degrades.change.is_some() || !degrades.findings.is_empty() {
        return degrades;
    }
    let plan = replace_sync_set(cluster, observed, policy, memory, leader, config);
    let plan = plan.unwrap_or_else(|| awaiting_confirmation(cluster, observed, policy, config, flushed, leader));
    let plan = plan.or_else(|| super::extras::Standbys { cluster, observed, policy, primary, leader }.fill_in());
    match cut.wake_at.into_iter().chain(degrades.wake_at).min() {
        Some(at) if plan.change.is_none() => plan.until(at),
        _ => plan,
    }
}

/// With durability `available`, shrinks an unconfirmed sync set after `degrade_after` to the standbys that have flushed the end of
/// recovery. It does not wait for standbys that were lost with the old leader's zone or region.
/// This is safe: the epoch has acknowledged nothing, and its leader has all earlier commits.
/// If reachable standbys cannot connect to this leader, another leader is tried first.
fn degrade(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    primary: &PrimarySeen,
    promotion: &HistoryEntry,
) -> Plan {
    let Some(config) = cluster.config().filter(|_| !lease::is_asynchronous(cluster)) else { return Plan::default() };
    let leader = config.leader.member;
    if !sync_set::may_degrade(cluster, observed, leader) {
        return Plan::default();
    }
    let until = memory.set.short_since(cluster.epoch, observed) + policy.degrade_after;
    if observed.now < until && !zone_survival::has_lost_every_acknowledger(cluster, observed, policy) {
        return Plan::default().until(until);
    }
    if let Some(plan) =
        isolated_leader::fail_over_instead_of_degrading(cluster, observed, policy, memory, leader, primary)
    {
        return plan;
    }
    let loaded = config.loaded();
    let has_it =
        |incarnation: &&Incarnation| streaming::flushed_past(primary, **incarnation, promotion.end_of_recovery);
    let members: BTreeSet<Incarnation> = loaded.members.iter().filter(has_it).copied().collect();
    let set = SyncSet { needed: u8::try_from(members.len()).unwrap_or(u8::MAX), members };
    if set == *loaded || (set.needed == 0 && !sync_set::enforces_lease(cluster, observed, policy, leader)) {
        return Plan::default();
    }
    Plan::change(ClusterChange::SetSyncSet { epoch: cluster.epoch, set })
}

fn awaiting_confirmation(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    config: &EpochConfig,
    flushed: usize,
    leader: MemberId,
) -> Plan {
    let replays = |member: &&MemberRecord| {
        config.sync_set.members.contains(&member.current()) && must_replay_first(cluster, observed, policy, member.id)
    };
    let why = match cluster.members.values().find(replays) {
        Some(member) => format!("; {} can stream only when it has replayed its own WAL", member.name),
        None => zone_survival::advice_if_set_is_lost(cluster, observed, policy).to_string(),
    };
    let text = format!(
        "epoch {} has {flushed} of {} acknowledgements that it needs before clients are let in{why}",
        cluster.epoch, config.sync_set.needed,
    );
    Plan::wait(Finding::info(FindingCode::AwaitingConfirmation, text).on_cluster(cluster.id).on_member(leader))
}

pub(super) fn must_replay_first(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: MemberId,
) -> bool {
    let standby = observed.fresh(cluster, member, policy).and_then(|report| report.as_standby());
    standby.is_some_and(|standby| standby.receiver.is_none() && is_replaying(standby))
}

/// Opens another epoch for the same leader if its sync set cannot confirm, because members are unreachable, far behind in replay or
/// need a rebuild. Clients are held meanwhile, so the usual delay between rebuilds does not apply.
fn replace_sync_set(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
    config: &EpochConfig,
) -> Option<Plan> {
    let needed = usize::from(config.sync_set.needed);
    let (mut broken, mut away) = (Vec::new(), 0);
    for incarnation in &config.sync_set.members {
        let member = cluster.members.get(&incarnation.member).filter(|member| member.current() == *incarnation)?;
        match why_rebuild(cluster, observed, policy, member) {
            Some(why) => broken.push((member, why)),
            None => {
                let is_absent = observed.fresh(cluster, member.id, policy).is_none() || cluster.is_stopped(member.id);
                away += usize::from(is_absent || must_replay_first(cluster, observed, policy, member.id));
            }
        }
    }
    if config.sync_set.members.len() - broken.len() - away >= needed {
        return None;
    }
    // Unreachable standbys get some time to return. Standbys that need a rebuild will not recover, and are not waited for.
    let until = memory.phase_began(cluster, observed.now) + policy.cut_patience;
    let waits = config.sync_set.members.len() - broken.len() >= needed && observed.now < until;
    if let Some((member, why)) = broken.first() {
        if let Some(finding) = health::no_good_source(cluster, observed, leader, member) {
            let other = change_leader::replace_unhealthy(cluster, observed, policy, memory, leader);
            return Some(other.unwrap_or_else(|| Plan::wait(finding)));
        }
        if waits {
            return Some(Plan::wait(set_away(cluster)).until(until));
        }
        for (member, _) in &broken {
            health::note_rebuild(cluster, policy, memory, member, observed.now);
        }
        return Some(leave_set(cluster, observed, policy, member, leader, why));
    }
    // If other reachable standbys can replace the unreachable ones, the next epoch gets a sync set of them.
    let is_reachable = |member: &MemberRecord| {
        observed.fresh(cluster, member.id, policy).is_some_and(|report| {
            report.incarnation() == Some(member.current())
                && !must_replay_first(cluster, observed, policy, member.id)
                && report.as_standby().and_then(|standby| standby.position).and_then(|at| cluster.may_follow(at))
                    == Some(true)
        })
    };
    let neighbours = observed.neighbours(cluster, leader);
    let could_count = |member: &MemberRecord| member.id != leader && !neighbours.contains(&member.id);
    // If a standby of the set is not expected back, or still replays, one that needs a rebuild must help out. Only an election can order
    // that before the confirmation. A cluster with a surplus member can spare a copy, and does not wait that long. That is the case after
    // an extra standby has filled in, which has diverged if it received more of the old leader's WAL than the new leader did.
    let is_given_up = |incarnation: &Incarnation| {
        cluster.members.get(&incarnation.member).is_some_and(|member| {
            evacuation::is_given_up(cluster, member, observed, policy)
                || (cluster.members_surplus() > 0 && evacuation::is_lost(cluster, member, observed, policy))
        })
    };
    let is_rebuilt_instead = |member: &MemberRecord| {
        config
            .sync_set
            .members
            .iter()
            .any(|one| is_given_up(one) || must_replay_first(cluster, observed, policy, one.member))
            && why_rebuild(cluster, observed, policy, member).is_some()
            && health::no_good_source(cluster, observed, leader, member).is_none()
    };
    let can_replace =
        |member: &&MemberRecord| could_count(member) && (is_reachable(member) || is_rebuilt_instead(member));
    let reachable = cluster.members.values().filter(can_replace).count();
    (reachable >= needed).then(|| match waits {
        true => Plan::wait(set_away(cluster)).until(until),
        false => new_epoch::begin(cluster, observed, policy, EpochReason::SyncSetChange, Some(leader))
            .with(set_away(cluster)),
    })
}

fn set_away(cluster: &ClusterRecord) -> Finding {
    let text = "too few members of the sync set can confirm the epoch, because they are unreachable or behind in replay; other \
         members will replace them soon";
    Finding::warning(FindingCode::SyncSetAway, text).on_cluster(cluster.id)
}

/// The number of standbys in the sync set that have flushed the end of recovery. Several WAL senders with one name count once.
fn flushed_past(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    primary: &PrimarySeen,
    promotion: &HistoryEntry,
) -> usize {
    let Some(config) = cluster.config() else { return 0 };
    let has_flushed = |standby: &&Incarnation| {
        streaming::flushed_past(primary, **standby, promotion.end_of_recovery)
            || far_standbys::reports_promotion(cluster, observed, policy, **standby, promotion)
    };
    config.sync_set.members.iter().filter(has_flushed).count()
}
