//! When the planner may switch a cluster over.

use super::*;
use crate::observed::testing::{OPERATION, World, lag, member, node, world};
use pgstead_types::WallTime;
use pgstead_types::record::{NodeService, OperationRecord};
use pgstead_types::resources::{Cpus, Figures, MemberUsage, NodeCapacity, NodeUsage};
use std::sync::Arc;

/// The leader `a` uses 0.9 of its node's only CPU. The nodes of `b` and `c` have two and four.
fn busy() -> (World, Record) {
    let (mut world, mut record) = (world().leader("a").standby("b", lag(0)).standby("c", lag(0)), Record::default());
    for (name, used, offered) in [("a", 900, 1000), ("b", 100, 2000), ("c", 100, 4000)] {
        let long = Figures { cpu: Some(Cpus(used)), ..Figures::default() };
        let usage = NodeUsage {
            capacity: NodeCapacity::of(Cpus(offered), Bytes(1 << 40)),
            members: [(member(name), MemberUsage { long, ..MemberUsage::default() })].into(),
            every_ms: u32::MAX,
            ..NodeUsage::default()
        };
        world.observed.nodes.get_mut(&node(name)).unwrap().report.usage = Some(Arc::new(usage));
        let held = NodeRecord {
            id: node(name),
            name: name.into(),
            host: String::new(),
            port: 1,
            region: "eu".into(),
            zone: name.into(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: Vec::new(),
            joined_at: WallTime(0),
            service: NodeService::Open,
        };
        record.nodes.insert(held.id, held);
    }
    world.record.spec.maintenance_window = Some("Sun 02:00-04:00".into());
    record.clusters.insert(world.record.id, world.record.clone());
    (world, record)
}

fn actions(world: &World, record: &Record, automatic: Option<&BusyNodes>) -> Vec<Relief> {
    let plan =
        Rebalancer { record, observed: &world.observed, policy: &world.policy }.plan(automatic, &BTreeMap::new());
    plan.steps.iter().map(|step| step.action).collect()
}

#[test]
fn the_leader_goes_to_the_emptiest_node_of_its_region_and_only_with_all_measurements() {
    let (mut world, mut record) = busy();
    assert_eq!(actions(&world, &record, None), [Relief::SwitchOver(member("c"))]);
    record.nodes.get_mut(&node("c")).unwrap().region = "us".into();
    assert_eq!(actions(&world, &record, None), [Relief::SwitchOver(member("b"))]);
    world.observed.nodes.get_mut(&node("c")).unwrap().report.usage = None;
    assert_eq!(actions(&world, &record, None), []);
}

#[test]
fn the_controller_waits_for_the_switch_half_an_hour_the_window_and_the_clusters_rest() {
    let ((mut world, mut record), mut busy) = (busy(), BusyNodes::default());
    let sunday = |time: &str| WallTime::parse(&format!("2026-03-01T{time}:00Z")).unwrap();
    for minute in 0..=30 {
        world = world.later(Duration::from_secs(60));
        world.observed.wall = sunday("03:00");
        Rebalancer { record: &record, observed: &world.observed, policy: &world.policy }.sample(&mut busy);
        assert_eq!(actions(&world, &record, Some(&busy)).len(), usize::from(minute == 30), "minute {minute}");
    }
    world.observed.wall = sunday("05:00");
    assert_eq!(actions(&world, &record, Some(&busy)), []);
    let [mut any_time, mut switched_off] = [record.clone(), record.clone()];
    any_time.clusters.get_mut(&world.record.id).unwrap().spec.maintenance_window = None;
    assert_eq!(actions(&world, &any_time, Some(&busy)), []);
    any_time.clusters.get_mut(&world.record.id).unwrap().spec.rebalance = Some(true);
    assert_eq!(actions(&world, &any_time, Some(&busy)).len(), 1);

    world.observed.wall = sunday("03:00");
    switched_off.clusters.get_mut(&world.record.id).unwrap().spec.rebalance = Some(false);
    assert_eq!((actions(&world, &switched_off, Some(&busy)).len(), actions(&world, &switched_off, None).len()), (0, 1));
    for (at, by_hand) in [(sunday("02:58"), 0), (sunday("02:00"), 1)] {
        let (kind, cluster, state) = (OperationKind::Switchover, world.record.id, OperationState::Succeeded { at });
        record.operations.insert(
            OPERATION,
            OperationRecord { id: OPERATION, kind, cluster, cluster_name: "app".into(), started_at: at, state },
        );
        assert_eq!((actions(&world, &record, Some(&busy)).len(), actions(&world, &record, None).len()), (0, by_hand));
    }
}

#[test]
fn a_cluster_stays_as_it_is_while_a_rollback_is_to_replace_it() {
    let (world, mut record) = busy();
    let place =
        pgstead_types::record::TakesPlace { operation: OPERATION, of: world.record.id, kept_as: "app-kept".into() };
    let id = ClusterId::from_u128(2);
    record
        .clusters
        .insert(id, ClusterRecord { id, takes_place: Some(place), members: BTreeMap::new(), ..world.record.clone() });
    let plan =
        Rebalancer { record: &record, observed: &world.observed, policy: &world.policy }.plan(None, &BTreeMap::new());
    assert!(
        plan.steps.is_empty() && plan.notes.iter().any(|note| note.contains("a stays: a rollback")),
        "{:?}",
        plan.notes
    );
}
