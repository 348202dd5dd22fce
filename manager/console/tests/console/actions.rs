//! The forms of actions, submitted with the fields that a browser would take from the page.

use crate::browser::{Answer, Browser};
use crate::deployment::invent;
use crate::failover::Failover;
use crate::html::{assert_says, attribute, between, form_fields};
use http::StatusCode;
use pgstead_api::Backend;
use pgstead_api::fake::{Fake, FleetState, member, node, session};
use pgstead_api::view::Phase;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::{Command, NodeService};
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::{Finding, FindingCode, WallTime};
use serde_json::json;
use std::sync::Arc;

/// A form as its page shows it.
pub struct Form {
    pub page: String,
    target: String,
    fields: Vec<(String, String)>,
}

impl Form {
    pub async fn open(browser: &Browser, path: &str) -> Self {
        let answer = browser.get(path).await;
        assert_eq!(answer.status, StatusCode::OK, "{path}: {}", answer.text);
        let target = attribute(between(&answer.text, "<form class=\"action", ">"), "action").unwrap();
        Self { fields: form_fields(&answer.text), target, page: answer.text }
    }

    pub fn can_be_confirmed(&self) -> bool {
        self.page.contains("id=\"confirm\"")
    }

    /// Presses the button that confirms, after typing or ticking `edits`.
    pub async fn confirm(&self, browser: &Browser, edits: &[(&str, &str)]) -> Answer {
        let shown = self.fields.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let kept = shown.filter(|(name, _)| edits.iter().all(|edit| edit.0 != *name));
        let fields = Vec::from_iter(kept.chain(edits.iter().copied()).chain([("step", "confirm")]));
        browser.post(&self.target, &fields).await
    }

    /// Clicks twice, and returns the page that both clicks lead to.
    pub async fn click_twice(&self, browser: &Browser, edits: &[(&str, &str)]) -> String {
        let (first, second) = tokio::join!(self.confirm(browser, edits), self.confirm(browser, edits));
        assert_eq!(
            (first.status, second.status),
            (StatusCode::SEE_OTHER, StatusCode::SEE_OTHER),
            "{}{}",
            first.text,
            second.text
        );
        assert_eq!(first.location(), second.location());
        first.location().to_string()
    }
}

/// The cluster `app` on three nodes, with a record that keeps the keys of requests.
pub fn three_nodes() -> Arc<Fake> {
    let fake = Fake::new(1);
    fake.apply(&Command::BeginConsole { at: WallTime::now() }).unwrap();
    fake
}

fn operations(fake: &Fake) -> usize {
    fake.record().operations.len()
}

fn fail_over(fake: &Fake) {
    let failover = Failover { silent_since: WallTime::now(), possible_loss: None };
    for phase in [Phase::Electing, Phase::Chosen, Phase::Promoted, Phase::Confirmed] {
        failover.enter(fake, phase);
    }
}

fn hours_ago(hours: i64) -> String {
    WallTime(WallTime::now().0 - hours * 3_600_000).to_string()[..19].to_string()
}

#[tokio::test]
async fn a_switchover_shows_its_dry_run_and_two_clicks_start_one_operation() {
    let fake = three_nodes();
    fake.state().sessions.listed.push((node(1), session(7, member(1), &[Obstacle::TemporaryObjects])));
    let browser = Browser::admin(&fake).await;
    let before = operations(&fake);
    let form = Form::open(&browser, "/ui/clusters/app/switchover").await;
    let said = ["app-1 hands over to app-2", "1 session cannot move", "pgstead cluster switchover app --to app-2"];
    assert_says(&form.page, &said);
    assert_eq!(operations(&fake), before);

    let progress = form.click_twice(&browser, &[]).await;
    assert_eq!(operations(&fake), before + 1);
    let running = browser.get(&progress).await.text;
    assert!(running.contains("data-live"));
    assert_says(&running, &["The switchover is under way.", "app-1 writes a checkpoint"]);

    let operation = progress.rsplit('/').next().unwrap().parse().unwrap();
    fake.apply(&Command::EndOperation { at: WallTime::now(), operation, failure: Some("app-2 fell behind".into()) })
        .unwrap();
    let ended = browser.get(&progress).await.text;
    assert!(!ended.contains("data-live"));
    assert_says(&ended, &["The switchover has failed. app-2 fell behind."]);
}

#[tokio::test]
async fn a_form_that_is_confirmed_after_a_failover_is_refused() {
    let fake = invent(5, 6, FleetState::Healthy);
    let browser = Browser::admin(&fake).await;
    let rollback = format!("/ui/clusters/orders/restore?purpose=in_place&at={}", hours_ago(5));
    let mut forms = Vec::new();
    for path in ["/ui/clusters/orders/switchover?to=orders-3", "/ui/clusters/orders/restart", &rollback] {
        forms.push((Form::open(&browser, path).await, "orders"));
    }
    forms.push((Form::open(&browser, "/ui/hosts/db2/drain").await, "db2"));
    fail_over(&fake);
    let before = fake.record();
    for (form, name) in forms {
        assert!(form.can_be_confirmed(), "{}", form.page);
        let answer = form.confirm(&browser, &[("typed", name)]).await;
        assert_eq!(answer.status, StatusCode::PRECONDITION_FAILED, "{}: {}", form.target, answer.text);
        assert_says(&answer.text, &[&format!("{name} has changed since the dry run, so nothing was done."), "Dry run"]);
    }
    let after = fake.record();
    assert!(
        (&after.clusters, &after.nodes, &after.operations) == (&before.clusters, &before.nodes, &before.operations)
    );
}

#[tokio::test]
async fn changed_options_get_their_own_dry_run_and_a_form_without_its_guards_does_nothing() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    let (before, form) = (operations(&fake), Form::open(&browser, "/ui/clusters/app/switchover").await);
    let answer = form.confirm(&browser, &[("to", "app-3")]).await;
    assert_eq!(answer.location(), "/ui/clusters/app/switchover?to=app-3&changed=true");
    let again = Form::open(&browser, answer.location()).await;
    assert_says(&again.page, &["The options have changed", "app-1 hands over to app-3"]);
    for field in ["revision", "key", "cluster"] {
        for value in ["", "-1\n<b>"] {
            assert_eq!(form.confirm(&browser, &[(field, value)]).await.status, StatusCode::BAD_REQUEST, "{field}");
        }
    }
    assert_eq!(browser.post("/ui/clusters/app/restart", &[]).await.location(), "/ui/clusters/app/restart");
    assert_eq!(operations(&fake), before);
}

#[tokio::test]
async fn an_error_blocks_a_switchover_and_a_warning_needs_consent() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    fake.state().in_the_way =
        vec![Finding::warning("long_transaction".into(), "a transaction has been open for 9 min")];
    let form = Form::open(&browser, "/ui/clusters/app/switchover").await;
    assert_says(&form.page, &["open for 9 min", "Switch over despite the warnings", "--accept-loss"]);
    assert!(form.can_be_confirmed() && form.fields.iter().all(|(name, _)| name != "overrule"));
    fake.state().in_the_way.push(Finding::error(FindingCode::NotStreaming, "app-2 does not stream"));
    let form = Form::open(&browser, "/ui/clusters/app/switchover").await;
    assert_says(&form.page, &["app-2 does not stream", "The dry run has found an obstacle."]);
    assert!(!form.can_be_confirmed());
}

#[tokio::test]
async fn a_restart_names_its_order_and_a_second_one_is_refused_in_the_dry_run() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    let form = Form::open(&browser, "/ui/clusters/app/restart?now=true").await;
    assert_says(&form.page, &["app-2, then app-3, then app-1", "pgstead cluster restart app --now"]);
    let progress = form.click_twice(&browser, &[]).await;
    assert_eq!(Some(progress), fake.state().without_patience.map(|operation| format!("/ui/operations/{operation}")));
    let second = Form::open(&browser, "/ui/clusters/app/restart").await;
    assert!(!second.can_be_confirmed() && second.page.contains("restart is under way"), "{}", second.page);
    let page = browser.get("/ui/clusters/app").await.text;
    assert_says(&page, &["Switch over… A restart is under way.", "Restart… A restart is under way."]);
}

#[tokio::test]
async fn a_backup_is_followed_to_its_end_and_a_link_starts_none() {
    let fake = invent(5, 6, FleetState::Healthy);
    let id = fake.record().cluster_named("orders").unwrap().id;
    let backups = || fake.state().archives[&id][0].backups.len();
    let (browser, before) = (Browser::admin(&fake).await, backups());
    let invented = browser.get("/ui/clusters/orders/backup/01930000-0000-7000-8000-000000000000").await;
    assert_says(&invented.text, &["no request for this backup"]);

    fake.state().backup_progress = Some("12 GiB of 48 GiB".into());
    let form = Form::open(&browser, "/ui/clusters/orders/backup").await;
    assert_says(&form.page, &["Repository offsite answers.", "pgstead backup create orders --repository offsite"]);
    let progress = form.click_twice(&browser, &[]).await;
    assert_says(&browser.get(&progress).await.text, &["The backup is under way. 12 GiB of 48 GiB."]);

    fake.state().backup_progress = None;
    let other = Browser::logged_in(&fake, &fake.add_token("other", Role::Owner, Scope::Deployment, None)).await;
    assert_says(&other.get(&progress).await.text, &["Another token has requested this backup"]);
    assert_eq!(backups(), before);
    for visitor in [&browser, &browser, &other] {
        assert_says(&visitor.get(&progress).await.text, &["The backup has succeeded."]);
    }
    assert_eq!(backups(), before + 1);
}

#[tokio::test]
async fn a_restore_goes_to_the_picked_moment_and_a_rollback_needs_the_name() {
    let fake = invent(5, 6, FleetState::Trouble);
    let browser = Browser::admin(&fake).await;
    let path = |query: &str| format!("/ui/clusters/analytics/restore?{query}");
    for (query, why) in [
        (format!("at={}", hours_ago(70)), "No backup and WAL reach that time"),
        ("at=yesterday".to_string(), "The moment is not a time"),
        ("purpose=in_place".to_string(), "A rollback needs a moment"),
    ] {
        let form = Form::open(&browser, &path(&query)).await;
        assert!(!form.can_be_confirmed() && form.page.contains(why), "{}", form.page);
    }
    let (at, before) = (hours_ago(5), operations(&fake));
    let form = Form::open(&browser, &path(&format!("at={at}&name=before-lunch"))).await;
    let command = format!("pgstead cluster restore analytics before-lunch --at {at}Z");
    assert_says(&form.page, &[&command, &format!("restores the data of {} UTC", at.replace('T', " "))]);
    assert!(form.page.contains("data-pick=\"at\"") && !form.page.contains("id=\"typed\""));
    let progress = form.click_twice(&browser, &[]).await;
    assert_says(&browser.get(&progress).await.text, &["The restore is under way.", "Show before-lunch"]);
    assert_eq!(operations(&fake), before + 1);

    let rollback = Form::open(&browser, &path(&format!("at={at}&purpose=in_place"))).await;
    assert_says(&rollback.page, &["pgstead cluster rollback analytics --at", "Type analytics to confirm"]);
    for typed in ["", "orders"] {
        assert_eq!(rollback.confirm(&browser, &[("typed", typed)]).await.status, StatusCode::UNPROCESSABLE_ENTITY);
    }
    assert_eq!(operations(&fake), before + 1);
    rollback.click_twice(&browser, &[("typed", "analytics")]).await;
    let drill = Form::open(&browser, "/ui/clusters/analytics/drill").await.click_twice(&browser, &[]).await;
    assert_says(&browser.get(&drill).await.text, &["The restore drill is under way."]);
    assert_eq!(operations(&fake), before + 3);
}

#[tokio::test]
async fn losses_are_marked_only_after_a_search_and_lead_to_a_restore() {
    let fake = invent(5, 6, FleetState::Trouble);
    let browser = Browser::admin(&fake).await;
    for (query, marks) in [("", 0), ("?table=", 2), ("?table=invoices", 1), ("?table=other", 0)] {
        let page = browser.get(&format!("/ui/clusters/analytics/backups{query}")).await.text;
        assert_eq!(page.matches("class=\"loss\"").count(), marks, "{page}");
        assert_eq!(page.contains("/ui/clusters/analytics/restore?before=1-FB000000"), marks > 0, "{page}");
    }
    let form = Form::open(&browser, "/ui/clusters/analytics/restore?before=1-FB000000").await;
    assert_says(&form.page, &["pgstead cluster restore analytics analytics-restored --before 1-FB000000"]);
    let progress = form.click_twice(&browser, &[]).await;
    assert_says(&browser.get(&progress).await.text, &["The restore is under way."]);
}

#[tokio::test]
async fn a_rebuild_needs_the_name_and_can_be_cancelled_and_a_maintenance_offers_its_next_step() {
    let fake = three_nodes();
    fake.apply(&Command::BeginOperator { at: WallTime::now() }).unwrap();
    let browser = Browser::admin(&fake).await;
    let form = Form::open(&browser, "/ui/clusters/app/member?member=app-2&action=rebuild").await;
    assert_says(&form.page, &["pgstead member rebuild app-2", "Type app to confirm"]);
    assert_eq!(form.confirm(&browser, &[]).await.status, StatusCode::UNPROCESSABLE_ENTITY);
    let progress = form.click_twice(&browser, &[("typed", "app")]).await;
    assert_says(&browser.get(&progress).await.text, &["The rebuild of a member is under way."]);
    Form::open(&browser, "/ui/clusters/app/member").await.click_twice(&browser, &[]).await;
    assert_says(&browser.get(&progress).await.text, &["The rebuild of a member was cancelled."]);

    for returning in [Some(false), Some(true), None] {
        Form::open(&browser, "/ui/hosts/n2/maintain").await.click_twice(&browser, &[]).await;
        assert_eq!(fake.record().maintenance.lock_of(node(2)).map(|lock| lock.returning), returning);
    }
}

#[tokio::test]
async fn a_drain_that_deletes_snapshots_needs_the_name() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    let service = || fake.record().nodes[&node(1)].service;
    let earlier = Form::open(&browser, "/ui/hosts/n1/drain").await;
    assert_says(&earlier.page, &["1 member cannot move now", "1 leader must hand over", "pgstead node drain n1"]);
    browser.api("POST", "/v1/clusters/app/snapshots", Some(json!({}))).await;
    assert_eq!(earlier.confirm(&browser, &[]).await.status, StatusCode::PRECONDITION_FAILED);

    let form = Form::open(&browser, "/ui/hosts/n1/drain").await;
    assert_says(&form.page, &["the drain deletes 1 snapshot", "Type n1 to confirm"]);
    assert_eq!(form.confirm(&browser, &[]).await.status, StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(service(), NodeService::Open);
    let progress = form.click_twice(&browser, &[("typed", "n1")]).await;
    assert_eq!(service(), NodeService::Draining);
    assert_says(&browser.get(&progress).await.text, &["The drain is under way. Still on n1: app-1."]);
}

#[tokio::test]
async fn a_drain_of_a_silent_host_needs_the_name_because_its_snapshots_are_unknown() {
    let fake = three_nodes();
    fake.state().observed.as_mut().unwrap().nodes.get_mut(&node(2)).unwrap().reachable = false;
    let browser = Browser::admin(&fake).await;
    let form = Form::open(&browser, "/ui/hosts/n2/drain").await;
    assert_says(&form.page, &["so they are unknown", "Type n2 to confirm"]);
    assert_eq!(form.confirm(&browser, &[]).await.status, StatusCode::UNPROCESSABLE_ENTITY);
}

#[tokio::test]
async fn a_controller_without_a_quorum_runs_no_dry_run_and_says_why() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    fake.state().raft.no_quorum = Some("two voters are down".into());
    for path in ["/ui/clusters/app/switchover", "/ui/clusters/app/restart"] {
        let form = Form::open(&browser, path).await;
        assert!(!form.can_be_confirmed(), "{path}");
        assert_says(&form.page, &["It was not run. The voters have no quorum"]);
    }
}

#[tokio::test]
async fn a_query_is_cancelled_by_its_pid_and_start_and_a_waiting_commit_is_not() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    let page = browser.get("/ui/clusters/app/queries").await.text;
    let link = |pid: u32| attribute(between(&page, &format!("id=\"query-{pid}\""), "</tr>"), "href").unwrap();

    let reused = Form::open(&browser, &link(4802).replace("&started=2", "&started=1")).await;
    let commit = Form::open(&browser, &link(4902).replace("&end=true", "")).await;
    assert!(!reused.can_be_confirmed() && !commit.can_be_confirmed());
    assert_says(&commit.page, &["its commit waits for standbys"]);
    assert!(fake.state().cancelled.is_empty());

    let form = Form::open(&browser, &link(4802).replace("query_started=", "other=")).await;
    assert!(form.fields.iter().any(|(name, value)| name == "query_started" && !value.is_empty()), "{:?}", form.fields);
    assert_says(&form.page, &["ALTER TABLE orders", "pgstead queries cancel app 4802 --member app-1 --started"]);
    let after = browser.get(&form.click_twice(&browser, &[]).await).await.text;
    assert!(after.contains("The query was cancelled.") && !after.contains("query-4802"));
    Form::open(&browser, &link(4711)).await.click_twice(&browser, &[]).await;
    assert_eq!(Vec::from_iter(fake.state().cancelled.clone()), [4711, 4802]);
}

#[tokio::test]
async fn a_viewer_and_a_node_without_a_quorum_can_confirm_nothing() {
    let paths = ["switchover?to=orders-2", "restart", "backup", "drill", "restore", "cancel"];
    let paths =
        paths.map(|form| format!("/ui/clusters/orders/{form}")).into_iter().chain(["/ui/hosts/db1/drain".into()]);
    let fake = invent(5, 6, FleetState::Healthy);
    let viewer = Browser::logged_in(&fake, &fake.add_token("eyes", Role::Viewer, Scope::Deployment, None)).await;
    let (admin, cut_off) = (Browser::admin(&fake).await, Browser::admin(&invent(5, 6, FleetState::NoQuorum)).await);
    let before = fake.record();
    for path in paths {
        let form = Form::open(&viewer, &path).await;
        assert!(!form.can_be_confirmed() && form.page.contains("and your token has viewer."), "{path}: {}", form.page);
        assert!(!Form::open(&cut_off, &path).await.can_be_confirmed(), "{path}");
        let form = Form::open(&admin, &path).await;
        if form.can_be_confirmed() {
            assert_eq!(form.confirm(&viewer, &[]).await.status, StatusCode::FORBIDDEN, "{path}");
        }
    }
    let after = fake.record();
    assert!(
        (&after.clusters, &after.nodes, &after.operations) == (&before.clusters, &before.nodes, &before.operations)
    );
}

#[tokio::test]
async fn a_cluster_and_the_deployment_are_paused_and_resumed_once() {
    let fake = three_nodes();
    fake.apply(&Command::BeginOperator { at: WallTime::now() }).unwrap();
    let browser = Browser::admin(&fake).await;
    for (page, line) in [("/ui/clusters/app", "app is paused until"), ("/ui", "All clusters are paused until")] {
        assert!(!Form::open(&browser, &format!("{page}/resume")).await.can_be_confirmed());
        assert!(!Form::open(&browser, &format!("{page}/pause?for=soon")).await.can_be_confirmed());
        let form = Form::open(&browser, &format!("{page}/pause?for=2h&reason=%3Cb%3Eswitch")).await;
        assert_eq!(form.click_twice(&browser, &[]).await, page);
        let shown = browser.get(page).await.text;
        assert_says(&shown, &[line, "Resume"]);
        assert!(shown.contains("&lt;b&gt;switch") && !shown.contains("<b>switch"), "{shown}");

        Form::open(&browser, &format!("{page}/resume")).await.click_twice(&browser, &[]).await;
        assert!(fake.record().cluster_named("app").unwrap().may_act_unasked());
    }
    assert_eq!(fake.record().events.iter().filter(|event| event.kind == "paused").count(), 2);
}
