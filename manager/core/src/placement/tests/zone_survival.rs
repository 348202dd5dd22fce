//! Tests of where members and Raft voters are placed when a cluster must survive the loss of a zone or a region.

use super::*;

fn surviving(survive: Survive, members: u8) -> ClusterSpec {
    ClusterSpec { survive, members, ..ClusterSpec::named("app") }
}

fn placed(all: &Nodes, spec: &ClusterSpec, request: PlacementRequest<'_>) -> Result<Vec<NodeId>, PlacementError> {
    let facts = Facts::default().with_all(all.record.nodes.keys().copied());
    place(&all.record, &facts, spec, request).nodes().map(|(nodes, _)| nodes)
}

#[test]
fn members_are_spread_over_regions_before_zones() {
    let all = nodes(&["eu/a", "eu/b", "eu/c", "eu/d", "us/a", "us/a", "ap/a", "ap/a"]);
    let spec = ClusterSpec { sync_replicas: Some(2), ..surviving(Survive::Region, 6) };
    assert_eq!(placed(&all, &spec, PlacementRequest::New), Ok([1, 5, 7, 2, 6, 8].map(id).to_vec()));
}

#[test]
fn two_regions_are_refused_with_the_rule() {
    let all = nodes(&["eu/a", "eu/b", "us/a", "us/b"]);
    let refused = placed(&all, &surviving(Survive::Region, 3), PlacementRequest::New).unwrap_err().to_string();
    assert!(refused.contains("needs members in 3 regions"), "{refused}");
    assert!(placed(&all, &surviving(Survive::Zone, 3), PlacementRequest::New).is_ok());
}

#[test]
fn the_last_member_of_a_third_zone_does_not_move_into_the_others() {
    let mut all = nodes(&["a", "b", "c", "a", "c"]);
    let spec = surviving(Survive::Zone, 3);
    let cluster = all.cluster(spec.clone(), &[1, 2, 3]);
    let cluster = &all.record.clusters[&cluster];
    let member = *cluster.members.keys().next_back().unwrap();
    let moved = |to| placed(&all, &spec, PlacementRequest::Replacement { cluster, member, to });
    assert!(matches!(moved(Some(id(4))), Err(PlacementError::Unfit { why, .. }) if why.contains("too close")));
    assert_eq!(moved(None), Ok(vec![id(5)]));
}

#[test]
fn no_region_keeps_most_voters_once_a_cluster_is_to_survive_it() {
    let mut all = nodes(&["eu/a", "eu/a", "eu/b", "eu/c", "us/a", "ap/a"]);
    assert_eq!(wanted_voters(&all.record), [1, 2, 3, 4, 5].map(id).into());
    all.cluster(surviving(Survive::Region, 3), &[1, 5, 6]);
    assert_eq!(wanted_voters(&all.record), [1, 5, 6].map(id).into());
    all.add("us/a");
    assert_eq!(wanted_voters(&all.record), [1, 3, 5, 6, 7].map(id).into());
}

#[test]
fn a_cluster_that_asks_for_regions_in_vain_leaves_the_voters_spread_over_zones() {
    let mut all = nodes(&["eu/a", "eu/a", "eu/a", "us/a", "us/b"]);
    all.cluster(surviving(Survive::Zone, 3), &[1, 4, 5]);
    all.cluster(ClusterSpec { name: "shop".into(), ..surviving(Survive::Region, 3) }, &[2, 4, 5]);
    assert_eq!(wanted_voters(&all.record), [1, 4, 5].map(id).into());
}

#[test]
fn a_changed_spec_counts_neither_on_a_move_nor_on_a_lost_member() {
    let mut all = nodes(&["a", "a", "b", "c"]);
    let cluster = all.cluster(surviving(Survive::Host, 4), &[1, 2, 3, 4]);
    let mut cluster = all.record.clusters[&cluster].clone();
    let fits = |cluster: &ClusterRecord, reachable| {
        is_spread_for(
            &all.record,
            &Facts::default().with_all((1..=reachable).map(id)),
            cluster,
            &surviving(Survive::Zone, 3),
        )
    };
    assert!(fits(&cluster, 4) && !fits(&cluster, 3));
    let members: Vec<MemberId> = cluster.members.keys().copied().collect();
    cluster.spec.members = 3;
    cluster.moving = Some(pgstead_types::record::Moving {
        operation: OperationId::from_u128(1),
        member: members[1],
        to: members[3],
    });
    assert!(!fits(&cluster, 4));
}
