//! Whether clients can commit: a leader that runs and lets them in may still take no writes.

use super::World;
use crate::backend_answers::finding_list::Subject;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::PrimarySeen;
use pgstead_types::report::service::Logins;
use pgstead_types::{Finding, FindingCode, MemberId, Trouble, settings};

/// Findings of a node whose gateway takes no clients.
const GATEWAY_DOWN: &[FindingCode] = &[FindingCode::GatewayDown, FindingCode::PortTaken];

/// Why nothing can be committed under this leader. That too few standbys stream is told apart, with their number.
pub(super) fn refused(world: &World<'_>, cluster: &ClusterRecord, primary: &PrimarySeen) -> Option<String> {
    let leader = cluster.leader()?;
    let name = &leader.name;
    if let Some(trouble) = ends_writes(world, leader.id) {
        return Some(format!("{name} takes no writes: {trouble}"));
    }
    if primary.read_only {
        return Some(format!("{name} begins transactions as read-only: its pool has little room left"));
    }
    // Use the sync set that the leader has loaded, which may differ from the recorded set during a change.
    let loaded = primary.sync_set.as_ref().filter(|set| set.needed > 0);
    let streams =
        |incarnation| primary.senders.iter().any(|sender| sender.streaming && sender.incarnation == Some(incarnation));
    if let Some(set) = loaded
        && set.members.iter().filter(|incarnation| streams(**incarnation)).count() < usize::from(set.needed)
    {
        return Some(format!(
            "fewer standbys stream from {name} than the {} that must have a commit on disk",
            set.needed
        ));
    }
    let observed = world.observed?;
    if let Some(finding) = super::finding::first_with(
        world,
        cluster,
        &[FindingCode::CommitsWait, FindingCode::LoginFails, FindingCode::LoginsWait],
    ) {
        return Some(finding.message.clone());
    }
    if cluster.spec.setting("default_transaction_read_only").is_some_and(settings::is_on) {
        return Some(
            "the spec sets default_transaction_read_only: transactions are read-only unless they say otherwise".into(),
        );
    }
    if world.fresh(leader.id).is_some_and(|seen| seen.report.service.logins == Some(Logins::ReadOnly)) {
        let database = &cluster.spec.database;
        return Some(format!(
            "transactions in database {database} begin as read-only; look for default_transaction_read_only"
        ));
    }
    // Any of them would do.
    let own_port = Some(cluster.ports.read_write).filter(|port| *port != 0);
    let keeps_out = |finding: &Finding| {
        GATEWAY_DOWN.contains(&finding.code) && finding.port.zip(own_port).is_none_or(|(taken, own)| taken == own)
    };
    let is_down = |node| observed.findings.about(Subject::Node(node)).any(keeps_out);
    let mut reachable = observed.nodes.iter().filter(|(_, seen)| seen.reachable).map(|(node, _)| *node);
    let none_is_left = is_down(leader.node) && reachable.all(|node| is_down(node) || world.record.is_witness(node));
    none_is_left.then(|| "no node's gateway takes clients".to_string())
}

/// A member's first health problem in its latest report.
pub(super) fn trouble<'a>(world: &World<'a>, member: MemberId) -> Option<&'a Trouble> {
    world.fresh(member)?.report.troubles.first()
}

fn ends_writes<'a>(world: &World<'a>, leader: MemberId) -> Option<&'a Trouble> {
    let ends = |trouble: &&Trouble| match trouble {
        Trouble::Unwritable { .. } | Trouble::Hung { .. } | Trouble::PoolFull { .. } => true,
        Trouble::Corrupted { .. }
        | Trouble::StreamRefused { .. }
        | Trouble::RecoveryStuck { .. }
        | Trouble::CrashLoop { .. } => false,
    };
    world.fresh(leader)?.report.troubles.iter().find(ends)
}

#[cfg(test)]
mod tests {
    use crate::backend::{Observations, RaftSeen};
    use crate::fake::{APP, member, node, observations, record};
    use crate::view::{ClusterView, Health, World};
    use pgstead_types::record::Record;
    use pgstead_types::report::{MemberReport, PostgresSeen, PrimarySeen};
    use pgstead_types::{Finding, FindingCode, Lsn, Trouble};

    fn judged(record: &Record, observed: &Observations) -> (Health, String) {
        let raft = RaftSeen::default();
        let world =
            World { record, observed: Some(observed), answering: node(1), controller: Some(node(1)), raft: &raft };
        let view = ClusterView::new(&world, &record.clusters[&APP]);
        (view.health, view.why)
    }
    fn leader(observed: &mut Observations) -> &mut MemberReport {
        &mut observed.members.get_mut(&member(1)).unwrap().report
    }
    fn primary(observed: &mut Observations) -> &mut PrimarySeen {
        let PostgresSeen::Primary(primary) = &mut leader(observed).postgres else { panic!("member 1 leads") };
        primary
    }

    #[test]
    fn a_cluster_near_a_wraparound_is_not_healthy() {
        use pgstead_types::report::limits::{AGE_MAX, AgeSeen, LimitsSeen};
        let record = record();
        for (age, finding, health) in [
            (600_000_000, Finding::warning(FindingCode::XidAgeHigh, "old"), Health::Healthy),
            (1_700_000_000, Finding::error(FindingCode::XidAgeHigh, "old"), Health::Degraded),
            (5, Finding::error(FindingCode::MultixactAgeHigh, "old"), Health::Degraded),
            (AGE_MAX, Finding::error(FindingCode::XidAgeHigh, "old"), Health::WritesWait),
        ] {
            let mut observed = observations(&record);
            let report = leader(&mut observed);
            report.limits = Some(Box::new(LimitsSeen { xids: AgeSeen { age, per_day: 0 }, ..LimitsSeen::default() }));
            report.findings.push(finding.on_cluster(APP));
            assert_eq!(judged(&record, &observed).0, health, "{age}");
        }
    }

    /// Each of these has left a cluster "healthy" while every INSERT failed or waited.
    #[test]
    fn a_cluster_that_takes_no_writes_is_not_healthy() {
        let sound = record();
        assert_eq!(judged(&sound, &observations(&sound)).0, Health::Healthy);
        type Change = fn(&mut Record, &mut Observations);
        let all: [(&str, Change); 8] = [
            ("read-only", |_, observed| primary(observed).read_only = true),
            ("little room", |_, observed| leader(observed).troubles = vec![Trouble::PoolFull { brimming: false }]),
            ("no space", |_, observed| {
                leader(observed).troubles = vec![Trouble::Unwritable { why: "no space left".into() }]
            }),
            ("answers nobody", |_, observed| leader(observed).troubles = vec![Trouble::Hung { why: "30 s".into() }]),
            ("the 3 that", |_, observed| {
                let set = primary(observed).sync_set.as_mut().unwrap();
                set.needed = 3;
            }),
            ("not on disk", |_, observed| {
                primary(observed).flushed = Lsn(u64::MAX);
                observed.findings.push(Finding::error(FindingCode::CommitsWait, "not on disk").on_cluster(APP));
            }),
            ("default_transaction_read_only", |record, _| {
                let spec = &mut record.clusters.get_mut(&APP).unwrap().spec;
                spec.settings.insert("Default_Transaction_Read_Only".into(), "TRUE".into());
            }),
            ("gateway", |_, observed| {
                for n in 1..=3 {
                    observed
                        .findings
                        .push(Finding::error(FindingCode::GatewayDown, "its program is gone").on_node(node(n)));
                }
            }),
        ];
        for (said, change) in all {
            let mut record = sound.clone();
            let mut observed = observations(&record);
            change(&mut record, &mut observed);
            let (health, why) = judged(&record, &observed);
            assert_eq!(health, Health::WritesWait, "{said}: {why}");
            assert!(why.contains(said), "{said}: {why}");
        }
    }

    #[test]
    fn one_gateway_of_several_keeps_nobody_out() {
        let record = record();
        let mut observed = observations(&record);
        observed.findings.push(Finding::error(FindingCode::PortTaken, "another program has it").on_node(node(2)));
        assert_eq!(judged(&record, &observed).0, Health::Healthy);
    }

    #[test]
    fn a_taken_port_keeps_out_only_the_clients_of_its_cluster() {
        let record = record();
        let health_without = |port| {
            let mut observed = observations(&record);
            for node in record.nodes.keys() {
                let taken = Finding { port: Some(port), ..Finding::error(FindingCode::PortTaken, "it is in use") };
                observed.findings.push(taken.on_node(*node));
            }
            judged(&record, &observed).0
        };
        let own = record.clusters[&APP].ports.read_write;
        assert_eq!([own, own + 3].map(health_without), [Health::WritesWait, Health::Healthy]);
    }

    #[test]
    fn a_member_with_a_trouble_is_less_in_reserve() {
        let record = record();
        let mut observed = observations(&record);
        observed.members.get_mut(&member(2)).unwrap().report.troubles = vec![Trouble::PoolFull { brimming: false }];
        let (health, why) = judged(&record, &observed);
        assert!(health == Health::Degraded && why.contains("app-2") && why.contains("little room"), "{why}");
    }
}
