//! Images, the users of isolated clusters, and changes of a cluster's image.

use super::*;
use crate::images::{Image, ImageChange};
use crate::settings::RestartWhen;
use crate::spec::Runtime;

const OPERATION: OperationId = OperationId::from_u128(7);

fn with_images() -> Record {
    let mut record = confirmed();
    record.apply(&Command::BeginRuntimes { at: WallTime(0) }).unwrap();
    for (name, major) in [("old", 15), ("new", 15), ("next", 17)] {
        let image: Image = serde_json::from_value(serde_json::json!({
            "name": name, "digest": name, "source": "", "added_at": WallTime(0), "added_on": node(1).id, "architecture": "amd64",
            "layers": [], "bin_dir": "/bin", "major": major, "version": "", "installation": {}, "locales": [], "collation_libraries": {},
        }))
        .unwrap();
        record.apply(&Command::Image { at: WallTime(0), change: ImageChange::Add(Box::new(image)) }).unwrap();
    }
    record
}

fn apply(record: &mut Record, change: ClusterChange) -> Result<Applied, Refusal> {
    let revision = record.clusters[&APP].revision;
    record.apply(&Command::ChangeCluster { at: WallTime(1), cluster: APP, revision, change })
}

fn change_to(record: &mut Record, image: &str, restart: Option<RestartWhen>) -> Result<Applied, Refusal> {
    let spec = Box::new(ClusterSpec { image: Some(image.into()), ..record.clusters[&APP].spec.clone() });
    let (added, consumer_password, passwords) = Default::default();
    apply(
        record,
        ClusterChange::ChangeSettings { operation: OPERATION, spec, added, consumer_password, restart, passwords },
    )
}

fn settle(record: &mut Record) {
    let settings = record.clusters[&APP].unproven.as_ref().unwrap().revision;
    apply(record, ClusterChange::SettleSettings { settings }).unwrap();
}

fn remove(record: &mut Record, name: &str) -> Result<Applied, Refusal> {
    record.apply(&Command::Image { at: WallTime(2), change: ImageChange::Remove { name: name.into() } })
}

#[test]
fn an_unknown_image_or_another_major_version_changes_nothing() {
    let mut record = with_images();
    let before = record.clone();
    for image in ["absent", "next"] {
        assert!(change_to(&mut record, image, None).is_err(), "{image}");
        assert_eq!(record, before);
    }
}

#[test]
fn an_image_stays_while_members_may_go_back_to_it() {
    let mut record = with_images();
    change_to(&mut record, "old", None).unwrap();
    settle(&mut record);
    change_to(&mut record, "new", None).unwrap();
    assert!(remove(&mut record, "old").is_err() && remove(&mut record, "new").is_err());
    settle(&mut record);
    remove(&mut record, "old").unwrap();
}

#[test]
fn a_cluster_keeps_its_user_and_its_fork_gets_another() {
    let mut record = with_images();
    assert_eq!(record.clusters[&APP].user, None);
    change_to(&mut record, "old", None).unwrap();
    change_to(&mut record, "new", None).unwrap();
    let (mut new, forked) = fork_of(&record);
    new.spec.runtime = Some(Runtime::Container);
    let fork = new.id;
    record.apply(&Command::ForkCluster { at: WallTime(9), cluster: Box::new(new), forked }).unwrap();
    assert_eq!([APP, fork].map(|id| record.clusters[&id].user), [Some(1), Some(2)]);
}

#[test]
fn a_failed_image_is_taken_from_the_members_that_already_run_it() {
    let mut record = with_images();
    change_to(&mut record, "new", Some(RestartWhen::Now)).unwrap();
    let switched = BTreeSet::from([member(2), member(3)]);
    let revert = ClusterChange::RevertEnvironment { member: member(3), why: "why".into(), switched: switched.clone() };
    apply(&mut record, revert).unwrap();
    let cluster = &record.clusters[&APP];
    assert!(!cluster.spec.names_runtime_keys() && cluster.unproven.is_none());
    let restart = cluster.restart.as_ref().unwrap();
    assert_eq!((&restart.remaining, restart.current), (&switched, Some(member(3))));
    assert_eq!(cluster.members[&member(3)].restarts, 1, "it may not stream, so it is restarted at once");
    assert!(matches!(record.operations[&OPERATION].state, OperationState::Failed { .. }));
}

#[test]
fn the_way_back_from_an_image_does_not_reopen_a_removed_destination() {
    let mut record = with_images();
    change_to(&mut record, "old", None).unwrap();
    settle(&mut record);
    record.clusters.get_mut(&APP).unwrap().spec.egress.insert("db.example.com".parse().unwrap());
    change_to(&mut record, "new", None).unwrap();
    record.clusters.get_mut(&APP).unwrap().spec.egress.clear();
    let revert = ClusterChange::RevertEnvironment { member: member(3), why: "why".into(), switched: BTreeSet::new() };
    apply(&mut record, revert).unwrap();
    let spec = &record.clusters[&APP].spec;
    assert_eq!((spec.image.as_deref(), spec.egress.len()), (Some("old"), 0));
}

#[test]
fn a_cluster_neither_enters_nor_leaves_micro_vms_and_keeps_them_on_the_way_back_from_an_image() {
    let mut record = with_images();
    let change_runtime = |record: &mut Record, runtime| {
        let spec = Box::new(ClusterSpec { runtime: Some(runtime), ..record.clusters[&APP].spec.clone() });
        let (added, consumer_password, passwords, restart) = Default::default();
        let change =
            ClusterChange::ChangeSettings { operation: OPERATION, spec, added, consumer_password, restart, passwords };
        apply(record, change).unwrap_err().to_string()
    };
    change_to(&mut record, "old", None).unwrap();
    settle(&mut record);
    assert!(change_runtime(&mut record, Runtime::Vm).contains("microVM"));
    record.clusters.get_mut(&APP).unwrap().spec.runtime = Some(Runtime::Vm);
    assert!(change_runtime(&mut record, Runtime::Container).contains("microVM"));

    change_to(&mut record, "new", None).unwrap();
    let revert = ClusterChange::RevertEnvironment { member: member(3), why: "why".into(), switched: BTreeSet::new() };
    apply(&mut record, revert).unwrap();
    assert!(record.clusters[&APP].spec.is_in_vm());

    let (mut new, forked) = fork_of(&record);
    new.spec.runtime = Some(Runtime::Container);
    let refusal = record.apply(&Command::ForkCluster { at: WallTime(9), cluster: Box::new(new), forked }).unwrap_err();
    assert!(refusal.to_string().contains("a fork into another runtime"), "{refusal}");
}
