//! Which standbys the directory offers to readers, and a cluster's default for `reads`.

use super::*;
use crate::network::settings::NetworkChange;
use crate::spec::gateway::Reads;

#[test]
fn a_standby_beside_the_leader_serves_readers_only_with_nearest_reads_across_regions() {
    let readers = |regions: &str, survive, reads| {
        let mut record = confirmed();
        for (node, (region, zone)) in record.nodes.values_mut().zip(regions.chars().zip("xxy".chars())) {
            (node.region, node.zone) = (region.into(), zone.into());
        }
        let cluster = record.clusters.get_mut(&APP).unwrap();
        (cluster.spec.survive, cluster.spec.gateway.reads) = (survive, reads);
        cluster.configs[0].sync_set.members.retain(|standby| standby.member != member(2));
        Vec::from_iter(record.directory().clusters.remove(&APP).unwrap().replicas)
    };
    let (nearest, region) = (Some(Reads::Nearest), Survive::Region);
    assert_eq!(readers("aab", region, nearest), [member(2), member(3)]);
    assert_eq!(readers("aab", region, None), [member(3)]);
    assert_eq!(readers("aaa", Survive::Zone, nearest), [member(3)], "one region reads as before");
    assert_eq!(readers("acb", region, nearest), [member(3)], "member 2 has left the set by a fault");
}

#[test]
fn a_copy_reads_like_its_source_and_a_new_cluster_from_the_nearest_standby() {
    let mut record = confirmed();
    record.apply(&Command::Network { at: WallTime(0), change: NetworkChange::Begin }).unwrap();
    let (new, forked) = fork_of(&record);
    let (id, cluster) = (new.id, Box::new(new));
    let mut fresh = record.clone();
    fresh.apply(&Command::CreateCluster { at: WallTime(9), cluster: cluster.clone() }).unwrap();
    assert_eq!(fresh.clusters[&id].reads(), Reads::Nearest);
    record.apply(&Command::ForkCluster { at: WallTime(9), cluster, forked }).unwrap();
    assert_eq!([APP, id].map(|id| record.clusters[&id].reads()), [Reads::Spread; 2]);
}
