//! Tests the orders for cascading replication: which are accepted, and when they end.

use super::*;

/// Builds a record whose cluster has four members and allows cascading replication. Member 1 leads with an empty sync set, so any standby
/// may be cascaded.
fn cascading() -> Record {
    let mut record = confirmed();
    if let Some(cluster) = record.clusters.get_mut(&APP) {
        let fourth = MemberRecord { id: member(4), name: "app-4".into(), ..cluster.members[&member(3)].clone() };
        cluster.members.insert(fourth.id, fourth);
        cluster.spec.members = 4;
        cluster.spec.cascade = crate::spec::Cascade::Zone;
        cluster.configs[0].sync_set = SyncSet::default();
    }
    record
}
fn upstreams(orders: &[(u128, u128)]) -> ClusterChange {
    let upstreams =
        orders.iter().map(|(member, relay)| (first_incarnation(*member), first_incarnation(*relay))).collect();
    ClusterChange::SetUpstreams { epoch: Epoch(1), upstreams }
}

#[test]
fn a_relay_cannot_be_the_standby_itself_the_leader_or_a_cascaded_standby() {
    let mut record = cascading();
    for (wrong, why) in [
        (&[(2, 2)][..], "itself"),
        (&[(2, 1)], "leads"),
        (&[(1, 2)], "leads"),
        (&[(2, 3), (3, 2)], "nobody streams from it"),
        (&[(2, 9)], "present incarnation"),
    ] {
        let refused = change(&mut record, upstreams(wrong)).unwrap_err().to_string();
        assert!(refused.contains(why), "{wrong:?}: {refused}");
    }
    change(&mut record, upstreams(&[(3, 2)])).unwrap();
    let cluster = &record.clusters[&APP];
    assert_eq!(cluster.relay_of(member(3)), Some(member(2)));
    assert_eq!(cluster.relayed_by(member(2)), [first_incarnation(3)].into());
    assert!(change(&mut record, upstreams(&[(3, 2)])).is_err(), "it is so already");
}

#[test]
fn a_return_to_the_leader_is_recorded_until_the_epoch_or_the_incarnation_ends() {
    let mut record = cascading();
    change(&mut record, upstreams(&[(3, 2), (4, 2)])).unwrap();
    assert!(record.clusters[&APP].returned.is_empty());
    change(&mut record, upstreams(&[(4, 2)])).unwrap();
    let first = record.clusters[&APP].revision;
    assert_eq!(record.clusters[&APP].returned, [(first_incarnation(3), first)].into());
    // The map `returned` lists standbys that went back from a relay to the leader, also if the relay was rebuilt. A standby that is
    // cascaded again is taken off the list.
    change(&mut record, upstreams(&[(3, 2), (4, 2)])).unwrap();
    assert!(record.clusters[&APP].returned.is_empty());
    change(&mut record, ClusterChange::Rebuild { member: member(2), incarnation: 2, why: "it diverged".into() })
        .unwrap();
    let second = record.clusters[&APP].revision;
    assert_eq!(record.clusters[&APP].returned, [(first_incarnation(3), second), (first_incarnation(4), second)].into());
    change(&mut record, ClusterChange::Rebuild { member: member(3), incarnation: 2, why: "it diverged".into() })
        .unwrap();
    assert_eq!(record.clusters[&APP].returned, [(first_incarnation(4), second)].into());
    change(&mut record, begin(2)).unwrap();
    assert!(record.clusters[&APP].returned.is_empty());
}

/// The serialised form of cascading replication in the record must not change, because nodes of other versions read it.
#[test]
fn the_stored_forms_of_cascading_do_not_change() {
    let mut record = cascading();
    let command = upstreams(&[(3, 2)]);
    let incarnation = |n: u128| format!("{}", first_incarnation(n));
    let (fed, relay) = (incarnation(3), incarnation(2));
    let expected = serde_json::json!({ "change": "set_upstreams", "epoch": 1, "upstreams": { &fed: &relay } });
    assert_eq!(serde_json::to_value(&command).unwrap(), expected);
    assert_eq!(serde_json::from_value::<ClusterChange>(expected).unwrap(), command);
    change(&mut record, upstreams(&[(3, 2), (4, 2)])).unwrap();
    change(&mut record, command).unwrap();
    let cluster = &record.clusters[&APP];
    let stored = serde_json::to_value(cluster).unwrap();
    assert_eq!(stored["upstreams"], serde_json::json!({ &fed: &relay }));
    assert_eq!(stored["returned"], serde_json::json!({ incarnation(4): cluster.revision }));
    assert_eq!(stored["spec"]["cascade"], "zone");
    assert_eq!(&serde_json::from_value::<ClusterRecord>(stored).unwrap(), cluster);
    // Without cascaded standbys, the stored form is the same as in older versions.
    let plain = serde_json::to_value(&confirmed().clusters[&APP]).unwrap();
    assert!(plain.get("upstreams").is_none() && plain.get("returned").is_none(), "{plain}");
    let mut told = crate::report::Upstream::of(member(1), Epoch(2));
    assert!(serde_json::to_value(told).unwrap().get("relay").is_none());
    told.relay = Some(member(2));
    assert_eq!(serde_json::to_value(told).unwrap()["relay"], serde_json::to_value(member(2)).unwrap());
}

#[test]
fn standbys_of_the_sync_set_stream_from_the_leader() {
    let mut record = cascading();
    change(&mut record, upstreams(&[(3, 2)])).unwrap();
    let set = SyncSet { members: [first_incarnation(2), first_incarnation(3)].into(), needed: 1 };
    change(&mut record, ClusterChange::SetSyncSet { epoch: Epoch(1), set }).unwrap();
    assert!(record.clusters[&APP].upstreams.is_empty(), "it counts now");
    let refused = change(&mut record, upstreams(&[(3, 2)])).unwrap_err().to_string();
    assert!(refused.contains("sync set"), "{refused}");
}

#[test]
fn a_new_epoch_or_planned_work_ends_all_cascading() {
    let operation = OperationId::from_u128(7);
    let rebuilt = |n| ClusterChange::Rebuild { member: member(n), incarnation: 2, why: "it diverged".into() };
    for ends in [
        begin(2),
        ClusterChange::RequestSwitchover { operation, to: member(2) },
        ClusterChange::RequestRestart { operation },
        ClusterChange::RequestDelete { operation },
        rebuilt(2),
        rebuilt(3),
    ] {
        let mut record = cascading();
        record.clusters.get_mut(&APP).unwrap().creating = None;
        change(&mut record, upstreams(&[(3, 2)])).unwrap();
        change(&mut record, ends.clone()).unwrap();
        assert!(record.clusters[&APP].upstreams.is_empty(), "{ends:?}");
        assert!(change(&mut record, upstreams(&[(3, 2)])).is_err(), "{ends:?}: not while that is under way");
    }
}

#[test]
fn joining_and_leaving_members_take_no_part_in_cascading() {
    for (who, standing) in
        [(2, Standing::Joining), (2, Standing::Leaving), (3, Standing::Joining), (3, Standing::Leaving)]
    {
        let mut record = cascading();
        let cluster = record.clusters.get_mut(&APP).unwrap();
        cluster.members.get_mut(&member(who)).unwrap().standing = standing;
        let refused = change(&mut record, upstreams(&[(3, 2)])).unwrap_err().to_string();
        assert!(refused.contains("joining or leaving"), "{who} {standing:?}: {refused}");
    }
    // Give the cluster one member more than its spec asks for, so that a cascaded standby can be marked as leaving.
    let mut record = cascading();
    record.clusters.get_mut(&APP).unwrap().spec.members = 3;
    change(&mut record, upstreams(&[(3, 2), (4, 2)])).unwrap();
    change(&mut record, ClusterChange::MarkLeaving { member: member(3), instead_of: None }).unwrap();
    let cluster = &record.clusters[&APP];
    assert_eq!(cluster.upstreams, [(first_incarnation(4), first_incarnation(2))].into());
    assert_eq!(cluster.returned, [(first_incarnation(3), cluster.revision)].into());
    change(&mut record, ClusterChange::RemoveMember { member: member(3), lost: false }).unwrap();
    let cluster = &record.clusters[&APP];
    assert_eq!(cluster.upstreams, [(first_incarnation(4), first_incarnation(2))].into());
    assert!(cluster.returned.is_empty() && cluster.relay_of(member(3)).is_none());
}
