//! What the status and the remedies promise for the members of a lost host.

use super::{fleet, host, observe, status};
use crate::backend::Backend;
use crate::fake::{Fake, FleetState, node};
use crate::tests::{router, send_as};
use crate::view::RemedyView;
use pgstead_types::Finding;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::{Leadership, Record};
use std::sync::Arc;

/// Sets the answer of placement for the cluster's member on `db1`.
fn place(fake: &Fake, cluster: &str, has_node: Option<bool>) {
    let member = fake.record().cluster_named(cluster).unwrap().member_on(node(1)).unwrap().id;
    observe(fake, |observed| {
        observed.replaceable.remove(&member);
        observed.replaceable.extend(has_node.map(|has_node| (member, has_node)));
    });
}

/// Leaves the cluster only its member on `db1`.
fn shrink(fake: &Fake, cluster: &str) {
    let mut record = Record::clone(&fake.record());
    let id = record.cluster_named(cluster).unwrap().id;
    let held = record.clusters.get_mut(&id).unwrap();
    let leader = held.member_on(node(1)).unwrap().id;
    held.members.retain(|member, _| *member == leader);
    (held.spec.members, held.leadership) = (1, Leadership::Confirmed { leader });
    fake.reset_to(&Arc::new(record));
}

async fn finding(fake: &Arc<Fake>, code: &str) -> (String, RemedyView) {
    let found = status(fake, "").await.findings.into_iter().find(|finding| finding.code == code).unwrap();
    (found.title, found.remedy.unwrap())
}

/// Whether a replacement is promised, whether a drain is offered, and the text about stranded members.
async fn outlook(fake: &Arc<Fake>) -> (bool, bool, String) {
    let lost = host(&status(fake, "").await, "db1").clone();
    let offers_drain = finding(fake, "node_unreachable").await.1.command.unwrap().contains("drain");
    assert_eq!(offers_drain, !lost.all_members_stranded);
    (lost.members_replaced_at.is_some(), offers_drain, lost.stranded.unwrap_or_default())
}

#[tokio::test]
async fn placement_decides_what_is_promised_although_hosts_are_free() {
    let fake = fleet(5, 6, FleetState::Trouble);
    let no_host = "No host can take billing-3. Bring db1 back, or add a host.";
    assert_eq!(outlook(&fake).await, (true, true, String::new()));
    place(&fake, "billing", Some(false));
    assert_eq!(outlook(&fake).await, (true, true, no_host.into()));
    place(&fake, "orders", None);
    assert_eq!(outlook(&fake).await, (false, true, no_host.into()));
    shrink(&fake, "orders");
    assert_eq!(outlook(&fake).await, (false, false, format!("{no_host} orders has no other copy.")));
    assert!(finding(&fake, "node_unreachable").await.1.text.starts_with("No host can take"));

    let scope = Scope::Cluster { ids: [fake.record().cluster_named("orders").unwrap().id].into() };
    let token = fake.add_token("tenant", Role::Viewer, scope, None);
    let seen = send_as(&router(&fake), &token, "GET", "/v1/status", &serde_json::Value::Null).await.text;
    assert!(seen.contains("\"orders has no other copy. Bring db1 back.\"") && !seen.contains("billing"), "{seen}");

    shrink(&fake, "billing");
    assert!(finding(&fake, "node_unreachable").await.1.text.starts_with("Its clusters have no other copy"));
}

#[tokio::test]
async fn a_cluster_of_one_member_is_told_of_no_standby() {
    for code in ["no_witness", "promise_missing", "leader_unresponsive"] {
        let fake = fleet(5, 6, FleetState::Trouble);
        let id = fake.record().cluster_named("orders").unwrap().id;
        observe(&fake, |observed| observed.findings.push(Finding::error(code.into(), "text").on_cluster(id)));
        assert!(!finding(&fake, code).await.0.contains("only member"));
        shrink(&fake, "orders");
        let (title, remedy) = finding(&fake, code).await;
        assert!(title.contains("only member") && !remedy.text.contains("standby"), "{title}: {remedy:?}");
    }
}
