//! The controller's work in a confirmed epoch: watch the leader, rebuild broken standbys, maintain the sync set, and run requested
//! operations.

use super::by_hand;
use super::extras::Standbys;
use super::new_epoch::leave_set;
use super::{
    cascade, change_leader, deletion, hanging_commits, move_member, move_sessions, new_epoch, pre_stop, remove_members,
    restart, roles_and_databases, scheduled_switchover, settings, sick_leader, switchover, sync_set,
};
use crate::assessments::leader_lost::{LeaderSeen, leader_seen};
use crate::assessments::pause;
use crate::assessments::rebuild::why_rebuild;
use crate::assessments::streaming::{acknowledging, streams};
use crate::assessments::{
    health, healthy_since, home_regions, lease, missing_software, service, slots, streaming, zone_survival,
};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochConfig, MemberRecord, Standing};
use pgstead_types::report::{ClientAccess, PrimarySeen};
use pgstead_types::spec::{Cascade, Durability};
use pgstead_types::{Finding, FindingCode, MemberId};
use std::collections::BTreeMap;

pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
) -> Plan {
    // A switchover is handled before the check for a lost leader in two cases: while it stops the leader on purpose, and when it must
    // record its failure because a member other than its target was elected.
    if let Some(switchover) = &cluster.switchover
        && match switchover.epoch == cluster.epoch {
            true => switchover.draining,
            false => switchover.to != leader,
        }
    {
        memory.set.interrupted();
        return switchover::plan(cluster, observed, policy, memory, switchover, leader, None);
    }
    if let Some(plan) =
        cluster.switchover.as_ref().and_then(|it| sick_leader::hurry_switchover(cluster, observed, policy, it))
    {
        return plan;
    }
    if let Some(change) = by_hand::before_all_else(cluster, observed, policy, memory) {
        return Plan::change(change);
    }
    let primary = match leader_seen(cluster, observed, policy, memory, leader) {
        LeaderSeen::Runs(primary) => primary,
        LeaderSeen::Unsure { until, finding } => {
            memory.set.interrupted();
            let change = cascade::without_gone_relays(cluster, observed, policy, leader);
            let plan = Plan { change, ..Plan::wait(finding) };
            let again = cascade::witnesses_from(cluster, observed, policy, leader);
            return until.into_iter().chain(again).fold(plan, Plan::until);
        }
        LeaderSeen::Lost { reason, finding } => {
            memory.set.interrupted();
            return change_leader::after_loss(cluster, observed, policy, memory, leader, reason, finding);
        }
    };
    let mut plan = sick_leader::replace_refusing(cluster, observed, policy, memory, (leader, primary))
        .or_else(|| under_running_leader(cluster, observed, policy, memory, primary, leader))
        .or_else(|| sick_leader::leave_slow_disk(cluster, observed, policy, memory, leader));
    plan.findings.extend(service::findings(cluster, observed, policy, leader));
    let plan = pre_stop::before_standby_stops(cluster, observed, policy, memory, plan);
    move_sessions::vacate_first(cluster, observed, policy, memory, primary, plan)
}

fn under_running_leader(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Plan {
    memory.failed.clear();
    healthy_since::note_healthy(cluster, observed, policy, memory);
    if let Some(plan) = change_leader::replace_unhealthy(cluster, observed, policy, memory, leader) {
        memory.set.interrupted();
        return plan;
    }
    // A switch between synchronous and asynchronous comes before the standbys' maintenance, because the sync set cannot change in place
    // meanwhile.
    let nothing_asked = cluster.switchover.is_none() && cluster.restart.is_none();
    let kind = new_epoch::switch_sync_mode(cluster, observed, policy, primary, leader).filter(|_| nothing_asked);
    let lacking = match kind {
        Some(plan) if plan.change.is_some() => return plan,
        Some(plan) => plan.findings,
        None => Vec::new(),
    };
    let standbys = Standbys { cluster, observed, policy, primary, leader };
    let mut plan = maintain_standbys(cluster, observed, policy, memory, primary, leader).or_else(|| standbys.fill_in());
    plan.findings.extend(health::findings(cluster, observed));
    let waits = hanging_commits::plan(cluster, observed, policy, &mut memory.commits, primary, leader);
    plan.findings.extend(waits.findings);
    plan = waits.wake_at.into_iter().fold(plan, Plan::until);
    plan.findings.extend(slots::findings(cluster, observed, policy, leader));
    plan.findings.extend(missing_software::findings(cluster, observed, policy));
    plan.findings.extend(lacking);
    plan.findings.extend(zone_survival::finding(cluster, observed));
    plan.findings.extend(super::never_leads::suspended(cluster));
    if !plan.settled() {
        return plan;
    }
    plan.findings.extend(lease::may_have_lost(cluster));
    for changing in
        [settings::plan(cluster, observed, policy), roles_and_databases::plan(cluster, observed, policy, leader)]
    {
        plan.findings.extend(changing.findings);
        if changing.change.is_some() {
            plan.change = changing.change;
            return plan;
        }
    }
    if let Some(switchover) = &cluster.switchover {
        let mut next = switchover::plan(cluster, observed, policy, memory, switchover, leader, Some(primary));
        next.findings.extend(plan.findings);
        return next;
    }
    if let Some(wanted) = &cluster.restart {
        let mut next = restart::plan(cluster, observed, policy, memory, wanted, leader, primary);
        next.findings.extend(plan.findings);
        return next;
    }
    plan = plan.or_else(|| by_hand::plan(cluster, observed, policy, memory, primary, leader));
    if !plan.settled() {
        return plan;
    }
    let is_streaming = |member: &MemberRecord| streaming::is_streaming(cluster, observed, policy, primary, member);
    let everyone_streams = cluster
        .members
        .values()
        .filter(|member| member.id != leader && !cluster.is_stopped(member.id))
        .all(is_streaming);
    let serves = everyone_streams && (primary.access == ClientAccess::Open || cluster.aside.is_some());
    let objects = roles_and_databases::are_created(cluster, observed, policy, leader);
    if let (Some(operation), true, Some(made)) = (cluster.creating, serves, &objects) {
        plan.ended = Some((operation, made.clone().err()));
        return plan;
    }
    let moved =
        remove_members::plan(cluster, observed, policy, memory, primary, leader).or_else(|| standbys.plan(memory));
    plan.findings.extend(moved.findings);
    if let Some(at) = moved.wake_at {
        plan = plan.until(at);
    }
    if moved.change.is_some() {
        plan.change = moved.change;
        return plan;
    }
    let removal = deletion::awaited_until(cluster, observed, policy, memory);
    plan = removal.into_iter().fold(plan, Plan::until);
    if let (Some(operation), Some(config)) = (cluster.updating, cluster.config())
        && removal.is_none()
        && config.target.is_none()
        && !zone_survival::counts_neighbours(cluster, observed)
        && remove_members::are_as_asked(cluster, primary)
        && home_regions::misplaced(cluster, observed).is_empty()
        && remove_members::volumes_are_as_asked(cluster, observed)
        && config.sync_set.needed == cluster.spec.needed()
        && config.asynchronous == cluster.spec.is_asynchronous()
        && (cluster.spec.cascade != Cascade::None || cluster.upstreams.is_empty())
        && settings::are_loaded(cluster, observed, policy)
        && let Some(made) = objects
    {
        plan.ended = Some((operation, made.err()));
        return plan;
    }
    if let Some(operation) = move_member::done(cluster).filter(|_| removal.is_none()) {
        plan.ended = Some((operation, None));
        return plan;
    }
    if let Some(planned) = cluster.planned.restart {
        let mut next = settings::planned_restart(cluster, observed, policy, planned);
        next.findings.extend(plan.findings);
        return next;
    }
    if let Some(scheduled) = &cluster.planned.scheduled {
        let mut next = scheduled_switchover::plan(cluster, observed, policy, scheduled);
        next.findings.extend(plan.findings);
        return next;
    }
    plan
}

fn maintain_standbys(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Plan {
    let Some(config) = cluster.config() else { return Plan::default() };
    let cascaded = cascade::wanted(cluster, observed, policy, memory, primary, leader);
    let spared = cascaded.keys().copied().collect();
    let mut plan = sync_set::plan(cluster, observed, policy, memory, primary, leader, &spared);
    if !plan.settled() {
        return plan;
    }
    plan.findings.extend(duplicate_senders(cluster, primary));
    let neighbours = observed.neighbours(cluster, leader);
    for member in cluster.members.values().filter(|member| member.id != leader && !cluster.stays_down(member.id)) {
        let in_set = config.sync_set.members.contains(&member.current());
        if member.standing == Standing::Leaving && !in_set {
            // A leaving member outside the sync set is not rebuilt, because no commit waits for it.
            continue;
        }
        if let Some(why) = why_rebuild(cluster, observed, policy, member) {
            if let Some(finding) = health::no_good_source(cluster, observed, leader, member) {
                plan.findings.push(finding);
                continue;
            }
            let commits_go_on = acknowledging(primary, config) >= usize::from(config.sync_set.needed);
            if let Some(finding) = pause::no_rebuild(cluster, member, &why).filter(|_| commits_go_on) {
                plan.findings.push(finding);
                continue;
            }
            let paused =
                || health::may_rebuild_from(cluster, policy, memory, member).filter(|from| *from > observed.now);
            // If no commit can be acknowledged without this standby, it is rebuilt at once, even if earlier rebuilds did not help.
            let is_needed = in_set && !commits_go_on;
            if let Some(from) = paused().filter(|_| !is_needed) {
                let text = format!("{} was made anew lately and is no better ({why}); it waits a while", member.name);
                plan = plan
                    .until(from)
                    .with(Finding::error(FindingCode::RebuiltInVain, text).on_cluster(cluster.id).on_member(member.id));
                continue;
            }
            if in_set && can_do_without(cluster, primary, config, member) {
                let text = format!("{} must be made anew ({why}) and leaves the sync set first", member.name);
                let finding = Finding::warning(FindingCode::LeavingSyncSet, text);
                plan.findings.push(finding.on_cluster(cluster.id).on_member(member.id));
                continue;
            }
            health::note_rebuild(cluster, policy, memory, member, observed.now);
            if !in_set {
                return Plan::change(ClusterChange::Rebuild {
                    member: member.id,
                    incarnation: cluster.next_incarnation(member),
                    why,
                });
            }
            return leave_set(cluster, observed, policy, member, leader, &why);
        }
        if !streaming::is_streaming(cluster, observed, policy, primary, member) {
            plan.findings.extend(health::cannot_be_copied(cluster, observed, policy, leader, member));
            let is_new_extra = cluster.is_extra(member.id) && member.standing == Standing::Joining;
            plan.findings.push(match is_new_extra && observed.fresh(cluster, member.id, policy).is_some() {
                true => Finding::info(
                    FindingCode::CatchingUp,
                    format!("{} is being copied as an extra standby", member.name),
                )
                .on_cluster(cluster.id)
                .on_member(member.id),
                false => cascade::not_streaming_finding(cluster, member),
            });
        } else if !in_set
            && !lease::is_asynchronous(cluster)
            && !spared.contains(&member.current())
            && !cluster.withdraws(member.id)
            && !neighbours.contains(&member.id)
        {
            let text =
                format!("{} is streaming but does not count in the sync set yet: it is catching up", member.name);
            plan.findings
                .push(Finding::info(FindingCode::CatchingUp, text).on_cluster(cluster.id).on_member(member.id));
        }
    }
    let feeding = cascade::plan(cluster, observed, policy, memory, &cascaded);
    plan.change = feeding.change;
    match feeding.wake_at {
        Some(at) => plan.until(at),
        None => plan,
    }
}

/// Whether a broken standby can leave the sync set without an election: enough others stream, or durability `available` will degrade the
/// set.
fn can_do_without(cluster: &ClusterRecord, primary: &PrimarySeen, config: &EpochConfig, broken: &MemberRecord) -> bool {
    let others =
        config.loaded().members.iter().filter(|incarnation| incarnation.member != broken.id).filter(|incarnation| {
            cluster
                .members
                .get(&incarnation.member)
                .is_some_and(|member| member.current() == **incarnation && streams(primary, member))
        });
    cluster.spec.durability == Durability::Available || others.count() >= usize::from(config.loaded().needed)
}

/// Reports WAL senders that share a member's `application_name`. Only one of them can be that member.
fn duplicate_senders(cluster: &ClusterRecord, primary: &PrimarySeen) -> Vec<Finding> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for sender in &primary.senders {
        *counts.entry(sender.name.as_str()).or_default() += 1;
    }
    let strange = |name: &str, count: usize| {
        count > 1 && cluster.members.values().any(|member| member.current().to_string() == name)
    };
    let doubled = counts.into_iter().filter(|(name, count)| strange(name, *count));
    doubled
        .map(|(name, count)| {
            let text = format!("{count} WAL senders use the name {name}; only one can be that member");
            Finding::error(FindingCode::DoubledSender, text).on_cluster(cluster.id)
        })
        .collect()
}
