//! Tests of what the record keeps about home regions, and of the members that `members_in` refuses.

use super::*;

const OPERATION: OperationId = OperationId::from_u128(9);

/// Member 1 leads in region r1, which is the home region. Members 2 and 3 are in r2 and r3.
fn at_home() -> Record {
    let mut record = confirmed();
    (1..).zip(record.nodes.values_mut()).for_each(|(n, node): (u8, _)| node.region = format!("r{n}"));
    update(&mut record, |spec| spec.leader_regions = vec!["r1".into()]).unwrap();
    record
}

fn update(record: &mut Record, alter: impl FnOnce(&mut ClusterSpec)) -> Result<(), Refusal> {
    let mut spec = Box::new(record.clusters[&APP].spec.clone());
    alter(&mut spec);
    let operation = OperationId::from_u128(100 + u128::from(record.revision));
    change(record, ClusterChange::UpdateSpec { operation, spec, consumer_password: None }).map(drop)
}

/// Begins and ends a switchover, and returns whether the return home is suspended afterwards.
fn suspends(record: &mut Record, begin: ClusterChange, failure: Option<&str>) -> bool {
    change(record, begin).unwrap();
    change(record, ClusterChange::EndSwitchover { failure: failure.map(str::to_string) }).unwrap();
    record.clusters[&APP].planned.home.suspended
}

#[test]
fn only_an_operators_successful_choice_suspends_the_return() {
    let (mut record, to) = (at_home(), member(2));
    let chosen = record.clusters[&APP].chosen_switchover(OPERATION, to);
    assert!(!suspends(&mut record, ClusterChange::RequestSwitchover { operation: OPERATION, to }, None));
    assert!(!suspends(&mut record, chosen.clone(), Some("it was not ready")));
    assert!(suspends(&mut record, chosen.clone(), None));
    assert!(change(&mut record, ClusterChange::ReturnHome { at: WallTime(0), operation: OPERATION, to }).is_err());

    update(&mut record, |spec| spec.zones_min = Some(2)).unwrap();
    assert!(record.clusters[&APP].planned.home.suspended, "another key does not resume it");
    let mut resumed = record.clone();
    change(&mut resumed, ClusterChange::ResumeHome { operation: OPERATION, with_update: false }).unwrap();
    assert!(resumed.clusters[&APP].planned.home.is_default());
    update(&mut record, |spec| spec.leader_regions = vec!["r2".into()]).unwrap();
    assert!(record.clusters[&APP].planned.home.is_default());
    assert!(!suspends(&mut record, chosen, None), "the target is in the first home region");
}

#[test]
fn a_cluster_without_home_regions_stores_nothing_new() {
    let mut record = confirmed();
    let chosen = record.clusters[&APP].chosen_switchover(OPERATION, member(2));
    assert!(matches!(chosen, ClusterChange::RequestSwitchover { .. }));
    assert!(!suspends(&mut record, chosen, None));
    assert!(!serde_json::to_string(&record).unwrap().contains("home"));
}

#[test]
fn the_changes_for_home_regions_keep_their_stored_form() {
    use serde_json::json;
    let id = "00000000-0000-0000-0000-000000000007";
    for stored in [
        json!({ "change": "choose_leader", "operation": id, "to": id }),
        json!({ "change": "return_home", "at": 5, "operation": id, "to": id }),
        json!({ "change": "resume_home", "operation": id, "with_update": false }),
    ] {
        let read: ClusterChange = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&read).unwrap(), stored);
    }
}

#[test]
fn no_member_is_added_outside_members_in() {
    let mut record = at_home();
    record.nodes.insert(NodeId::from_u128(4), NodeRecord { region: "r3".into(), ..node(4) });
    update(&mut record, |spec| spec.members_in = [("r1".to_string(), 2), ("r2".to_string(), 1)].into()).unwrap();
    let cluster = &record.clusters[&APP];
    let (node, volume) = (NodeId::from_u128(4), VolumeId::from_u128(4));
    let added =
        MemberRecord { id: member(4), name: "app-4".into(), node, volume, ..cluster.members[&member(3)].clone() };
    let moved = cluster.move_entry(OPERATION, member(3), added);
    assert!(change(&mut record, moved).unwrap_err().to_string().contains("node n4 is in region r3"));

    let (mut new, forked) = fork_of(&record);
    new.spec.members_in = [("r1".to_string(), 1)].into();
    let refused = record.apply(&Command::ForkCluster { at: WallTime(9), cluster: Box::new(new), forked });
    assert!(refused.unwrap_err().to_string().contains("node n2 is in region r2"));
}
