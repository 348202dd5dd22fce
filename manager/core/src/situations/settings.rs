//! Follows a change of Postgres settings: reverts it if a member cannot start, and settles it when all members run with it.
//! Also starts restarts that wait for the maintenance window.

use crate::assessments::planned_stop::obstacle_to_restart;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, MemberRecord, Unproven};
use pgstead_types::report::{MemberReport, StandbySeen};
use pgstead_types::settings::{self, SettingsSeen};
use pgstead_types::{Finding, FindingCode, MemberId, OperationId, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// The maintenance window is checked at least this often, because the system clock may be adjusted.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Reverts or settles changed settings. This runs before a restart moves on, so that settings which failed on one member reach no other.
pub(crate) fn plan(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Plan {
    let mut plan = Plan::default();
    if let Some(unproven) = &cluster.unproven {
        let reports: Vec<_> = cluster
            .members
            .values()
            .map(|member| (member, seen(cluster, observed, policy, unproven, member)))
            .collect();
        let refused = |(member, seen): &(&MemberRecord, Option<&SettingsSeen>)| {
            Some((member.id, seen.as_ref()?.refused.clone()?))
        };
        if let Some((member, why)) = reports.iter().find_map(refused) {
            return Plan::change(revert(cluster, observed, policy, member, why));
        }
        let runs_with_them =
            |seen: Option<&SettingsSeen>| seen.is_some_and(|seen| seen.loaded && seen.waiting.is_empty());
        if reports.iter().all(|(_, seen)| runs_with_them(*seen)) {
            return Plan::change(ClusterChange::SettleSettings { settings: unproven.revision });
        }
        plan.findings.extend(waiting(cluster, &reports));
    } else if cluster.user.is_some() {
        // A restart back to the previous image may have failed.
        let behind = cluster.members.values().map(|member| {
            let seen = observed.fresh(cluster, member.id, policy).and_then(|report| report.settings.as_ref());
            (member, seen.filter(|seen| seen.waiting.contains(settings::ENVIRONMENT)))
        });
        plan.findings.extend(waiting(cluster, &behind.collect::<Vec<_>>()));
    }
    for member in cluster.members.values() {
        let seen = observed.fresh(cluster, member.id, policy).and_then(|report| {
            // An older report may still refuse an image that the record has taken back.
            let is_outdated = |seen: &SettingsSeen| {
                report.revision < cluster.revision && seen.waiting.contains(settings::ENVIRONMENT)
            };
            report.settings.as_ref().filter(|seen| !is_outdated(seen))
        });
        let found =
            seen.into_iter().flat_map(|seen| refused(member, seen).into_iter().chain(outdated(cluster, member, seen)));
        plan.findings.extend(found.map(|finding| finding.on_cluster(cluster.id).on_member(member.id)));
    }
    plan.findings.extend(delayed(cluster));
    plan
}

/// The change that goes back from new settings, and from a new runtime or image, because `member` does not run with them.
pub(crate) fn revert(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: MemberId,
    why: String,
) -> ClusterChange {
    let Some(unproven) = cluster.unproven.as_ref().filter(|unproven| unproven.environment.is_some()) else {
        return ClusterChange::RevertSettings { member, why };
    };
    // Another member without a report may be down. It takes the spec's environment at its next start.
    let has_switched = |held: &&MemberRecord| match seen(cluster, observed, policy, unproven, held) {
        Some(seen) => !seen.waiting.contains(settings::ENVIRONMENT),
        None => held.id == member,
    };
    let switched = cluster.members.values().filter(has_switched).map(|held| held.id).collect();
    ClusterChange::RevertEnvironment { member, why, switched }
}

/// The finding for a member that cannot start with the cluster's Postgres settings. All members had accepted them in a reload, so the
/// record no longer has earlier values to revert to.
fn refused(member: &MemberRecord, seen: &SettingsSeen) -> Option<Finding> {
    let text = format!(
        "{} does not start with the cluster's settings, and runs with earlier ones: {}. A new member, a fork or a restore \
         may not start at all; correct the setting with `pgstead cluster update --set` or `--unset`",
        member.name,
        seen.refused.as_ref()?
    );
    Some(Finding::error(FindingCode::SettingsRefused, text))
}

fn outdated(cluster: &ClusterRecord, member: &MemberRecord, seen: &SettingsSeen) -> Option<Finding> {
    let versions = seen.versions.as_ref().filter(|both| both.running != both.installed && cluster.restart.is_none())?;
    let text = format!(
        "{} runs Postgres {}, and its host has {} installed; `pgstead cluster restart {}` restarts the members one by one",
        member.name, versions.running, versions.installed, cluster.spec.name
    );
    Some(Finding::info(FindingCode::RestartNeeded, text))
}

/// The finding for `recovery_min_apply_delay`. The API refuses this setting, but a stored spec may have it.
fn delayed(cluster: &ClusterRecord) -> Option<Finding> {
    let text = format!(
        "recovery_min_apply_delay = {} delays every standby. A restarted standby does not stream for that long, so \
         commits and failovers may wait; remove it with `pgstead cluster update {} --unset recovery_min_apply_delay`",
        settings::apply_delay(&cluster.spec.settings)?,
        cluster.spec.name
    );
    Some(Finding::error(FindingCode::ReplayDelayed, text).on_cluster(cluster.id))
}

/// A member's fresh report about its Postgres settings. `None` if its node has not yet seen the last change of the settings.
pub(crate) fn seen<'a>(
    cluster: &ClusterRecord,
    observed: &'a Observed,
    policy: &Policy,
    unproven: &Unproven,
    member: &MemberRecord,
) -> Option<&'a SettingsSeen> {
    let report: &MemberReport = observed.fresh(cluster, member.id, policy)?;
    report.settings.as_ref().filter(|_| report.revision >= unproven.revision)
}

fn waiting(cluster: &ClusterRecord, reports: &[(&MemberRecord, Option<&SettingsSeen>)]) -> Option<Finding> {
    let waits = |seen: &Option<&SettingsSeen>| seen.is_some_and(|seen| !seen.waiting.is_empty());
    let members: Vec<&str> =
        reports.iter().filter(|(_, seen)| waits(seen)).map(|(member, _)| member.name.as_str()).collect();
    let names: BTreeSet<&str> =
        reports.iter().filter_map(|(_, seen)| *seen).flat_map(|seen| &seen.waiting).map(String::as_str).collect();
    if names.is_empty() || cluster.restart.is_some() {
        return None;
    }
    let names: Vec<&str> = names.into_iter().collect();
    let when = match cluster.planned.restart {
        Some(_) => "the restart is planned for the next maintenance window".to_string(),
        None => format!("`pgstead cluster restart {}` restarts the members one by one", cluster.spec.name),
    };
    let text = format!("changes to {} take effect after a restart of {}; {when}", names.join(", "), members.join(", "));
    Some(Finding::info(FindingCode::RestartNeeded, text).on_cluster(cluster.id))
}

/// Whether every reachable member has loaded the changed settings. A member that is down reads them when it starts.
pub(crate) fn are_loaded(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> bool {
    let revision = match &cluster.unproven {
        // The record does not say when the rules for clients last changed, so wait for its current revision.
        _ if cluster.updating.is_some() && !cluster.spec.clients.is_default() => cluster.revision,
        Some(unproven) => unproven.revision,
        None => return true,
    };
    let runs = |report: &MemberReport| {
        let streams = |standby: &StandbySeen| standby.receiver.is_some_and(|receiver| receiver.streaming);
        report.as_primary().is_some() || report.as_standby().is_some_and(streams)
    };
    cluster.members.values().all(|member| {
        let Some(report) = observed.fresh(cluster, member.id, policy) else {
            return observed.presence(member.node, policy) == Presence::Fresh
                || !observed.may_report_soon(member.node, policy);
        };
        let loaded = report.settings.as_ref().map_or_else(|| !runs(report), |settings| settings.loaded);
        report.revision >= revision && loaded
    })
}

/// Starts a planned restart when the maintenance window opens. It is called when no other change is due.
pub(crate) fn planned_restart(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    operation: OperationId,
) -> Plan {
    let again: Tick = observed.now + RECHECK_INTERVAL;
    let Some(window) = cluster.spec.window().ok().flatten() else {
        let text = "a restart is waiting for a maintenance window, but the cluster does not have one any more; set one, or \
             cancel the restart with `pgstead cluster restart --cancel`";
        return Plan::wait(Finding::warning(FindingCode::RestartPlanned, text).on_cluster(cluster.id));
    };
    if !cluster.may_act_unasked() {
        let text = "every member is restarted in the first maintenance window after the pause";
        return Plan::wait(Finding::info(FindingCode::RestartPlanned, text).on_cluster(cluster.id));
    }
    let (from, _) = window.next(observed.wall);
    if observed.wall >= from && cluster.members_surplus() > 0 {
        let text = "the maintenance window is open; the restart begins when the members that are leaving have left";
        return Plan::wait(Finding::info(FindingCode::RestartPlanned, text).on_cluster(cluster.id)).until(again);
    }
    if observed.wall >= from {
        let busy = cluster.check_free(pgstead_types::record::Request::Restart).err().map(|refusal| refusal.to_string());
        let Some(why) = busy.or_else(|| obstacle_to_restart(cluster, observed, policy)) else {
            return Plan::change(ClusterChange::BeginPlannedRestart { operation });
        };
        let text = format!("the maintenance window is open, but the restart does not begin: {why}");
        return Plan::wait(Finding::warning(FindingCode::RestartPlanned, text).on_cluster(cluster.id)).until(again);
    }
    let text = format!("every member is restarted in the maintenance window that begins at {from}");
    Plan::wait(Finding::info(FindingCode::RestartPlanned, text).on_cluster(cluster.id)).until(again)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, member, world};
    use pgstead_types::WallTime;
    use pgstead_types::settings::Settings;

    const OPERATION: OperationId = OperationId::from_u128(9);

    /// Three members whose settings changed in the current revision, with each node's report about them.
    fn changed(said: [Option<SettingsSeen>; 3]) -> World {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).recorded(|record| {
            record.unproven = Some(Unproven {
                before: Settings::new(),
                memory: None,
                tuning: None,
                revision: record.revision,
                environment: None,
            });
        });
        let revision = world.record.revision;
        ["a", "b", "c"].into_iter().zip(said).fold(world, |world, (name, settings)| {
            world.report(name, |report| (report.settings, report.revision) = (settings, revision))
        })
    }
    fn loaded(waiting: &[&str]) -> Option<SettingsSeen> {
        let waiting = waiting.iter().map(|name| name.to_string()).collect();
        Some(SettingsSeen { loaded: true, waiting, ..SettingsSeen::default() })
    }
    fn refused() -> Option<SettingsSeen> {
        Some(SettingsSeen { loaded: true, refused: Some("no memory".to_string()), ..SettingsSeen::default() })
    }

    #[test]
    fn settings_are_settled_once_every_member_runs_with_them() {
        let settled = changed([loaded(&[]), loaded(&[]), loaded(&[])]).decide().change;
        assert!(matches!(settled, Some(ClusterChange::SettleSettings { .. })), "{settled:?}");
        for other in [None, loaded(&["max_connections"])] {
            assert_eq!(changed([loaded(&[]), loaded(&[]), other]).decide().change, None);
        }
    }

    #[test]
    fn settings_that_need_a_restart_are_named() {
        let mut world = changed([loaded(&["shared_buffers"]), loaded(&["max_connections"]), loaded(&[])]);
        let found = world.decide().findings.into_iter().find(|finding| finding.code == "restart_needed").unwrap();
        assert!(found.message.contains("changes to max_connections, shared_buffers take"), "{}", found.message);
    }

    #[test]
    fn settings_that_fail_on_one_member_are_reverted_before_the_next_restart() {
        let waits = loaded(&["shared_buffers"]);
        let mut world = changed([waits.clone(), refused(), waits]).restart(&["a", "b", "c"], Some("b"));
        let back = ClusterChange::RevertSettings { member: member("b"), why: "no memory".to_string() };
        assert_eq!(world.decide().change, Some(back));
    }

    #[test]
    fn settled_settings_that_do_harm_have_a_finding() {
        let three = || world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        assert_eq!(three().report("b", |report| report.settings = refused()).findings(), ["settings_refused"]);
        let mut delayed = three().recorded(|record| {
            record.spec.settings.insert("recovery_min_apply_delay".into(), "1h".into());
        });
        assert_eq!(delayed.findings(), ["replay_delayed"]);
    }

    #[test]
    fn a_newer_installed_version_needs_a_restart() {
        let running = |running: &str| {
            let versions = Some(settings::PostgresVersions { running: running.into(), installed: "17.10".into() });
            let seen = Some(SettingsSeen { loaded: true, versions, ..SettingsSeen::default() });
            world().leader("a").standby("b", lag(0)).report("b", |report| report.settings = seen).findings()
        };
        assert_eq!(running("17.2"), ["restart_needed"]);
        assert!(running("17.10").is_empty());
    }

    #[test]
    fn a_planned_restart_begins_in_its_window_and_not_before() {
        let planned = |wall: i64| {
            let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).recorded(|record| {
                record.spec.maintenance_window = Some("daily 02:00-03:00".to_string());
                record.planned.restart = Some(OPERATION);
            });
            world.observed.wall = WallTime(wall * 60_000);
            world.decide().change
        };
        assert_eq!(planned(119), None);
        assert_eq!(planned(121), Some(ClusterChange::BeginPlannedRestart { operation: OPERATION }));
        assert_eq!(planned(181), None);
    }
}
