//! Autoscaling among the controller's other concerns: room, quotas, operations, changes of the spec, and a new controller.

use super::traces::{reads, with_readers, writes};
use super::world::{APP, GB, HOUR, MINUTE, World};
use pgstead_types::autoscale::Resource::{Cpu, Readers};
use pgstead_types::autoscale::{Mode, Posted, Verdict};
use pgstead_types::projects::{ProjectChange, Quotas};
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Command, EpochReason, Leadership, Moving, NodeService, Refusal,
};
use pgstead_types::resources::Cpus;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Bytes, MemberId, NodeId, OperationId, WallTime};
use serde_json::{Value, json};
use std::time::Duration;

fn scaling_cpu(cpu: u32, weight: u16) -> Value {
    json!({ "cpu": cpu, "weight": weight, "autoscale": { "cpu": "1..12", "mode": "act" } })
}

fn update(world: &mut World, edit: impl FnOnce(&mut ClusterSpec)) {
    let (mut spec, revision, at) = (Box::new(world.app().spec.clone()), world.app().revision, WallTime(0));
    edit(&mut spec);
    let operation = OperationId::from_u128(1000 + u128::from(revision));
    let change = ClusterChange::UpdateSpec { operation, spec, consumer_password: None };
    for command in [
        Command::ChangeCluster { at, cluster: APP, revision, change },
        Command::EndOperation { at, operation, failure: None },
    ] {
        world.record.apply(&command).expect("the spec is valid");
    }
}

#[test]
fn a_new_controller_at_any_moment_neither_repeats_nor_undoes_a_step() {
    for changed_at_s in (20..15 * MINUTE).step_by(20) {
        let mut world = with_readers(json!({}));
        world.run(changed_at_s, |_| reads(7000));
        world.change_controller();
        if let Some(repeated) = world.last_entry.take() {
            assert!(matches!(world.record.apply(&repeated), Err(Refusal::StaleRevision { .. })));
        }
        world.run(40 * MINUTE, |_| reads(7000));
        world.change_controller();
        world.run(29 * MINUTE, |_| reads(0));
        assert_eq!(world.amounts(Readers), [3], "{changed_at_s}");
    }
}

#[test]
fn the_leader_grows_after_its_standbys_also_under_a_new_controller() {
    let mut world = World::with(scaling_cpu(1, 1));
    let cpus = |world: &World| Vec::from_iter(world.app().members.keys().map(|id| world.app().cpu_of(*id).unwrap().0));
    world.stalled = Some(NodeId::from_u128(3));
    world.run(5 * MINUTE, |_| writes(2800));
    assert_eq!(cpus(&world), [1000, 4000, 4000]);
    world.change_controller();
    world.stalled = None;
    world.run(MINUTE, |_| writes(2800));
    assert_eq!(cpus(&world), [4000; 3]);
    let revision = world.record.revision;
    world.run(2 * HOUR, |_| writes(2800));
    assert_eq!(world.record.revision, revision, "a steady load writes no entry");
    let events = world.events("autoscaled");
    assert!(events.len() == 1 && events[0].starts_with("cpu 1 -> 4: CPU of the busiest member: 2.8 now"), "{events:?}");
}

#[test]
fn the_smallest_dominant_share_gets_the_last_room() {
    for (weight_of_larger, expected) in [(1, [6000, 10_000]), (10, [12_000, 4000])] {
        let mut world = World::with(scaling_cpu(6, weight_of_larger));
        let smaller = world.add_cluster(scaling_cpu(2, 1)).unwrap();
        world.run(10 * MINUTE, |_| writes(9000));
        assert_eq!([APP, smaller].map(|id| world.record.clusters[&id].size().of(Cpu)), expected);
        assert!(world.findings.iter().any(|one| one.code == "autoscale_no_room" && one.cluster == Some(smaller)));
    }
}

#[test]
fn only_as_many_readers_are_wanted_as_hosts_can_take() {
    let mut world = with_readers(json!({}));
    for node in (5..=8).map(NodeId::from_u128) {
        world.record.apply(&Command::SetNodeService { at: WallTime(0), node, service: NodeService::Cordoned }).unwrap();
    }
    world.run(HOUR, |_| reads(7000));
    assert_eq!((world.amounts(Readers), world.verdict()), (vec![1], Verdict::NoRoom));
}

#[test]
fn a_quota_counts_the_upper_bounds_and_a_lowered_one_stops_growth() {
    let mut world = World::with(json!({}));
    let quotas = |memory: &str| serde_json::from_value::<Quotas>(json!({ "memory": memory })).unwrap();
    let project = |change| Command::Project { at: WallTime(0), change };
    world.record.apply(&project(ProjectChange::Create { name: "shop".into(), quotas: quotas("8GB") })).unwrap();
    let spec = |readers: &str| json!({ "project": "shop", "cpu": 1, "memory": "1GB", "autoscale": { "readers": readers, "memory": "1GB..2GB", "mode": "act" } });
    assert!(matches!(world.add_cluster(spec("0..2")), Err(Refusal::OverQuota { .. })));
    world.add_cluster(spec("0..1")).unwrap();
    world.record.apply(&project(ProjectChange::SetQuotas { name: "shop".into(), quotas: quotas("3GB") })).unwrap();
    world.run(HOUR, |_| reads(7000));
    assert!(world.changes.is_empty() && world.findings[0].message.contains("its quota is 3GB"), "{:?}", world.findings);
}

#[test]
fn nothing_changes_during_other_work() {
    const OPERATION: OperationId = OperationId::from_u128(9);
    const MEMBER: MemberId = MemberId::from_u128(102);
    let works: [fn(&mut ClusterRecord); 4] = [
        |cluster| cluster.leadership = Leadership::Electing { reason: EpochReason::Restart, preferred: None },
        |cluster| cluster.moving = Some(Moving { operation: OPERATION, member: MEMBER, to: MemberId::from_u128(103) }),
        |cluster| {
            cluster.restart = serde_json::from_value(json!({ "operation": OPERATION, "remaining": [MEMBER] })).unwrap()
        },
        |cluster| cluster.updating = Some(OPERATION),
    ];
    for begin in works {
        let mut world = World::with(scaling_cpu(1, 1));
        let before = world.app().clone();
        begin(world.cluster_mut(APP));
        world.run(HOUR, |_| writes(2800));
        assert_eq!((world.changes.len(), world.verdict()), (0, Verdict::Paused));
        *world.cluster_mut(APP) = before;
        world.run(2 * MINUTE, |_| writes(2800));
        assert_eq!(world.amounts(Cpu), [4000]);
    }
}

#[test]
fn advice_changes_nothing_and_only_the_bounds_of_a_spec_undo_a_size() {
    let mut world = World::with(json!({ "cpu": 1, "autoscale": { "cpu": "1..12" } }));
    let cpu = |world: &World| world.app().reservation().cpu;
    world.run(HOUR, |_| writes(2800));
    world.change_controller();
    world.run(HOUR, |_| writes(2800));
    assert_eq!((cpu(&world), world.events("autoscale_advised").len()), (Cpus(1000), 1));
    update(&mut world, |spec| spec.autoscale.mode = Some(Mode::Act));
    world.run(5 * MINUTE, |_| writes(2800));
    update(&mut world, |spec| spec.replace_after = "1h".parse().unwrap());
    update(&mut world, |spec| spec.autoscale.mode = None);
    assert_eq!(cpu(&world), Cpus(4000));
    update(&mut world, |spec| spec.autoscale.cpu = "1..3".parse().ok());
    assert_eq!(cpu(&world), Cpus(3000));
    update(&mut world, |spec| spec.autoscale = Default::default());
    assert!(cpu(&world) == Cpus(1000) && world.app().scaled.is_default());
}

#[test]
fn posted_figures_count_until_they_expire() {
    let mut world = with_readers(json!({ "target": "100 posted", "cpu": "2..4" }));
    let figures =
        Posted { load: Some(400), cpu: Some(Cpus(64_000)), memory: None, valid_for: Duration::from_secs(300) };
    world.autoscaler.post(APP, figures, world.now());
    world.run(2 * HOUR, |_| reads(0));
    assert_eq!((world.amounts(Readers), world.amounts(Cpu)), (vec![2], vec![4000, 2000]));
    assert!(world.findings[0].message.contains("has expired"), "{:?}", world.findings);
}

#[test]
fn the_growth_of_each_volume_is_one_event() {
    let mut world = World::with(json!({ "volume_limit": "100GB" }));
    for size in [Some(8), None, Some(10)] {
        world.volume_size = size.map(|size| Bytes(size * GB));
        world.run(MINUTE, |_| reads(0));
    }
    world.change_controller();
    world.run(MINUTE, |_| reads(0));
    assert_eq!(world.events("volume_grew").len(), 3);
    assert_eq!(world.events("volume_grew")[0], "the volume of m-101 grew from 8GB to 10GB");
}
