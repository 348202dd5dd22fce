//! Tests of where members are placed with `leader_regions` and `members_in`.

use super::*;
use pgstead_types::spec::parse_members_in;

fn counted(counts: &str) -> ClusterSpec {
    let members_in = parse_members_in(counts).unwrap();
    ClusterSpec { members: members_in.values().sum(), members_in, ..ClusterSpec::named("app") }
}

fn six() -> Nodes {
    nodes(&["eu/a", "eu/b", "eu/c", "us/a", "us/b", "ap/a"])
}

#[test]
fn a_new_cluster_gets_its_counts_and_leads_at_home() {
    let at_home = |spec: ClusterSpec| ClusterSpec { leader_regions: vec!["ap".into(), "us".into()], ..spec };
    assert_eq!(six().new_on(&counted("eu=3,us=1")), Ok(vec![1, 4, 2, 3]));
    assert_eq!(six().new_on(&at_home(counted("eu=1,us=1,ap=1"))), Ok(vec![6, 4, 1]));
    assert_eq!(six().new_on(&at_home(spec(2))), Ok(vec![6, 4]));
}

#[test]
fn a_replacement_stays_in_its_region_or_finds_no_node() {
    let mut all = six();
    let cluster = all.cluster(counted("eu=1,us=1,ap=1"), &[1, 4, 6]);
    assert_eq!(all.instead(cluster, 2, None), Ok(vec![5]));
    assert!(all.instead(cluster, 2, Some(2)).unwrap_err().to_string().contains("region eu has all the members"));
    assert!(all.instead(cluster, 3, None).unwrap_err().to_string().contains("has all its members_in"));
}

#[test]
fn regions_that_the_nodes_cannot_fill_are_refused_when_they_are_asked_for() {
    let mut all = six();
    let cluster = all.cluster(counted("eu=2"), &[1, 2]);
    all.node(1).service = NodeService::Cordoned;
    let check = |spec: ClusterSpec| check_regions(&all.record, Some(&all.record.clusters[&cluster]), &spec);
    assert_eq!((check(counted("eu=3,us=2")), check(counted("eu=1"))), (Ok(()), Ok(())));
    assert!(check(counted("ap=2")).unwrap_err().contains("only 1 node there"));
    assert!(check(counted("us=1")).unwrap_err().contains("first add a member there"));
    let misspelled = ClusterSpec { leader_regions: vec!["ue".into()], ..spec(2) };
    assert_eq!(check(misspelled), Err("no node is in region ue; expected one of ap, eu, us".into()));
}

proptest! {
    #[test]
    fn counts_are_met_exactly_whenever_the_regions_have_enough_nodes(
        regions in proptest::collection::vec(0..4u8, 1..12),
        counts in proptest::collection::btree_map(0..4u8, 1..3u8, 1..4),
    ) {
        let places: Vec<String> = regions.iter().enumerate().map(|(n, region)| format!("r{region}/z{}", n % 2)).collect();
        let all = nodes(&places.iter().map(String::as_str).collect::<Vec<_>>());
        let spec = counted(&counts.iter().map(|(region, count)| format!("r{region}={count}")).collect::<Vec<_>>().join(","));
        let placed = all.new_on(&spec);
        prop_assert_eq!(placed.is_ok(), check_regions(&all.record, None, &spec).is_ok());
        if let Ok(placed) = placed {
            let mut found = BTreeMap::new();
            placed.iter().for_each(|n| *found.entry(regions[n - 1]).or_insert(0u8) += 1);
            prop_assert_eq!(found, counts);
        }
    }
}
