//! A node reports settings that were changed outside the spec. The node has undone them; the controller records them, so
//! that no later controller elects a leader without the commits that were acknowledged meanwhile.

use crate::observed::{Connection, Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, Leadership, MemberRecord, SAFEGUARDS};
use pgstead_types::settings::OverridesSeen;
use pgstead_types::{Finding, FindingCode};

/// The overridden settings that the record does not have yet. Old reports count too: the leader's host may have died just after sending
/// one.
fn unrecorded<'a>(
    cluster: &'a ClusterRecord,
    observed: &'a Observed,
) -> impl Iterator<Item = (&'a MemberRecord, &'a OverridesSeen)> {
    cluster.members.values().filter_map(|member| {
        let seen = observed.last(cluster, member.id)?.overrides.as_ref()?;
        (seen.number > cluster.overrides.number_of(member.id)).then_some((member, seen))
    })
}

/// Whether a connected node runs an older build, which could not apply the record entry for overridden settings.
fn has_older_node(observed: &Observed) -> bool {
    observed.nodes.values().any(|seen| seen.connection == Connection::Open && seen.report.record_form < SAFEGUARDS)
}

/// Records the overridden settings that a node has reported. `None` if nothing can be recorded now.
pub(crate) fn plan(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<Plan> {
    // The sync set of an unconfirmed epoch must not change, so its leader's overrides are recorded after the confirmation.
    let unconfirmed = match cluster.leadership {
        Leadership::Chosen { leader } | Leadership::Promoted { leader } => Some(leader),
        _ => None,
    };
    let (member, seen) = unrecorded(cluster, observed).find(|(member, _)| Some(member.id) != unconfirmed)?;
    if has_older_node(observed) {
        return None;
    }
    // A node with an older version of pgstead could not apply this change of the record. A new controller therefore waits briefly for each
    // node's first report, which shows the version.
    for node in observed.places.keys().filter(|node| !observed.nodes.contains_key(node)) {
        if let Presence::Doubtful { until } = observed.presence(*node, policy) {
            return Some(Plan::default().until(until));
        }
    }
    Some(Plan::change(ClusterChange::NoteOverrides { member: member.id, seen: seen.clone() }))
}

pub(crate) fn findings(cluster: &ClusterRecord, observed: &Observed) -> Vec<Finding> {
    let mut findings = Vec::new();
    let at_risk = cluster.configs.first().filter(|_| cluster.has_commits_at_risk());
    if let Some(leader) = at_risk.and_then(|config| cluster.members.get(&config.leader.member)) {
        let text = format!(
            "{0} ran with durability settings from outside the spec, and may have acknowledged commits that no standby \
             has. No failover happens without {0} until enough standbys have caught up",
            leader.name
        );
        findings.push(Finding::error(FindingCode::CommitsAtRisk, text).on_cluster(cluster.id).on_member(leader.id));
    }
    for (member, seen) in unrecorded(cluster, observed).filter(|_| has_older_node(observed)) {
        let risk = if seen.found.commits_at_risk { ", and a failover may lose acknowledged commits" } else { "" };
        let text = format!(
            "ALTER SYSTEM or an edited file changed {} on {}, and pgstead has undone it. This cannot be recorded until \
             every host runs this version of pgstead{risk}",
            seen.found.listed(),
            member.name
        );
        findings
            .push(Finding::error(FindingCode::OverrideUnrecorded, text).on_cluster(cluster.id).on_member(member.id));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{END, World, at, incarnation, lag, set, world};
    use pgstead_types::record::EpochReason;
    use pgstead_types::report::SetBy;
    use pgstead_types::settings::Overrides;

    /// Leader `a` reports an overridden setting, and both standbys lack its last 100 bytes of WAL.
    fn overridden(commits_at_risk: bool) -> World {
        let found = Overrides { names: ["some_setting".to_string()].into(), commits_at_risk };
        let mut world = world()
            .leader("a")
            .standby("b", lag(100))
            .standby("c", lag(100))
            .report("a", |report| report.overrides = Some(OverridesSeen { number: 1, found }));
        world.observed.nodes.values_mut().for_each(|seen| seen.report.record_form = SAFEGUARDS);
        world
    }

    fn recorded(mut world: World) -> World {
        let change = world.decide_and_apply().unwrap();
        assert!(matches!(change, Some(ClusterChange::NoteOverrides { .. })), "{change:?}");
        world
    }

    #[test]
    fn no_standby_is_elected_while_the_lost_leader_may_hold_commits_alone() {
        let mut world = recorded(overridden(true).gone("a").disconnected("b").disconnected("c"));
        // A new controller would not have the leader's report, and must decide from the record alone.
        world = world.report("a", |report| report.overrides = None);
        assert_eq!(world.decide().change, None);
        let codes = world.findings();
        assert!(
            ["commits_at_risk", "promise_missing"].iter().all(|code| codes.contains(&code.to_string())),
            "{codes:?}"
        );
    }

    #[test]
    fn standbys_that_reconnect_after_the_repair_are_not_reported_as_cut_off() {
        let mut world = recorded(overridden(true).disconnected("b").disconnected("c"));
        assert_eq!(world.decide().change, None);
        let codes = world.later(std::time::Duration::from_secs(2)).findings();
        assert!(codes.contains(&"commits_at_risk".to_string()), "{codes:?}");
        assert!(!codes.contains(&"cut_from_standbys".to_string()), "{codes:?}");
    }

    #[test]
    fn a_leader_that_returns_is_elected_and_still_waits_for_a_standby() {
        let world = recorded(overridden(true)).electing(EpochReason::PostgresEnded, None).gone("b").gone("c");
        let (epoch, timeline) = (world.record.epoch.0, world.record.configs[0].timeline.0);
        let mut world = world.promised("a", epoch, at(timeline, END));
        let Some(ClusterChange::Choose { leader, sync_set, .. }) = world.decide().change else { panic!("no choice") };
        assert_eq!((leader, sync_set), (incarnation("a", 1), set(&["b", "c"], 1)));
    }

    #[test]
    fn the_risk_ends_when_the_set_is_loaded_and_a_standby_has_caught_up() {
        let world = recorded(overridden(true));
        let (epoch, revision) = (world.record.epoch, world.record.revision);
        let mut world =
            world.report("a", |report| (report.revision, report.set_by) = (revision, Some(SetBy { epoch, revision })));
        assert_eq!(world.decide().change, None);
        let mut world = world.with_primary(|primary| primary.senders[0].flushed = Some(primary.flushed));
        world.decide_and_apply().unwrap();
        let config = &world.record.configs[0];
        assert_eq!((&config.sync_set, config.degraded), (&set(&["b", "c"], 1), false));
        assert!(!world.record.has_commits_at_risk());
    }

    #[test]
    fn another_setting_is_recorded_once_and_leaves_the_set_alone() {
        let mut world = recorded(overridden(false));
        assert_eq!(world.record.configs[0].sync_set, set(&["b", "c"], 1));
        assert_eq!(world.decide().change, None);
    }

    #[test]
    fn nothing_is_recorded_while_a_host_runs_an_earlier_build() {
        let mut world = overridden(true);
        world.observed.nodes.values_mut().take(1).for_each(|seen| seen.report.record_form = SAFEGUARDS - 1);
        assert_eq!(world.decide().change, None);
        assert!(world.findings().contains(&"override_unrecorded".to_string()));
    }
}
