//! Whether the recorded sync set still proves that every acknowledged commit is on a standby.

use super::World;
use pgstead_types::record::ClusterRecord;

/// Why acknowledged commits may be on the last confirmed leader's disk only, although the spec asks for standbys.
pub(super) fn at_risk(world: &World<'_>, cluster: &ClusterRecord) -> Option<String> {
    let config = cluster.configs.first().filter(|config| config.loaded().needed > 0)?;
    let leader = cluster.members.get(&config.leader.member)?;
    let reported = world.seen(leader.id).and_then(|seen| seen.report.overrides.as_ref());
    let unrecorded =
        reported.is_some_and(|seen| seen.found.commits_at_risk && seen.number > cluster.overrides.number_of(leader.id));
    (unrecorded || cluster.has_commits_at_risk()).then(|| {
        format!(
            "{} ran with durability settings from outside the spec, and may have acknowledged commits that no standby has yet",
            leader.name
        )
    })
}

/// True if the leader runs and does not confirm that commits wait for a standby. Its set is then being loaded, or was overridden.
pub(super) fn is_unconfirmed(world: &World<'_>, cluster: &ClusterRecord) -> bool {
    world.leading(cluster).is_some_and(|primary| primary.sync_set.as_ref().is_none_or(|set| set.needed == 0))
}

#[cfg(test)]
mod tests {
    use crate::backend::{Observations, RaftSeen};
    use crate::fake::{APP, member, node, observations, record};
    use crate::view::{ClusterSummary, ClusterView, Health, RpoState, World};
    use pgstead_types::report::{MemberReport, PostgresSeen};
    use pgstead_types::settings::{Overrides, OverridesSeen};
    use pgstead_types::{Finding, FindingCode, Trouble};

    fn views(change: impl FnOnce(&mut Observations)) -> (ClusterView, ClusterSummary) {
        let (record, raft) = (record(), RaftSeen::default());
        let mut observed = observations(&record);
        change(&mut observed);
        let world =
            World { record: &record, observed: Some(&observed), answering: node(1), controller: None, raft: &raft };
        (ClusterView::new(&world, &record.clusters[&APP]), ClusterSummary::new(&world, &record.clusters[&APP]))
    }
    fn report(observed: &mut Observations, number: u128) -> &mut MemberReport {
        &mut observed.members.get_mut(&member(number)).unwrap().report
    }

    #[test]
    fn rpo_zero_needs_the_leaders_own_word() {
        assert_eq!(views(|_| {}).0.rpo.state, RpoState::Zero);
        let (unloaded, _) = views(|observed| {
            let PostgresSeen::Primary(primary) = &mut report(observed, 1).postgres else { panic!("member 1 leads") };
            primary.sync_set = None;
        });
        assert_eq!((unloaded.rpo.state, unloaded.health), (RpoState::Unknown, Health::Degraded));
        let (overridden, _) = views(|observed| {
            let found = Overrides { commits_at_risk: true, ..Overrides::default() };
            report(observed, 1).overrides = Some(OverridesSeen { number: 1, found });
        });
        assert_eq!((overridden.rpo.state, overridden.health), (RpoState::Unbounded, Health::Degraded));
    }

    #[test]
    fn a_cluster_that_is_not_healthy_always_has_a_finding() {
        let (view, _) = views(|observed| report(observed, 2).troubles = vec![Trouble::CrashLoop { starts: 5 }]);
        assert_eq!(view.health, Health::Degraded);
        assert!(view.findings.iter().any(|finding| finding.message.contains("5 starts")), "{:?}", view.findings);
    }

    #[test]
    fn the_summary_names_the_errors_of_a_healthy_cluster() {
        let (_, summary) =
            views(|observed| observed.findings.push(Finding::error(FindingCode::WalLate, "late").on_cluster(APP)));
        assert_eq!((summary.health, summary.errors), (Health::Healthy, vec!["wal_late".to_string()]));
    }
}
