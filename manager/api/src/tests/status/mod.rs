//! `/v1/status` and `/v1/findings` on fake deployments.

mod findings;
mod forecasts;
mod lost_members;
mod polling;

use super::{get, router, send_as};
use crate::backend::{Backend, Observations};
use crate::fake::{Fake, Fleet, FleetState, node};
use crate::view::{Condition, Impact, Level, LineStateView, StatusClusterView, StatusNodeView, StatusView};
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::{Command, NodeService};
use pgstead_types::report::PostgresSeen;
use pgstead_types::{Finding, FindingCode, WallTime};
use std::sync::Arc;
use std::time::Duration;

/// 2027-01-15T08:00:00Z.
const NOW: WallTime = WallTime(1_800_000_000_000);

fn fleet(clusters: usize, hosts: usize, state: FleetState) -> Arc<Fake> {
    Fleet { clusters, hosts, regions: 3, state, now: NOW }.build()
}

async fn status(fake: &Arc<Fake>, parameters: &str) -> StatusView {
    let answer = get(&router(fake), &format!("/v1/status{parameters}")).await;
    serde_json::from_str(&answer.text).unwrap_or_else(|error| panic!("{error}: {}", answer.text))
}

fn observe(fake: &Fake, change: impl FnOnce(&mut Observations)) {
    change(fake.state().observed.as_mut().unwrap());
}

fn host<'a>(status: &'a StatusView, name: &str) -> &'a StatusNodeView {
    status.nodes.iter().find(|node| node.name == name).unwrap()
}

fn row<'a>(status: &'a StatusView, name: &str) -> &'a StatusClusterView {
    status.clusters.iter().find(|cluster| cluster.name == name).unwrap()
}

fn names(status: &StatusView) -> Vec<&str> {
    status.clusters.iter().map(|cluster| cluster.name.as_str()).collect()
}

fn verdict(status: &StatusView) -> (Level, &str, Option<&str>) {
    (status.verdict.level, status.verdict.writes.as_str(), status.verdict.trouble.as_deref())
}

#[tokio::test]
async fn a_healthy_deployment_of_any_size_needs_no_attention() {
    for (clusters, hosts, writes) in [
        (0, 1, "There are no clusters yet."),
        (1, 1, "billing takes writes."),
        (2, 2, "Both clusters take writes."),
        (5, 3, "All 5 clusters take writes."),
        (60, 30, "All 60 clusters take writes."),
    ] {
        let status = status(&fleet(clusters, hosts, FleetState::Healthy), "").await;
        assert_eq!(verdict(&status), (Level::Ok, writes, None), "{status:#?}");
        assert_eq!((status.quorum, status.clusters.len()), (Some(true), clusters.min(50)));
        assert_eq!(status.counts.members_healthy, Some(status.counts.members));
        assert!(status.clusters.iter().all(|row| row.reason == "Healthy" && row.last_change.is_none()));
    }
}

#[tokio::test]
async fn a_lost_host_is_told_with_its_times_and_its_effects() {
    let status = status(&fleet(5, 6, FleetState::Trouble), "").await;
    assert_eq!(verdict(&status), (Level::Error, "All 5 clusters take writes.", Some("One host is unreachable.")));
    let counts = &status.counts;
    assert_eq!((counts.nodes_reachable, counts.voters_reachable, counts.members_healthy), (Some(5), Some(4), Some(13)));
    let reasons: Vec<_> =
        status.clusters.iter().map(|row| (row.name.as_str(), row.level, row.reason.as_str())).collect();
    let expected = [
        ("billing", Level::Warning, "No standby to spare"),
        ("orders", Level::Warning, "Failed over 4 min ago"),
        ("analytics", Level::Warning, "One standby is behind"),
        ("auth", Level::Ok, "Healthy"),
        ("search", Level::Ok, "Healthy"),
    ];
    assert_eq!(reasons, expected);

    let lost = host(&status, "db1");
    assert_eq!((lost.reachable, &lost.if_lost, lost.members, lost.leaders), (Some(false), &None, 2, 0));
    assert_eq!(lost.unreachable_since.as_deref(), Some("2027-01-15T07:55:48.000Z"));
    assert_eq!(lost.members_replaced_at.as_deref(), Some("2027-01-15T08:05:48.000Z"));
    assert_eq!(host(&status, "db5").used_percent, Some(83));

    let orders = row(&status, "orders");
    let change = orders.last_change.as_ref().unwrap();
    assert_eq!(
        (change.leader.as_str(), change.failover, change.took_ms, change.may_have_lost),
        ("orders-2", true, 2000, false)
    );
    let members: Vec<_> = orders.members.iter().map(|member| (member.condition, member.if_lost)).collect();
    let standby = (Condition::Healthy, Impact::Nothing);
    assert_eq!(members, [(Condition::Lost, Impact::Nothing), (Condition::Healthy, Impact::Failover), standby, standby]);

    // The dead host does not make its region's lines look broken.
    let lines: Vec<_> = status.lines.iter().map(|line| (line.state, line.round_trip_us)).collect();
    assert_eq!(lines, [11_000, 88_000, 79_000].map(|round_trip| (LineStateView::Up, Some(round_trip))));
}

#[tokio::test]
async fn a_node_that_has_never_reported_is_not_silent_since_before_it_joined() {
    let fake = fleet(5, 6, FleetState::Trouble);
    observe(&fake, |observed| {
        observed.nodes.remove(&node(1));
        observed.controller_age_ms = u64::try_from(NOW.0).unwrap();
    });
    let joined = fake.record().nodes.get(&node(1)).unwrap().joined_at;
    assert_eq!(host(&status(&fake, "").await, "db1").unreachable_since, Some(joined.to_string()));
}

#[tokio::test]
async fn a_new_controller_keeps_the_start_of_a_silence_and_restarts_the_wait_for_a_replacement() {
    let fake = fleet(5, 6, FleetState::Trouble);
    observe(&fake, |observed| {
        observed.nodes.remove(&node(1));
        observed.controller_age_ms = 30_000;
    });
    let seen = status(&fake, "").await;
    assert_eq!(host(&seen, "db1").unreachable_since.as_deref(), Some("2027-01-15T07:55:48.000Z"));
    assert_eq!(host(&seen, "db1").members_replaced_at.as_deref(), Some("2027-01-15T08:09:30.000Z"));

    fake.apply(&Command::SetNodeService { at: NOW, node: node(1), service: NodeService::Cordoned }).unwrap();
    let seen = status(&fake, "").await;
    assert_eq!((&host(&seen, "db1").members_replaced_at, seen.verdict.level), (&None, Level::Warning));
}

#[tokio::test]
async fn without_a_controller_nothing_is_green() {
    let fake = fleet(5, 6, FleetState::NoQuorum);
    let seen = status(&fake, "").await;
    assert_eq!(
        verdict(&seen),
        (Level::Error, "The state of 5 clusters is unknown.", Some("The voters have no quorum."))
    );
    assert_eq!((seen.quorum, &seen.observed_at, seen.counts.nodes_reachable), (Some(false), &None, None));
    assert!(seen.clusters.iter().all(|row| row.level == Level::Unknown && row.takes_writes.is_none()));
    let mut members = seen.clusters.iter().flat_map(|row| &row.members);
    assert!(members.all(|member| (member.condition, member.if_lost) == (Condition::Unknown, Impact::Unknown)));
    assert!(seen.nodes.iter().all(|node| node.if_lost.as_ref().unwrap().impact == Impact::Unknown));
    assert_eq!((host(&seen, "db2").reachable, host(&seen, "db3").reachable), (Some(true), None));

    // The voters are not checked during the first seconds.
    fake.state().raft.no_quorum = None;
    let seen = status(&fake, "").await;
    assert_eq!((seen.verdict.level, seen.quorum), (Level::Unknown, None));
}

#[tokio::test]
async fn a_cluster_without_writes_comes_first_and_a_deleted_one_does_not_count() {
    let fake = fleet(5, 6, FleetState::Healthy);
    let record = fake.record();
    let named = |name| record.cluster_named(name).unwrap();
    fake.delete_cluster(named("analytics").id, Some(Duration::from_secs(60)), None).await.unwrap();
    observe(&fake, |observed| {
        observed.findings.push(Finding::error(FindingCode::BackupFailed, "no space").on_cluster(named("auth").id));
        let leader = observed.members.get_mut(&named("search").leader().unwrap().id).unwrap();
        leader.report.postgres = PostgresSeen::Down { clean: None };
    });
    let seen = status(&fake, "").await;
    assert_eq!(verdict(&seen), (Level::Error, "search takes no writes.", Some("One error needs attention.")));
    assert_eq!(names(&seen), ["search", "auth", "billing", "orders", "analytics"]);
    assert_eq!((seen.counts.clusters, seen.counts.clusters_inactive), (4, 1));
    assert_eq!(
        (row(&seen, "auth").level, row(&seen, "auth").reason.as_str()),
        (Level::Error, "A backup of auth has failed")
    );
    assert!(seen.findings.iter().any(|finding| finding.title == "search is not healthy"), "{:?}", seen.findings);
    assert_eq!(host(&seen, "db6").if_lost.as_ref().unwrap().text, "search has no confirmed leader or sync set now.");
}

#[tokio::test]
async fn parameters_select_the_rows_and_leave_the_counts_alone() {
    let fake = fleet(12, 6, FleetState::Trouble);
    let whole = status(&fake, "").await;
    let page = status(&fake, "?offset=2&limit=3").await;
    assert_eq!((&page.clusters[..], page.clusters_matching), (&whole.clusters[2..5], 12));
    let named = status(&fake, "?name=SHOP-1").await;
    assert_eq!((named.clusters_matching, &named.counts, &named.nodes), (3, &whole.counts, &whole.nodes));
    assert_eq!(status(&fake, "?node=db6").await.clusters_matching, host(&whole, "db6").members);
    assert_eq!(status(&fake, "?project=default").await.clusters_matching, 12);
    assert_eq!(status(&fake, "?project=other").await.clusters_matching, 0);
    assert!(status(&fake, "?offset=1000000").await.clusters.is_empty());
    assert_eq!(get(&router(&fake), "/v1/status?node=nope").await.problem(), "not_found");
}

#[tokio::test]
async fn a_token_for_one_cluster_learns_nothing_of_the_others() {
    let fake = fleet(5, 6, FleetState::Trouble);
    let scope = Scope::Cluster { ids: [fake.record().cluster_named("auth").unwrap().id].into() };
    let (api, token) = (router(&fake), fake.add_token("tenant", Role::Viewer, scope, None));
    // The admin's survey is shared with the tenant.
    fake.state().survey_reuse = Duration::from_secs(3600);
    assert!(get(&api, "/v1/status").await.text.contains("billing"));
    let ask = async |path: &str| send_as(&api, &token, "GET", path, &serde_json::Value::Null).await;
    for path in ["/v1/status", "/v1/findings", "/v1/status?node=db5", "/v1/findings?node=db1"] {
        let text = ask(path).await.text;
        assert!(
            ["billing", "orders", "analytics", "search", "pool_nearly_full"].iter().all(|other| !text.contains(other)),
            "{text}"
        );
    }
    assert_eq!(ask("/v1/findings?cluster=billing").await.problem(), "not_found");
    let seen: StatusView = serde_json::from_str(&ask("/v1/status").await.text).unwrap();
    assert_eq!(verdict(&seen), (Level::Error, "auth takes writes.", Some("One host is unreachable.")));
    assert_eq!((seen.counts.members, host(&seen, "db6").members, seen.lines.len()), (3, 0, 0));
    assert_eq!(host(&seen, "db6").if_lost.as_ref().unwrap().impact, Impact::Nothing);
}

#[tokio::test]
async fn a_change_of_leader_whose_confirmation_admits_a_loss_may_have_lost_commits() {
    let fake = fleet(5, 6, FleetState::Trouble);
    let mut record = pgstead_types::record::Record::clone(&fake.record());
    for event in record.events.iter_mut().filter(|event| event.kind == "leader_confirmed") {
        let event = Arc::make_mut(event);
        let mut data = event.data.as_deref().cloned().unwrap_or_default();
        data.may_have_lost = Some(true);
        event.data = Some(data.into());
    }
    fake.reset_to(&Arc::new(record));
    assert!(row(&status(&fake, "").await, "orders").last_change.as_ref().unwrap().may_have_lost);
}
