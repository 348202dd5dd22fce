//! Lookups follow every change of the clusters, and a command copies only the clusters that it changes.

use super::*;

#[test]
fn lookups_follow_changes_and_leave_older_copies_alone() {
    let (before, [first, other]) = (confirmed(), [1, 9].map(NodeId::from_u128));
    let mut after = before.clone();
    let cluster = after.clusters.get_mut(&APP).unwrap();
    (cluster.spec.name, cluster.spec.survive) = ("shop".into(), Survive::Zone);
    cluster.members.get_mut(&member(1)).unwrap().node = other;
    let seen = |record: &Record| {
        let names = ["app", "shop"].map(|name| record.cluster_named(name).is_some());
        (names, [first, other].map(|node| record.clusters_on(node).count()), record.survives())
    };
    assert_eq!(seen(&after), ([false, true], [0, 1], Survive::Zone));
    assert_eq!(seen(&before), ([true, false], [1, 0], Survive::Host));
    after.clusters.clear();
    assert_eq!(seen(&after), ([false, false], [0, 0], Survive::Host));
}

#[test]
fn a_command_about_a_node_copies_no_cluster() {
    let mut record = confirmed();
    record.nodes.insert(node(9).id, node(9));
    let before = record.clone();
    record.apply(&Command::RemoveNode { at: WallTime(1), node: node(9).id }).unwrap();
    assert!(record.clusters.same_as(&before.clusters));
}
