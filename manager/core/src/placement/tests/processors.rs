//! All members of a cluster, and its forks and restores, have one kind of processor.

use super::*;
use pgstead_types::Processor;

/// The first `arm` of five nodes are arm64.
fn mixed(arm: usize) -> Nodes {
    let mut all = nodes(&["a", "b", "c", "d", "e"]);
    (1..=arm).for_each(|n| all.node(n).processor = Processor::AARCH64);
    all
}

fn chosen(all: &Nodes, spec: &ClusterSpec, request: PlacementRequest<'_>) -> Result<Vec<NodeId>, String> {
    let (mut nodes, _) = place(&all.record, &all.facts(), spec, request).nodes().map_err(|why| why.to_string())?;
    nodes.sort();
    Ok(nodes)
}

#[test]
fn a_new_cluster_takes_the_processor_that_has_enough_nodes() {
    for spec in [spec(3), ClusterSpec { postgres: Some(15), ..spec(3) }] {
        assert_eq!(chosen(&mixed(2), &spec, PlacementRequest::New), Ok(vec![id(3), id(4), id(5)]));
        assert_eq!(chosen(&mixed(3), &spec, PlacementRequest::New), Ok(vec![id(1), id(2), id(3)]));
    }
    assert!(chosen(&mixed(2), &spec(4), PlacementRequest::New).unwrap_err().contains("2 with another processor"));
    assert_eq!(chosen(&mixed(5), &spec(5), PlacementRequest::New).map(|nodes| nodes.len()), Ok(5));
}

#[test]
fn a_member_moves_only_to_the_processor_of_its_cluster() {
    let mut all = mixed(3);
    let app = all.cluster(spec(2), &[1, 2]);
    let cluster = &all.record.clusters[&app];
    let member = *cluster.members.keys().next().unwrap();
    let moved = |to| chosen(&all, &cluster.spec, PlacementRequest::Replacement { cluster, member, to });
    assert_eq!(moved(None), Ok(vec![id(3)]));
    assert!(moved(Some(id(4))).unwrap_err().ends_with("its processor is x86_64, and the cluster's data needs aarch64"));
}

#[test]
fn a_restore_takes_the_processor_of_its_backup_and_a_fork_that_of_its_data() {
    let (all, of, beside) = (mixed(2), ClusterId::from_u128(1), &BTreeSet::new());
    let restore = |members, processor| {
        chosen(&all, &spec(members), PlacementRequest::Restore { of, major: 15, processor: &processor })
    };
    assert_eq!(restore(2, Processor::AARCH64), Ok(vec![id(1), id(2)]));
    assert_eq!(restore(3, Processor::X86_64), Ok(vec![id(3), id(4), id(5)]));
    assert!(restore(3, Processor::AARCH64).is_err());
    let fork = PlacementRequest::Fork { of, first: id(2), major: 15, beside, is_repair: false };
    assert_eq!(chosen(&all, &spec(2), fork), Ok(vec![id(1), id(2)]));
}
