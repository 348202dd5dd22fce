//! Lists everything that blocks a switchover, as findings. The operator can overrule warnings but not errors. Other findings only inform.

use super::switchover::LAG_MAX;
use crate::assessments::pause::resume_hint;
use crate::assessments::planned_stop::{AfterSwitchover, after_switchover};
use crate::assessments::promises::could_promise;
use crate::assessments::streaming::streams;
use crate::assessments::{checked_wal, home_regions, lease, missing_software, service, slots, streaming};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle, MemberRecord, Request, Standing};
use pgstead_types::report::PrimarySeen;
use pgstead_types::report::service::SLOW_FLUSH;
use pgstead_types::{Bytes, Finding, FindingCode, Incarnation, MemberId, Severity, Trouble};
use std::collections::BTreeSet;

/// The source and target of a possible switchover, and the findings that block it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct SwitchoverCheck {
    pub from: Option<MemberId>,
    /// The requested target, or otherwise the standby with the least lag. `None` if no standby can take over.
    pub to: Option<MemberId>,
    /// How far the target is behind the leader, if that is known.
    pub lag: Option<Bytes>,
    pub findings: Vec<Finding>,
}

impl SwitchoverCheck {
    /// Whether the leader is left without its help. It need not be asked for its sessions then.
    pub fn leaves_sick_leader(&self) -> bool {
        self.findings.iter().any(|finding| finding.code == FindingCode::LeaderUnwell)
    }

    /// Whether the switchover can begin now. `overrule` says whether warnings are ignored.
    pub fn is_clear(&self, overrule: Overrule) -> bool {
        self.blockers(overrule).next().is_none()
    }

    /// Whether all obstacles may clear within seconds, so that it is worth checking again soon.
    pub fn may_pass(&self, overrule: Overrule) -> bool {
        self.blockers(overrule).all(|finding| TRANSIENT_CODES.contains(&finding.code))
    }

    pub(super) fn blockers(&self, overrule: Overrule) -> impl Iterator<Item = &Finding> {
        let gravest = match overrule {
            Overrule::Nothing => Severity::Warning,
            Overrule::Warnings => Severity::Error,
        };
        self.findings.iter().filter(move |finding| finding.severity >= gravest)
    }
}

/// The findings that often clear within seconds, for example when a standby has just begun to stream or a report is in transit.
const TRANSIENT_CODES: &[FindingCode] = &[
    FindingCode::LeaderNotSeen,
    FindingCode::NoLeader,
    FindingCode::NoSpare,
    FindingCode::NoTarget,
    FindingCode::SessionsUnknown,
    FindingCode::SlotsJustMade,
    FindingCode::TargetAway,
    FindingCode::TargetBusy,
    FindingCode::TargetDoesNotCount,
    FindingCode::TargetLags,
    FindingCode::TargetNotStreaming,
    FindingCode::TargetReplayLags,
    FindingCode::TooFewMembers,
];

/// The findings that the operator has chosen to ignore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overrule {
    Nothing,
    Warnings,
}

/// The leader's Postgres, if a fresh report shows it as the primary of the current epoch.
fn leading<'a>(cluster: &ClusterRecord, observed: &'a Observed, policy: &Policy) -> Option<&'a PrimarySeen> {
    let leader = cluster.leadership.leader()?;
    let report = observed.fresh(cluster, leader, policy)?;
    report.as_primary().filter(|primary| primary.epoch == Some(cluster.epoch))
}

/// How far a direct standby's flush LSN is behind the leader's.
fn lag(primary: &PrimarySeen, member: &MemberRecord) -> Option<Bytes> {
    let sender = primary.senders.iter().find(|sender| sender.incarnation == Some(member.current()))?;
    Some(primary.flushed.bytes_since(sender.flushed?))
}

/// WAL that a standby has on disk and has not replayed. Its promotion has to replay all of it first.
fn unreplayed(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId) -> Option<Bytes> {
    let standby = observed.fresh(cluster, member, policy)?.as_standby()?;
    Some(standby.position?.lsn.bytes_since(standby.replayed))
}

/// How far a cascaded standby is behind the leader.
fn cascaded_lag(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    primary: &PrimarySeen,
    member: &MemberRecord,
) -> Option<Bytes> {
    cluster.relay_of(member.id)?;
    let standby = observed.fresh(cluster, member.id, policy)?.as_standby()?;
    let is_streaming = streaming::is_streaming(cluster, observed, policy, primary, member);
    let position = standby.position.filter(|_| is_streaming)?;
    Some(primary.flushed.bytes_since(position.lsn))
}

fn why_sick(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<&'static str> {
    service::why_sick(cluster, observed, policy, cluster.leadership.leader().filter(|_| cluster.is_confirmed())?)
}

/// How far a standby is behind the standby with the most WAL. `None` unless it is on the leader's timeline.
fn behind_others(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId) -> Option<Bytes> {
    let timeline = cluster.config()?.timeline;
    let end = |member: MemberId| {
        let position = observed.fresh(cluster, member, policy)?.as_standby()?.position?;
        (position.timeline == timeline).then_some(position.lsn)
    };
    Some(cluster.members.keys().copied().filter_map(end).max()?.bytes_since(end(member)?))
}

/// The standby that could take over soonest in a switchover. Among those that are close enough, the best home region comes first.
pub fn closest_standby(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<MemberId> {
    let leader = cluster.leadership.leader();
    // The senders of a sick leader may be unknown, or may have ended. The standbys' own positions count then.
    let is_sick = why_sick(cluster, observed, policy).is_some();
    let primary = leading(cluster, observed, policy).filter(|_| !is_sick);
    let lag = |member: &MemberRecord| match primary {
        Some(primary) => lag(primary, member).filter(|_| streams(primary, member)),
        None if is_sick => behind_others(cluster, observed, policy, member.id),
        None => None,
    };
    let standbys = cluster.full_members().filter(|member| {
        Some(member.id) != leader && member.standing != Standing::Leaving && !cluster.withdraws(member.id)
    });
    let standbys = standbys.filter(|member| !cluster.never_leads(member.id));
    let unfit = missing_software::passed_over(cluster, observed);
    let replay_lags = |id| unreplayed(cluster, observed, policy, id).is_some_and(|bytes| bytes > LAG_MAX);
    let ranked = standbys.filter_map(|member| {
        let lag = lag(member)?;
        let home = (lag > LAG_MAX, home_regions::preference(cluster, observed, member));
        Some((unfit.contains(&member.id), replay_lags(member.id), home, lag, member.id))
    });
    ranked.min().map(|(.., id)| id)
}

pub fn check_switchover(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    to: Option<MemberId>,
) -> SwitchoverCheck {
    let mut check = SwitchoverCheck {
        from: cluster.leadership.leader().filter(|_| cluster.is_confirmed()),
        to: to.or_else(|| closest_standby(cluster, observed, policy)),
        lag: None,
        findings: Vec::new(),
    };
    let findings = &mut check.findings;
    let mut block = |code: FindingCode, text: String| findings.push(Finding::error(code, text).on_cluster(cluster.id));
    match cluster.check_free(Request::ChangeLeader) {
        Ok(()) => {}
        Err(why) if cluster.lifecycle != Lifecycle::Active => block(FindingCode::BeingDeleted, why.to_string()),
        Err(why) => block(FindingCode::OtherOperation, why.to_string()),
    }
    if cluster.creating.is_some() {
        block(FindingCode::OtherOperation, "the cluster is still being created".into());
    }
    match &cluster.leadership {
        Leadership::Confirmed { .. } => {}
        Leadership::Following { .. } | Leadership::Sealed { .. } => {
            block(
                FindingCode::NoLeader,
                "the cluster serves only reads and has no leader; pgstead chooses its head".into(),
            );
        }
        _ => block(
            FindingCode::NoLeader,
            format!(
                "the cluster has no confirmed leader now; it is already changing its leader{}",
                resume_hint(cluster, observed)
            ),
        ),
    }
    let sickness = why_sick(cluster, observed, policy);
    let primary = leading(cluster, observed, policy);
    // Without the leader's help, only the standbys' promises can show that they have all its commits.
    let is_left = sickness.is_some()
        && check.from.is_some_and(|leader| service::can_do_without(cluster, observed, policy, leader));
    if let (Some(leader), None, false) = (check.from, primary, is_left) {
        let name = name(cluster, leader);
        block(
            FindingCode::LeaderNotSeen,
            format!(
                "the leader {name} is not known to be running, so it cannot be stopped cleanly{}",
                resume_hint(cluster, observed)
            ),
        );
    }
    if let (1, Some(leader)) = (cluster.members.len(), check.from) {
        let text = format!("{} is the only member, so there is no standby to take over", name(cluster, leader));
        block(FindingCode::LeadsAlready, text);
        return check;
    }
    let Some(member) = check.to.and_then(|to| cluster.members.get(&to)) else {
        let text = match check.to {
            Some(to) => format!("{to} is no member of the cluster"),
            None if cluster.members.keys().any(|id| cluster.never_leads(*id)) => {
                "no standby that may lead streams from the leader, so none could take over".into()
            }
            None => "no standby streams from the leader, so none could take over".into(),
        };
        block(FindingCode::NoTarget, text);
        return check;
    };
    if check.from == Some(member.id) {
        block(FindingCode::LeadsAlready, format!("{} leads already", member.name));
        return check;
    }
    if cluster.is_extra(member.id) {
        let duty = cluster.duty(member.id).in_words();
        block(
            FindingCode::TargetIsExtra,
            format!("{} is a {duty}, and does not lead; choose a full member", member.name),
        );
    }
    if cluster.never_leads(member.id) {
        block(
            FindingCode::TargetNeverLeads,
            format!("{} never leads, by a rule of hosts; choose another member", member.name),
        );
    }
    if cluster.withdraws(member.id) {
        let why = match cluster.member_operation(member.id) {
            _ if cluster.is_stopped(member.id) => "is stopped".to_string(),
            Some(task) if !cluster.is_away(member.id) => format!("has a {} under way", task.action.noun()),
            _ => "is on a host that is in maintenance or shuts down".to_string(),
        };
        block(FindingCode::TargetLeaves, format!("{} {why}; choose another one", member.name));
    }
    if member.standing == Standing::Leaving {
        block(FindingCode::TargetLeaves, format!("{} is leaving the cluster; choose another one", member.name));
    }
    if let (Some(why), Some(leader)) = (sickness, check.from) {
        let text =
            format!("{} is left without a checkpoint, because {why}; its sessions may end", name(cluster, leader));
        check.findings.push(Finding::info(FindingCode::LeaderUnwell, text).on_cluster(cluster.id));
    }
    target(cluster, observed, policy, member, primary.filter(|_| !is_left), &mut check);
    promises(cluster, observed, policy, member, &mut check);
    check
}

fn name(cluster: &ClusterRecord, member: MemberId) -> String {
    cluster.members.get(&member).map_or_else(|| member.to_string(), |member| member.name.clone())
}

/// Adds the findings about the switchover's target.
fn target(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
    primary: Option<&PrimarySeen>,
    check: &mut SwitchoverCheck,
) {
    let about = |finding: Finding| finding.on_cluster(cluster.id).on_member(member.id).on_node(member.node);
    let Some(report) = observed.fresh(cluster, member.id, policy) else {
        let text = format!("the node of {} does not answer", member.name);
        check.findings.push(about(Finding::error(FindingCode::TargetAway, text)));
        return;
    };
    if report.troubles.iter().any(|trouble| matches!(trouble, Trouble::PoolFull { .. })) {
        let text = format!("the pool that {} is on has little room left, so it would not be elected", member.name);
        check.findings.push(about(Finding::error(FindingCode::TargetOnFullPool, text)));
    }
    if let Some(primary) = primary {
        check.lag = lag(primary, member).or_else(|| cascaded_lag(cluster, observed, policy, primary, member));
        match check.lag {
            None => {
                let source = cluster.relay_of(member.id).map(|relay| name(cluster, relay));
                let text =
                    format!("{} does not stream from {}", member.name, source.as_deref().unwrap_or("the leader"));
                check.findings.push(about(Finding::error(FindingCode::TargetNotStreaming, text)));
            }
            Some(_) if cluster.relay_of(member.id).is_none() && !streams(primary, member) => {
                let text = format!("{} is catching up and does not stream yet", member.name);
                check.findings.push(about(Finding::error(FindingCode::TargetNotStreaming, text)));
            }
            Some(lag) if lag > LAG_MAX => {
                let text = format!("{} is {lag} behind; more than {LAG_MAX} would keep clients waiting", member.name);
                check.findings.push(about(Finding::error(FindingCode::TargetLags, text)));
            }
            Some(_) => {}
        }
    }
    if let Some(bytes) = unreplayed(cluster, observed, policy, member.id).filter(|bytes| *bytes > LAG_MAX) {
        let text = format!("{} has {bytes} of WAL to replay, and clients would wait until it has done so", member.name);
        check.findings.push(about(Finding::warning(FindingCode::TargetReplayLags, text)));
    }
    if let Some(relay) = cluster.relay_of(member.id) {
        // Any planned operation reconnects a cascaded standby to the leader. It joins the sync set before the leader stops.
        let text =
            format!("{} streams from {} and is first reconnected to the leader", member.name, name(cluster, relay));
        check.findings.push(about(Finding::info(FindingCode::TargetIsFed, text)));
    } else if !cluster.config().is_some_and(|config| {
        // An asynchronous cluster has no sync set to join. Its leader stops cleanly, so the target receives all WAL.
        config.asynchronous
            || config.sync_set.members.contains(&member.current())
            || observed.neighbours(cluster, config.leader.member).contains(&member.id)
    }) {
        let text = format!("{} does not count in the sync set yet", member.name);
        check.findings.push(about(Finding::warning(FindingCode::TargetDoesNotCount, text)));
    }
    let lacking = slots::lacking(cluster, observed, policy, member.id);
    if !lacking.is_empty() {
        let text = format!(
            "{} has no complete copy of the logical slots {}: their consumers would have to start over; a copy is complete once the \
             consumer has moved the slot past where the copy began",
            member.name,
            lacking.join(", ")
        );
        check.findings.push(about(Finding::warning(FindingCode::TargetLacksSlots, text)));
    }
    if let Some(lacking) = missing_software::named(cluster, observed, member.id) {
        let text = format!(
            "the host of {} lacks software that the cluster uses: {lacking}; queries or logins that need it would \
             fail after the switchover",
            member.name
        );
        check.findings.push(about(Finding::warning(FindingCode::TargetLacksSoftware, text)));
    }
    if let Some(range) = checked_wal::damage(cluster, observed, member.id) {
        let text = format!("{} cannot replay its WAL {range}", member.name);
        check.findings.push(about(Finding::error(FindingCode::WalDamaged, text)));
    }
    // A symptom that the leader has too makes the target no worse.
    if let Some(of_leader) = check.from.and_then(|leader| service::of(cluster, observed, policy, leader)) {
        let slow = service::slow_finding(cluster, member, &report.service)
            .filter(|_| !of_leader.flushes_slower_than(SLOW_FLUSH));
        let refuses = service::standby_finding(cluster, member, &report.service).filter(|_| of_leader.logins_work());
        check.findings.extend(slow.into_iter().chain(refuses));
    }
    if let Some(working) = &report.working {
        let text = format!("{} is busy: {}", member.name, working.step);
        check.findings.push(about(Finding::warning(FindingCode::TargetBusy, text)));
    }
    // Warnings and errors from the target's own node block the switchover too. Informational findings do not.
    let of_leader = cluster.leadership.leader().and_then(|leader| observed.last(cluster, leader));
    let of_leader = of_leader.map_or(&[][..], |report| &report.findings);
    let own = report.findings.iter().filter(|finding| speaks_against_target(finding, of_leader));
    check.findings.extend(own.cloned().map(about));
}

/// Whether a finding from the target's node makes it a worse leader than the present one, whose findings are `of_leader`.
fn speaks_against_target(finding: &Finding, of_leader: &[Finding]) -> bool {
    match finding.code {
        // Findings about the spec's memory and CPU limits do not keep a switchover's target from leading.
        FindingCode::MemoryLimitNotApplied | FindingCode::MemoryExhausted | FindingCode::CpuLimitNotApplied => false,
        // A drain or a restart must not wait for a host that is only a little slower.
        FindingCode::HugePagesMissing => false,
        FindingCode::CollationChanged => !of_leader.iter().any(|other| other.code == finding.code),
        _ => finding.severity >= Severity::Warning,
    }
}

/// Checks that enough members are reachable for the switchover's election and for commits afterwards, even if the old leader fails on the
/// way.
fn promises(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
    check: &mut SwitchoverCheck,
) {
    let reachable = could_promise(cluster, observed, policy);
    let after = after_switchover(cluster, observed, policy, member, cluster.spec.needed().into());
    if let AfterSwitchover::Wait(text) = after {
        check.findings.push(Finding::error(FindingCode::TooFewMembers, text).on_cluster(cluster.id));
        return;
    }
    let without: BTreeSet<Incarnation> =
        reachable.iter().copied().filter(|incarnation| Some(incarnation.member) != check.from).collect();
    if lease::could_elect(cluster, &without).is_err() {
        let text = "if the leader were lost on the way, too few others are here to elect anyone until it is back";
        let alone = cluster.full_members().count() <= 2;
        // A cluster of two can never elect a leader if the old one is lost during a switchover. The finding then only informs, or it would
        // block every switchover.
        let finding = if alone {
            Finding::info(FindingCode::NoSpare, text)
        } else {
            Finding::warning(FindingCode::NoSpare, text)
        };
        check.findings.push(finding.on_cluster(cluster.id));
    } else if let AfterSwitchover::NeedOldLeader(down) = after {
        let text = format!("{} is down, so commits would wait until the old leader has started again", down.name);
        check.findings.push(Finding::warning(FindingCode::NoSpare, text).on_cluster(cluster.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, incarnation, lag, member, set, world};
    use pgstead_types::Epoch;
    use pgstead_types::report::Upstream;
    use pgstead_types::spec::Cascade;

    fn codes(check: &SwitchoverCheck) -> Vec<&str> {
        check.findings.iter().map(|finding| finding.code.as_str()).collect()
    }

    #[test]
    fn nothing_blocks_a_switchover_of_a_healthy_cluster() {
        let world = world().leader("a").standby("b", lag(10)).standby("c", lag(0));
        let check = check_switchover(&world.record, &world.observed, &world.policy, None);
        assert_eq!((codes(&check), check.to), (vec![], Some(member("c"))), "the closest is taken");
        assert!(check.is_clear(Overrule::Nothing));
    }

    #[test]
    fn everything_that_blocks_is_named_at_once() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).gone("b").switchover("a", "c", false);
        let world = world.recorded(|record| record.configs[0].sync_set = set(&["c"], 1));
        let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
        assert_eq!(codes(&check), ["other_operation", "target_away"]);
        assert!(!check.is_clear(Overrule::Warnings) && !check.may_pass(Overrule::Warnings));
    }

    #[test]
    fn a_refusal_names_the_pause_and_why_the_target_withdraws() {
        let three = || world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        let says = |world: World, text: &str| {
            let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
            check.findings.iter().any(|finding| finding.message.contains(text))
        };
        let resume = "paused; `pgstead cluster resume app`";
        assert!(says(three().gone("a").recorded(|it| it.planned.paused_with_deployment = true), resume));
        assert!(!says(three().gone("a"), resume));
        assert!(says(three().recorded(|it| _ = it.planned.by_hand.stopped.insert(member("b"))), "b is stopped;"));
        assert!(says(three().recorded(|it| _ = it.planned.by_hand.away.insert(member("b"))), "in maintenance"));
    }

    #[test]
    fn the_target_of_an_asynchronous_cluster_needs_no_sync_set() {
        let world = world().leader("a").standby("b", lag(10)).standby("c", lag(0)).recorded(|record| {
            record.spec.durability = pgstead_types::spec::Durability::Asynchronous;
            (record.configs[0].asynchronous, record.configs[0].sync_set) = (true, Default::default());
        });
        let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("c")));
        assert_eq!(codes(&check), Vec::<&str>::new());
    }

    #[test]
    fn a_target_that_lags_or_does_not_stream_blocks() {
        let far = 20 << 20;
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).with_primary(|primary| {
            primary.flushed.0 += far;
            primary.senders[0].flushed.as_mut().unwrap().0 += far;
        });
        let lags = check_switchover(&world.record, &world.observed, &world.policy, Some(member("c")));
        assert_eq!((codes(&lags), lags.lag), (vec!["target_lags"], Some(Bytes(far))));
        let world = world.with_primary(|primary| primary.senders[1].streaming = false);
        let silent = check_switchover(&world.record, &world.observed, &world.policy, Some(member("c")));
        assert_eq!(codes(&silent), ["target_not_streaming"]);
        assert!(silent.may_pass(Overrule::Nothing), "it may have begun to follow just now");
    }

    #[test]
    fn a_cascaded_target_reconnects_to_the_leader_first_and_must_not_lag() {
        let relay = member("b");
        let upstream = Upstream { relay: Some(relay), ..Upstream::of(member("a"), Epoch(1)) };
        let cascaded = || {
            let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(10));
            let world = world.on_standby("d", |standby| standby.upstream = Some(upstream));
            let world = world.with_primary(|primary| _ = primary.senders.pop());
            world.recorded(|record| {
                record.spec.cascade = Cascade::Zone;
                record.upstreams = [(incarnation("d", 1), incarnation("b", 1))].into();
                record.configs[0].sync_set = set(&["b", "c"], 1);
            })
        };
        let check = |world: &World| check_switchover(&world.record, &world.observed, &world.policy, Some(member("d")));
        let near = check(&cascaded());
        assert_eq!((codes(&near), near.lag), (vec!["target_is_fed"], Some(Bytes(10))));
        assert!(near.is_clear(Overrule::Nothing));
        let far = check(&cascaded().with_primary(|primary| primary.flushed.0 += 20 << 20));
        assert_eq!(codes(&far), ["target_lags", "target_is_fed"]);
        let cut = check(&cascaded().disconnected("d"));
        assert_eq!(codes(&cut), ["target_not_streaming", "target_is_fed"]);
    }

    #[test]
    fn warnings_from_the_targets_node_block_a_switchover() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).report("b", |report| {
            report.findings = vec![Finding::warning("disk_fills".into(), "x"), Finding::info("note".into(), "y")];
        });
        let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
        assert_eq!(codes(&check), ["disk_fills"]);
        assert!(!check.is_clear(Overrule::Nothing) && check.is_clear(Overrule::Warnings));
    }

    #[test]
    fn a_memory_limit_blocks_nothing_and_a_collation_only_if_the_leader_is_free_of_it() {
        let warnings = || {
            ["memory_limit_not_applied", "memory_exhausted", "collation_changed"]
                .map(|code| Finding::warning(code.into(), "x"))
        };
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        let world = world.report("b", |report| report.findings = warnings().into());
        let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
        assert_eq!(codes(&check), ["collation_changed"]);
        let world = world.report("a", |report| report.findings = warnings().into());
        let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
        assert!(check.is_clear(Overrule::Nothing), "{check:?}");
    }

    #[test]
    fn without_a_spare_the_leaders_loss_on_the_way_is_warned_of() {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).gone("c");
        let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
        assert_eq!(codes(&check), ["no_spare"]);
    }

    #[test]
    fn there_is_no_target_if_no_standby_streams() {
        let world = world().leader("a").standby("b", lag(0)).with_primary(|primary| primary.senders.clear());
        let check = check_switchover(&world.record, &world.observed, &world.policy, None);
        assert_eq!(codes(&check), ["no_target"]);
    }

    #[test]
    fn a_standby_with_much_to_replay_is_passed_over_and_named() {
        use crate::observed::testing::{at, lag, member, world};
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(10)).on_standby("b", |standby| {
            standby.position = Some(at(2, standby.replayed.0 + LAG_MAX.0 + 1));
        });
        let check = |to| check_switchover(&world.record, &world.observed, &world.policy, to);
        assert_eq!(check(None).to, Some(member("c")));
        let named = check(Some(member("b")));
        assert!(named.findings.iter().any(|finding| finding.code == "target_replay_lags"), "{named:?}");
        assert!(!named.is_clear(Overrule::Nothing) && named.is_clear(Overrule::Warnings));
    }
}
