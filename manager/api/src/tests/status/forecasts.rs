//! The forecast of each loss: examples, and its agreement with the rules of the election.

use super::{fleet, host, observe, status};
use crate::backend::Backend;
use crate::fake::{Fake, FleetState, node};
use crate::tests::{get, router};
use crate::view::{ClusterView, Impact, StatusView};
use pgstead_types::record::{ClusterRecord, Pause, Record};
use pgstead_types::report::PostgresSeen;
use pgstead_types::spec::HostRule;
use pgstead_types::survival::LossEffect;
use pgstead_types::{Incarnation, MemberId, NodeId, WallTime};
use std::collections::BTreeSet;
use std::sync::Arc;

fn of_host<'a>(status: &'a StatusView, name: &str) -> (Impact, &'a str) {
    let forecast = host(status, name).if_lost.as_ref().unwrap();
    (forecast.impact, &forecast.text)
}

#[tokio::test]
async fn the_forecast_counts_the_host_that_is_lost_already() {
    let healthy = status(&fleet(5, 6, FleetState::Healthy), "").await;
    assert_eq!(of_host(&healthy, "db3"), (Impact::Failover, "billing would fail over, and lose no commit."));
    assert_eq!(of_host(&healthy, "db5"), (Impact::Nothing, "Writes would go on."));

    let seen = status(&fleet(5, 6, FleetState::Trouble), "").await;
    assert_eq!(of_host(&seen, "db2"), (Impact::Failover, "auth and orders would fail over, and lose no commit."));
    assert_eq!(of_host(&seen, "db3"), (Impact::WritesWait, "billing would have too few standbys left."));
    assert_eq!(of_host(&seen, "db5"), (Impact::WritesWait, "billing would have too few standbys left."));
    let (impact, text) = of_host(&seen, "db6");
    assert!(
        impact == Impact::DataLoss && text.starts_with("analytics could lose commits: its best standby is 1."),
        "{text}"
    );
    assert_eq!(host(&seen, "db6").if_lost.as_ref().unwrap().clusters[0].at_risk_bytes, Some(1_400 << 20));

    let area = |region: &str, zone: Option<&str>| {
        seen.areas.iter().find(|area| (area.region.as_str(), area.zone.as_deref()) == (region, zone)).unwrap()
    };
    assert_eq!(
        (&area("eu-central", Some("a")).nodes[..], &area("eu-central", Some("a")).if_lost),
        (&["db1".to_string()][..], &None)
    );
    // The region has the leader of `search` and a standby that may have acknowledged alone, and two of the four living voters.
    let west = area("eu-west", None).if_lost.as_ref().unwrap();
    assert_eq!(
        (west.impact, west.loses_quorum, west.clusters[0].name.as_str()),
        (Impact::DataLoss, Some(true), "search")
    );
}

#[tokio::test]
async fn the_only_member_is_every_member() {
    let seen = status(&fleet(7, 1, FleetState::Healthy), "").await;
    assert_eq!(of_host(&seen, "db1"), (Impact::DataLoss, "analytics, auth and 5 more would have no member left."));
    let forecast = host(&seen, "db1").if_lost.as_ref().unwrap();
    assert_eq!((forecast.clusters_affected, forecast.clusters.len()), (7, 5));
}

#[tokio::test]
async fn a_sync_set_that_names_a_rebuilt_member_promises_no_failover() {
    let fake = fleet(1, 6, FleetState::Healthy);
    let mut record = Record::clone(&fake.record());
    let cluster = record.clusters.values_mut().next().unwrap();
    let standby = cluster.member_on(node(5)).unwrap().id;
    cluster.configs[0].sync_set.members.insert(Incarnation { member: standby, number: 0 });
    fake.reset_to(&Arc::new(record));
    assert_eq!(
        of_host(&status(&fake, "").await, "db3"),
        (Impact::WritesWait, "billing could not elect a leader safely.")
    );
}

#[tokio::test]
async fn a_leader_without_its_sync_set_promises_no_failover() {
    let fake = fleet(1, 6, FleetState::Healthy);
    observe(&fake, |observed| {
        for seen in observed.members.values_mut() {
            if let PostgresSeen::Primary(primary) = &mut seen.report.postgres {
                primary.sync_set = None;
            }
        }
    });
    assert_eq!(of_host(&status(&fake, "").await, "db3").0, Impact::Unknown);
}

/// Stops these standbys' Postgres. Their nodes still report.
fn stop(fake: &Fake, cluster: &ClusterRecord, stopped: &BTreeSet<MemberId>) {
    observe(fake, |observed| {
        for member in cluster.members.keys() {
            let report = &mut observed.members.get_mut(member).unwrap().report;
            if let PostgresSeen::Primary(primary) = &mut report.postgres {
                primary.senders.retain(|sender| !stopped.contains(&sender.incarnation.unwrap().member));
            } else if stopped.contains(member) {
                report.postgres = PostgresSeen::Down { clean: None };
            }
        }
    });
}

#[tokio::test]
async fn the_forecast_knows_rules_for_hosts_a_pause_and_a_stopped_member() {
    fn rule(cluster: &mut ClusterRecord, on: NodeId, rule: HostRule) {
        let member = cluster.member_on(on).unwrap().id;
        cluster.differing.members.insert(member, rule);
    }
    fn never_leads() -> HostRule {
        HostRule { leads: Some(false), ..HostRule::default() }
    }
    // The leader is on db3, and the standbys are on db1 and db5.
    async fn leader_lost(change: fn(&mut ClusterRecord)) -> String {
        let fake = fleet(1, 6, FleetState::Healthy);
        let mut record = Record::clone(&fake.record());
        let cluster = record.clusters.values_mut().next().unwrap();
        change(cluster);
        stop(&fake, cluster, &cluster.planned.by_hand.stopped);
        fake.reset_to(&Arc::new(record));
        let seen = status(&fake, "").await;
        of_host(&seen, "db3").1.to_string()
    }
    let (fails_over, waits) =
        ("billing would fail over, and lose no commit.", "billing would have too few standbys left.");
    let preferred =
        |cluster: &mut ClusterRecord| rule(cluster, node(5), HostRule { priority: Some(1), ..HostRule::default() });
    assert_eq!(leader_lost(preferred).await, fails_over);
    let one_barred = |cluster: &mut ClusterRecord| rule(cluster, node(5), never_leads());
    assert_eq!(leader_lost(one_barred).await, fails_over);
    let both_barred = |cluster: &mut ClusterRecord| {
        rule(cluster, node(1), never_leads());
        rule(cluster, node(5), never_leads());
    };
    assert_eq!(leader_lost(both_barred).await, "billing would have no member that may lead.");
    let silent =
        |cluster: &mut ClusterRecord| rule(cluster, node(5), HostRule { acknowledges: Some(false), ..never_leads() });
    assert_eq!(leader_lost(silent).await, waits);
    let paused =
        |cluster: &mut ClusterRecord| cluster.planned.pause = Some(Pause::begun(None, WallTime(0), None, None));
    assert_eq!(leader_lost(paused).await, "billing would not fail over during the pause.");
    let stopped = |cluster: &mut ClusterRecord| {
        let standby = cluster.member_on(node(5)).unwrap().id;
        cluster.planned.by_hand.stopped.insert(standby);
    };
    assert_eq!(leader_lost(stopped).await, "billing could not elect a leader safely.");
}

/// Covers a cluster of four with each number of acknowledgements, each set of stopped standbys, and each host, zone and region.
#[tokio::test]
async fn a_failover_is_promised_exactly_when_an_election_would_succeed_and_commits_could_follow() {
    let mut seen_impacts = BTreeSet::new();
    for (needed, stopped_bits) in (1..=3).flat_map(|needed| (0..8).map(move |bits| (needed, bits))) {
        let fake = fleet(2, 6, FleetState::Healthy);
        let mut record = Record::clone(&fake.record());
        let id = record.cluster_named("orders").unwrap().id;
        record.clusters.retain(|other, _| *other == id);
        record.clusters.get_mut(&id).unwrap().configs[0].sync_set.needed = needed;
        fake.reset_to(&Arc::new(record.clone()));
        let (cluster, needed) = (&record.clusters[&id], usize::from(needed));
        let set = &cluster.configs[0].sync_set;
        let standbys = || set.members.iter().map(|standby| &cluster.members[&standby.member]);
        let stopped: BTreeSet<MemberId> = standbys()
            .zip(0_u32..)
            .filter(|(_, bit)| stopped_bits & (1_u32 << bit) != 0)
            .map(|(member, _)| member.id)
            .collect();
        stop(&fake, cluster, &stopped);

        let (seen, voters) = (status(&fake, "").await, fake.raft().voters);
        let of_nodes = seen.nodes.iter().map(|node| (vec![node.name.clone()], &node.if_lost));
        for (names, forecast) in of_nodes.chain(seen.areas.iter().map(|area| (area.nodes.clone(), &area.if_lost))) {
            let lost: BTreeSet<NodeId> = names.iter().map(|name| record.node_named(name).unwrap().id).collect();
            let impact = forecast.as_ref().unwrap().impact;
            let context = format!("k = {needed}, stopped {stopped_bits:b}, lost {names:?}: {impact:?}");
            let left =
                standbys().filter(|member| !lost.contains(&member.node) && !stopped.contains(&member.id)).count();
            let loses_leader = lost.contains(&cluster.leader().unwrap().node);
            let has_quorum = 2 * voters.difference(&lost).count() > voters.len();
            let fails_over = loses_leader && has_quorum && left >= set.promises_needed() && left > needed;
            assert_eq!(impact == Impact::Failover, fails_over, "{context}");
            let loses_copies =
                loses_leader && standbys().filter(|member| lost.contains(&member.node)).count() >= needed;
            assert_eq!(impact == Impact::DataLoss, loses_copies, "{context}");
            if cluster.members.values().any(|member| lost.contains(&member.node)) {
                assert_eq!(impact == Impact::Nothing, !loses_leader && left >= needed, "{context}");
            }
            seen_impacts.insert(impact);
        }
    }
    assert_eq!(seen_impacts, BTreeSet::from([Impact::Nothing, Impact::Failover, Impact::WritesWait, Impact::DataLoss]));
}

#[tokio::test]
async fn a_cluster_lists_the_loss_of_each_host_apart_from_zones_and_regions() {
    let answer = get(&router(&fleet(5, 6, FleetState::Trouble)), "/v1/clusters/billing").await;
    let view: ClusterView = serde_json::from_str(&answer.text).unwrap();
    let effect = |name: &str| view.host_losses.iter().find(|loss| loss.node.as_deref() == Some(name)).unwrap().effect;
    assert_eq!((effect("db3"), effect("db4")), (LossEffect::WritesWait, LossEffect::WritesGoOn));
    assert!(!view.losses.is_empty() && view.losses.iter().all(|loss| loss.node.is_none()));
}
