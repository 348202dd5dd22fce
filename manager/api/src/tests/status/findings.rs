//! The list of all findings: its order, its filters, and its agreement with the lists of clusters and nodes.

use super::{fleet, observe};
use crate::backend::Backend;
use crate::fake::{Fake, FleetState};
use crate::tests::{get, router};
use crate::view::{FindingView, FindingsView};
use pgstead_types::{Finding, FindingCode};
use std::sync::Arc;

async fn listed(fake: &Arc<Fake>, parameters: &str) -> FindingsView {
    serde_json::from_str(&get(&router(fake), &format!("/v1/findings{parameters}")).await.text).unwrap()
}

async fn titles(fake: &Arc<Fake>, parameters: &str) -> Vec<String> {
    listed(fake, parameters).await.items.into_iter().map(|finding| finding.title).collect()
}

#[tokio::test]
async fn causes_come_before_their_effects_and_have_a_start_and_a_remedy() {
    let fake = fleet(5, 6, FleetState::Trouble);
    let expected = [
        "db1 is unreachable",
        "A pool on db5 is nearly full",
        "billing-3 is not streaming",
        "orders-1 is not streaming",
        "The restore test of analytics is late",
    ];
    assert_eq!(titles(&fake, "").await, expected);
    let all = listed(&fake, "").await.items;
    let facts = |index: usize| (all[index].since.as_deref(), all[index].remedy.as_ref().unwrap().command.as_deref());
    assert_eq!(facts(0), (Some("2027-01-15T07:55:48.000Z"), Some("pgstead node drain db1")));
    assert_eq!(facts(4), (Some("2027-01-15T07:39:00.000Z"), Some("pgstead backup drill analytics")));

    assert_eq!(titles(&fake, "?severity=error").await, expected[..1]);
    assert_eq!(titles(&fake, "?code=not_streaming").await, expected[2..4]);
    assert_eq!(titles(&fake, "?cluster=billing").await, expected[..3]);
    assert_eq!(titles(&fake, "?node=db1").await, [expected[0], expected[2], expected[3]]);
    assert_eq!(titles(&fake, "?offset=1&limit=2").await, expected[1..3]);
    assert_eq!(listed(&fake, "?limit=1").await.matching, 5);
}

#[tokio::test]
async fn the_list_has_every_finding_of_every_cluster_and_node_once() {
    let fake = fleet(8, 6, FleetState::Trouble);
    let record = fake.record();
    let auth = record.cluster_named("auth").unwrap();
    let leader = auth.leader().unwrap().id;
    observe(&fake, |observed| {
        let of_member = Finding::info(FindingCode::GuardOfOlderBuild, "harmless").on_member(leader);
        observed.members.get_mut(&leader).unwrap().report.findings.push(of_member.clone());
        observed.findings.extend([of_member, Finding::warning(FindingCode::TokenExpiring, "ci expires")]);
    });
    let all = listed(&fake, "").await.items;
    let clusters = record.clusters.keys().map(|id| format!("/v1/clusters/{id}"));
    let mut compared = 0;
    for path in clusters.chain(record.nodes.keys().map(|id| format!("/v1/nodes/{id}"))) {
        let own: Vec<FindingView> =
            serde_json::from_value(get(&router(&fake), &path).await.json()["findings"].take()).unwrap();
        for finding in own {
            assert_eq!(all.iter().filter(|other| **other == finding).count(), 1, "{path}: {finding:?}");
            compared += 1;
        }
    }
    assert!(compared > 10, "{compared}");
}

#[tokio::test]
async fn without_a_controller_the_list_says_so_for_every_cluster() {
    let seen = listed(&fleet(5, 6, FleetState::NoQuorum), "?cluster=auth").await;
    let codes: Vec<&str> = seen.items.iter().map(|finding| finding.code.as_str()).collect();
    assert_eq!((codes, seen.observed), (vec!["no_quorum", "not_observed"], false));
}
