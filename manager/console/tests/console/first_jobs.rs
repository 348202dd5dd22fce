//! A team's first jobs without the command line: a cluster, a database, a role, a token, a setting, the log and the charts.

use crate::actions::{Form, three_nodes};
use crate::browser::Browser;
use crate::deployment::invent;
use crate::html::{assert_says, attribute, between, words};
use http::StatusCode;
use pgstead_api::Backend;
use pgstead_api::fake::{APP, FleetState};
use pgstead_types::WallTime;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::Command;
use pgstead_types::sleep::SleepStep;
use serde_json::json;

async fn assert_refuses(browser: &Browser, path: &str, why: &str) {
    let form = Form::open(browser, path).await;
    assert!(!form.can_be_confirmed() && !form.page.contains("<i>"), "{path}: {}", form.page);
    assert_says(&form.page, &[why]);
}

#[tokio::test]
async fn the_owner_of_a_project_creates_a_cluster_and_a_token_within_it() {
    let fake = three_nodes();
    Browser::admin(&fake).await.api("POST", "/v1/projects", Some(json!({ "name": "shop" }))).await;
    let owner = Browser::logged_in(&fake, &fake.add_token("team", Role::Owner, Scope::of_project("shop"), None)).await;
    assert!(owner.get("/ui/clusters").await.text.contains("href=\"/ui/clusters/_new\""));
    assert_refuses(&owner, "/ui/clusters/_new", "Enter a name").await;
    assert_refuses(&owner, "/ui/clusters/_new?name=%3Ci%3E", "cluster name").await;
    assert_refuses(&owner, "/ui/clusters/_new?name=cart&members=three", "expected a whole number").await;
    let form = Form::open(&owner, "/ui/clusters/_new?name=cart&members=1&memory=1GB").await;
    assert_says(&form.page, &["no failover", "no backups", "pgstead cluster create cart --members 1 --memory 1GB"]);
    assert!(fake.record().cluster_named("cart").is_none());
    let progress = form.click_twice(&owner, &[]).await;
    assert_says(&owner.get(&progress).await.text, &["The creation is under way."]);
    let spec = fake.record().cluster_named("cart").unwrap().spec.clone();
    assert_eq!((spec.members, spec.project.as_deref(), spec.memory), (1, Some("shop"), "1GB".parse().ok()));
    assert_refuses(&owner, "/ui/clusters/_new?name=cart&members=1&memory=1GB", "exists already").await;

    assert_refuses(&owner, "/ui/access/new-token?name=ci&role=admin", "needs the role admin").await;
    assert_refuses(&owner, "/ui/access/new-token?name=ci&ttl=soon", "time cannot be read").await;
    let form = Form::open(&owner, "/ui/access/new-token?name=ci&role=operator&ttl=30d").await;
    assert_says(&form.page, &["pgstead access create ci --role operator --project shop --ttl 30d"]);
    let made = form.confirm(&owner, &[]).await;
    assert_eq!((made.status, made.location()), (StatusCode::OK, ""), "{}", made.text);
    assert_eq!(made.headers[http::header::CACHE_CONTROL], "no-store");
    let secret = between(between(&made.text, "id=\"secret\"", "</section>"), "<code>", "</code>");
    let access = Browser::logged_in(&fake, secret).await.get("/ui/access").await.text;
    assert_says(&access, &["with the role operator for the project shop"]);
    assert!(!form.confirm(&owner, &[]).await.text.contains(secret), "a reload shows the secret again");
    assert_refuses(&owner, "/ui/access/new-token?name=ci", "exists already").await;
}

#[tokio::test]
async fn a_database_and_a_role_are_created_and_no_page_wakes_the_cluster() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    let (database, role) = ("/ui/clusters/app/new-database", "/ui/clusters/app/new-role");
    assert_refuses(&browser, &format!("{database}?name=app"), "The database app exists already").await;
    assert_refuses(&browser, &format!("{database}?name=shop&owner=etl"), "There is no role etl").await;
    assert_refuses(&browser, &format!("{role}?name=pg_own"), "pg_").await;
    let risky = Form::open(&browser, &format!("{role}?name=etl&member_of=pg_execute_server_program")).await;
    assert_says(&risky.page, &["Give this role access to the hosts"]);

    let form = Form::open(&browser, &format!("{role}?name=etl&member_of=pg_monitor,+app&createdb=true")).await;
    assert_says(&form.page, &["pgstead role create app etl --member-of pg_monitor --member-of app --createdb"]);
    let tab = form.click_twice(&browser, &[]).await;
    assert_says(between(&browser.get(&tab).await.text, "id=\"roles\"", "</section>"), &["etl log in"]);
    let form = Form::open(&browser, &format!("{database}?name=shop&owner=etl&extensions=hstore")).await;
    assert_says(&form.page, &["pgstead database create app shop --owner etl --extension hstore"]);
    form.click_twice(&browser, &[]).await;
    assert!(fake.state().made.contains(&("database", "shop".to_string())));

    fake.apply(&Command::BeginFleet { at: WallTime::now() }).unwrap();
    fake.sleep_cluster(APP).await.unwrap();
    let held = fake.record().clusters[&APP].clone();
    let checkpoint = pgstead_types::Position { timeline: held.config().unwrap().timeline, lsn: pgstead_types::Lsn(1) };
    for step in [SleepStep::Stop, SleepStep::NoteAsleep { at: WallTime::now(), checkpoint }] {
        fake.change(pgstead_types::record::ClusterChange::Sleep { step }).unwrap();
    }
    assert_says(&browser.get(&tab).await.text, &["this page does not wake it"]);
    let form = Form::open(&browser, &format!("{role}?name=late")).await;
    assert!(form.can_be_confirmed() && fake.record().clusters[&APP].is_asleep(), "{}", form.page);
}

#[tokio::test]
async fn a_setting_is_checked_by_postgres_and_a_secret_is_turned_away() {
    let fake = three_nodes();
    let browser = Browser::admin(&fake).await;
    let path = |query: &str| format!("/ui/clusters/app/setting?{query}");
    assert_refuses(&browser, &path("name=max_connections&value=%3Ci%3E"), "invalid value for parameter").await;
    assert_refuses(&browser, &path("name=app.jwt_secret&value=hunter2"), "looks like a secret").await;
    assert!(!browser.get(&path("name=app.jwt_secret&value=hunter2")).await.text.contains("hunter2"));
    assert_refuses(&browser, &path("name=log_checkpoints"), "nothing to change").await;
    let form = Form::open(&browser, &path("name=max_connections&value=250&restart=now")).await;
    assert_says(&form.page, &["to 250.", "It needs a restart", "pgstead cluster update app --set", "--restart now"]);
    assert_says(&browser.get(&form.click_twice(&browser, &[]).await).await.text, &["The update"]);
    assert_eq!(fake.record().clusters[&APP].spec.settings["max_connections"], "250");
}

#[tokio::test]
async fn an_operator_is_told_which_role_each_form_needs() {
    let fake = three_nodes();
    let operator = Browser::logged_in(&fake, &fake.add_token("ops", Role::Operator, Scope::Deployment, None)).await;
    for form in [
        "clusters/_new",
        "access/new-token",
        "clusters/app/setting",
        "clusters/app/new-role",
        "clusters/app/new-database",
    ] {
        assert_refuses(&operator, &format!("/ui/{form}?name=new"), "This needs the role owner").await;
    }
    let of_cluster = fake.add_token("one", Role::Owner, Scope::Cluster { ids: [APP].into() }, None);
    assert_refuses(&Browser::logged_in(&fake, &of_cluster).await, "/ui/clusters/_new?name=new", "for a project").await;
}

#[tokio::test]
async fn the_log_is_searched_by_text_and_by_severity() {
    let browser = Browser::admin(&invent(5, 6, FleetState::Healthy)).await;
    let found = async |query: &str| browser.get(&format!("/ui/clusters/orders/logs?{query}")).await.text;
    let errors = found("severity=error").await;
    let lines = words(between(&errors, "id=\"lines\"", "<footer"));
    assert!(
        lines.contains("duplicate key") && lines.contains("INSERT INTO") && !lines.contains("checkpoint"),
        "{lines}"
    );
    let later = between(&errors, "<footer>", "Later lines");
    assert!(later.contains("severity=error") && !errors.contains("data-live"), "{later}");
    let marked = found("contains=%3CB%3E").await;
    assert!(
        marked.contains("LIKE '%&lt;b&gt;%'") && !marked.contains("<B>") && !marked.contains("checkpoint"),
        "{marked}"
    );
    assert_says(&found("contains=checkpoint&severity=error").await, &["No entry matches from this time on."]);
    assert_says(&found("severity=loud").await, &["expected error, warning or info"]);
}

#[tokio::test]
async fn a_chart_is_enlarged_and_zoomed_by_links() {
    let browser = Browser::admin(&invent(5, 6, FleetState::Healthy)).await;
    let follow = async |page: &str, label: &str| {
        let before = page.split(&format!(">{label}</a>")).next().unwrap();
        browser.get(&attribute(before.rsplit('<').next().unwrap(), "href").unwrap()).await.text
    };
    let span_ms = |page: &str| {
        let ms = |name| attribute(between(page, "<div class=\"charts", ">"), name).unwrap().parse::<i64>().unwrap();
        ms("data-to-ms") - ms("data-from-ms")
    };
    let one = browser.get("/ui/clusters/orders/charts?series=lag_bytes").await.text;
    assert!(one.matches("<figure").count() == 1 && one.contains("charts large") && one.contains("data-live"));
    let closer = follow(&one, "Zoom in").await;
    assert!((span_ms(&closer) - span_ms(&one) / 2).abs() <= 30_000 && !closer.contains("data-live"));
    assert!(span_ms(&follow(&closer, "Zoom out").await) >= span_ms(&one));
    let all = follow(&closer, "All charts").await;
    assert!(all.matches("<figure").count() > 10 && span_ms(&all) == span_ms(&closer));
    assert!(all.contains("series=lag_bytes&amp;from="), "each title leads to its large chart");
    assert_says(&browser.get("/ui/clusters/orders/charts?from=%3Cnoon%3E").await.text, &["Unknown: since:"]);
}
