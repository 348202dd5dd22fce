//! Tests of where members are placed if the spec has rules for hosts.

use super::*;
use pgstead_types::spec::set_host_rule;

fn ruled(members: u8, texts: &[&str]) -> ClusterSpec {
    let mut spec = spec(members);
    texts.iter().for_each(|text| set_host_rule(&mut spec.hosts, text).unwrap());
    spec
}

/// Nodes in one zone, of which these have the label `small`.
fn with_small(count: usize, small: &[usize]) -> Nodes {
    let mut all = nodes(&vec!["a"; count]);
    for n in small {
        all.node(*n).labels.insert("small".into());
    }
    all
}

#[test]
fn the_first_leader_may_lead_and_has_the_highest_priority() {
    assert_eq!(with_small(3, &[1]).new_on(&ruled(3, &["label:small.leads=false"])), Ok(vec![2, 3, 1]));
    assert_eq!(with_small(3, &[]).new_on(&ruled(3, &["n3.priority=1"])).unwrap()[0], 3);
    let refused = with_small(3, &[1, 2, 3]).new_on(&ruled(3, &["label:small.leads=false"])).unwrap_err();
    assert!(refused.to_string().contains("never lead"), "{refused}");
}

#[test]
fn a_replacement_inherits_the_rule_if_it_can() {
    let mut all = with_small(5, &[3, 5]);
    let cluster = all.cluster(ruled(3, &["label:small.leads=false"]), &[1, 2, 3]);
    assert_eq!(all.instead(cluster, 3, None), Ok(vec![5]));
    assert_eq!(all.instead(cluster, 2, None), Ok(vec![4]));
}

#[test]
fn no_replacement_takes_the_last_standby_that_acknowledges() {
    let mut all = with_small(4, &[3, 4]);
    let cluster = all.cluster(ruled(3, &["label:small.acknowledges=false"]), &[1, 2, 3]);
    assert_eq!(all.instead(cluster, 3, None), Ok(vec![4]));
    assert!(all.instead(cluster, 2, Some(4)).unwrap_err().to_string().contains("too few would acknowledge"));
}
