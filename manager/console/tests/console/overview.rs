//! The overview and the lists, on invented deployments.

use crate::browser::Browser;
use crate::deployment::invent;
use crate::html::{assert_says, between, words};
use http::StatusCode;
use pgstead_api::Backend;
use pgstead_api::fake::{Fake, FleetState};
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::Record;
use pgstead_types::{Finding, Tick};
use serde_json::json;
use std::sync::Arc;

const PAGES: [&str; 8] =
    ["/ui", "/ui/findings", "/ui/clusters", "/ui/hosts", "/ui/hosts/db1", "/ui/backups", "/ui/events", "/ui/access"];

/// The page's HTML. Every part of it must have been read.
async fn read(browser: &Browser, path: &str) -> String {
    let answer = browser.get(path).await;
    assert_eq!(answer.status, StatusCode::OK, "{path}: {}", answer.text);
    assert!(!answer.text.contains("<b>Unknown: </b>"), "{path}: {}", answer.text);
    answer.text
}

fn rows(html: &str) -> Vec<&str> {
    html.split("<tr id=\"cluster-").skip(1).map(|row| row.split('"').next().unwrap()).collect()
}

#[tokio::test]
async fn the_overview_tells_of_a_lost_host_its_failover_and_the_next_fault() {
    let browser = Browser::admin(&invent(5, 6, FleetState::Trouble)).await;
    let page = read(&browser, "/ui").await;
    let verdict =
        ["All 5 clusters take writes.", "db1 fell silent at", "orders failed over", "ago and lost no commit."];
    assert_says(between(&page, "id=\"verdict\"", "</section>"), &verdict);
    assert_says(
        &page,
        &["A failure of db6 could lose commits.", "Hosts 5 of 6", "pgstead node drain db1", "83 % full"],
    );
    assert!(page.contains("href=\"/ui/hosts/db1/drain\"") && !page.contains("No action is needed"));
    let findings = words(between(&page, "id=\"findings\"", "</section>"));
    assert!(findings.contains("backup drill analytics") && !findings.contains("not streaming"), "{findings}");
    assert_eq!(page.matches("class=\"sparkline\"").count(), 5);
    assert_eq!(rows(&page)[3..], ["auth", "search"], "the healthy clusters come last");

    // The lost member is on db1, the leader on db3, and a standby on db5.
    let billing = between(&page, "<tr id=\"cluster-billing\">", "</tr>");
    let wires: Vec<&str> = billing.split("<td").skip(1).map(|cell| cell.split('>').next().unwrap().trim()).collect();
    let (cut, sync) = ("class=\"to-cut\"", "class=\"to-sync\"");
    assert_eq!(wires, [cut, cut, sync, sync, "", "", ""]);
    assert_says(billing, &["Lost Leader"]);

    let forecasts = ["Lost already.", "Writes wait billing would", "Data loss analytics could lose 1.4 GiB of WAL."];
    assert_says(between(&page, "<tfoot>", "</tfoot>"), &forecasts);
    assert_says(&page, &["eu-west 79 ms us-east", "gap of 9 h · never drilled"]);
}

#[tokio::test]
async fn no_replacement_and_no_drain_is_offered_if_placement_has_no_host() {
    let fake = invent(5, 6, FleetState::Trouble);
    let browser = Browser::admin(&fake).await;
    assert_says(&read(&browser, "/ui").await, &["Its members are replaced in"]);
    fake.state().observed.as_mut().unwrap().replaceable.values_mut().for_each(|has_node| *has_node = false);
    for path in ["/ui", "/ui/hosts", "/ui/hosts/db1"] {
        let page = read(&browser, path).await;
        assert_says(&page, &["No host can take", "Bring db1 back, or add a host."]);
        assert!(!page.contains("replaced in") && !page.contains("/db1/drain"), "{path}: {page}");
    }
}

#[tokio::test]
async fn a_healthy_deployment_needs_no_action() {
    let page = read(&Browser::admin(&invent(1, 6, FleetState::Healthy)).await, "/ui").await;
    assert_says(&page, &["No action is needed.", "Any one host can fail without losing a commit."]);
    assert!(!page.contains("id=\"findings\""));
}

#[tokio::test]
async fn nothing_is_green_without_a_quorum() {
    let browser = Browser::admin(&invent(5, 6, FleetState::NoQuorum)).await;
    for path in ["/ui", "/ui?by=zone", "/ui/findings", "/ui/clusters", "/ui/hosts", "/ui/hosts/db2"] {
        let page = read(&browser, path).await;
        let classes = page.split("class=\"").skip(1).flat_map(|rest| rest.split('"').next().unwrap().split(' '));
        let confident: Vec<&str> = classes.filter(|class| ["good", "to-sync"].contains(class)).collect();
        // The node that answers knows that it is reachable.
        let own_badge = usize::from(path.starts_with("/ui/hosts"));
        assert_eq!(confident.len(), own_badge, "{path}: {page}");
    }
    assert_says(&read(&browser, "/ui").await, &["No failover can happen.", "Hosts ? of 6", "Controller None"]);
}

#[tokio::test]
async fn every_page_of_a_large_deployment_is_under_150_kb_with_its_assets() {
    for hosts in [8, 12, 30] {
        let browser = Browser::admin(&invent(200, hosts, FleetState::Trouble)).await;
        let mut assets = 0;
        for path in ["/ui/console.css", "/ui/console.js", "/ui/icon.svg"] {
            assets += browser.get(path).await.text.len();
        }
        for path in PAGES.into_iter().chain(["/ui?by=host", "/ui?by=region"]) {
            let began = Tick::now();
            let size = assets + read(&browser, path).await.len();
            println!("{hosts} hosts, {path}: {size} bytes with assets, in {:?}", Tick::now().since(began));
            assert!(size < 150_000, "{hosts} hosts, {path}: {size} bytes, of which {assets} are assets");
        }
    }
}

#[tokio::test]
async fn many_hosts_are_grouped_and_many_clusters_are_paged() {
    let browser = Browser::admin(&invent(120, 30, FleetState::Trouble)).await;
    let page = read(&browser, "/ui").await;
    assert_says(
        &page,
        &["zone a 5 hosts Silent: db1", "If one host fails now", "If this zone fails", "The worst 50 of 120"],
    );
    assert_says(&read(&browser, "/ui?by=region").await, &["eu-central 15 hosts", "If this region fails"]);

    let (mut seen, mut next) = (Vec::new(), Some("/ui/clusters?q=shop".to_string()));
    while let Some(path) = next {
        let page = read(&browser, &path).await;
        seen.extend(rows(&page).into_iter().map(String::from));
        next = page
            .split_once("\" rel=\"next\"")
            .map(|(before, _)| before.rsplit('"').next().unwrap().replace("&amp;", "&"));
    }
    let listed = seen.len();
    seen.sort();
    seen.dedup();
    assert_eq!((listed, seen.len()), (115, 115));
    assert_says(&read(&browser, "/ui/clusters?page=9").await, &["The list ends before this page."]);
}

#[tokio::test]
async fn a_host_shows_its_clusters_its_pool_and_the_effect_of_its_loss() {
    let browser = Browser::admin(&invent(5, 6, FleetState::Trouble)).await;
    let page = read(&browser, "/ui/hosts/db5").await;
    assert_says(&page, &["If it fails now: writes wait", "nvme Nearly full", "pgstead snapshot list"]);
    let mut clusters = rows(&page);
    clusters.sort_unstable();
    assert_eq!(clusters, ["analytics", "billing", "search"]);
    assert_says(&read(&browser, "/ui/hosts").await, &["db1 Silent for", "us-east all zones Data loss analytics"]);
    assert_says(&read(&browser, "/ui/hosts/db1").await, &["pgstead node drain db1", "from the host's last report"]);
    assert_eq!(browser.get("/ui/hosts/db7").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn the_findings_of_one_cluster_leave_out_the_others() {
    let browser = Browser::admin(&invent(5, 6, FleetState::Trouble)).await;
    assert_says(&read(&browser, "/ui/findings").await, &["backup drill analytics", "pgstead report"]);
    let page = words(&read(&browser, "/ui/findings?cluster=orders").await);
    assert!(page.contains("Findings of orders") && !page.contains("backup drill analytics"), "{page}");
}

#[tokio::test]
async fn backups_name_the_clusters_without_any_and_a_repository_that_fails() {
    let fake = invent(6, 6, FleetState::Healthy);
    let orders = fake.record().cluster_named("orders").unwrap().id;
    fake.state().archives.get_mut(&orders).unwrap()[0].failure = Some("access denied".into());
    let page = read(&Browser::admin(&fake).await, "/ui/backups").await;
    assert_says(&page, &["No backups of shop-6.", "pgstead cluster update shop-6 --repository offsite"]);
    assert_says(&page, &["orders the repository cannot be read", "access denied", "s3://example-backups/postgres"]);
}

#[tokio::test]
async fn an_empty_deployment_teaches_the_first_commands() {
    let browser = Browser::admin(&invent(0, 1, FleetState::Healthy)).await;
    for (path, command) in [
        ("/ui", "pgstead cluster create app --members 1"),
        ("/ui/clusters", "pgstead cluster create"),
        ("/ui/hosts", "pgstead token create"),
        ("/ui/backups", "pgstead repository add"),
        ("/ui/access", "pgstead webhook add"),
    ] {
        assert_says(&read(&browser, path).await, &[command]);
    }
}

#[tokio::test]
async fn the_search_opens_a_single_match_and_lists_several() {
    let browser = Browser::admin(&invent(70, 12, FleetState::Healthy)).await;
    for (text, page) in [
        ("shop-6", "/ui/clusters/shop-6"),
        ("+Bill", "/ui/clusters/billing"),
        ("db1", "/ui/hosts/db1"),
        ("", "/ui/clusters"),
    ] {
        assert_eq!(browser.get(&format!("/ui/go?q={text}")).await.location(), page);
    }
    assert_says(&read(&browser, "/ui/go?q=b1").await, &["db1 host", "db12 host"]);
    assert_says(&read(&browser, "/ui/go?q=nothing").await, &["No cluster or host"]);
}

#[tokio::test]
async fn access_shows_quotas_and_no_secret_and_the_audit_names_the_token() {
    let browser = Browser::admin(&invent(5, 6, FleetState::Trouble)).await;
    browser.api("POST", "/v1/projects", Some(json!({"name": "shop", "quotas": {"clusters": 10}}))).await;
    let token =
        browser.api("POST", "/v1/access-tokens", Some(json!({"name": "ci", "role": "owner", "project": "shop"}))).await;
    let url = "https://hooks.example.com/very-secret-path";
    let webhook = browser.api("POST", "/v1/webhooks", Some(json!({"name": "pager", "url": url}))).await;
    let page = read(&browser, "/ui/access").await;
    assert_says(
        &page,
        &["ci owner the project shop", "shop 0 of 10", "pager Active https://hooks.example.com all events"],
    );
    for secret in [token["secret"].as_str().unwrap(), webhook["secret"].as_str().unwrap(), "very-secret-path"] {
        assert!(!page.contains(secret));
    }

    let audit = read(&browser, "/ui/events?by=admin").await;
    assert!(words(&audit).contains("pager") && !audit.contains("leader_confirmed"), "{audit}");
    let leaders = read(&browser, "/ui/events?topic=leaders&cluster=orders").await;
    assert!(leaders.contains("leader_confirmed") && !leaders.contains("billing") && !leaders.contains("pager"));
}

#[tokio::test]
async fn older_events_follow_without_a_gap() {
    let fake = invent(30, 6, FleetState::Trouble);
    let browser = Browser::admin(&fake).await;
    let (mut seen, mut next) = (Vec::new(), Some("/ui/events".to_string()));
    while let Some(path) = next {
        let page = read(&browser, &path).await;
        seen.extend(
            page.split("id=\"event-").skip(1).map(|rest| rest.split('"').next().unwrap().parse::<u64>().unwrap()),
        );
        next = page.split_once("\" rel=\"next\"").map(|(before, _)| before.rsplit('"').next().unwrap().to_string());
    }
    let recorded: Vec<u64> = fake.record().events.iter().rev().map(|event| event.sequence).collect();
    assert!(recorded.len() > 100);
    assert_eq!(seen, recorded);
}

#[tokio::test]
async fn a_viewer_of_one_cluster_sees_no_other() {
    let fake = invent(5, 6, FleetState::Trouble);
    let ids = [fake.record().cluster_named("billing").unwrap().id].into();
    let browser = Browser::logged_in(&fake, &fake.add_token("guest", Role::Viewer, Scope::Cluster { ids }, None)).await;
    let events_before = fake.record().next_event;
    for path in PAGES.into_iter().chain(["/ui/hosts/db5", "/ui/go?q=ord"]) {
        let page = read(&browser, path).await;
        assert!(["orders", "analytics", "on-call"].iter().all(|other| !page.contains(other)), "{path}: {page}");
    }
    assert_eq!(rows(&read(&browser, "/ui").await), ["billing"]);
    assert_says(&read(&browser, "/ui/access").await, &["Not shown:", "viewer for billing"]);
    assert_eq!(fake.record().next_event, events_before, "an open page fills the audit with refusals");
}

#[tokio::test]
async fn markup_in_data_and_in_addresses_stays_text() {
    const MARKUP: &str = "\"><img src=x>`<img src=x>`";
    let fake = invent(5, 6, FleetState::Trouble);
    let mut record = Record::clone(&fake.record());
    for node in record.nodes.values_mut() {
        node.zone.push_str(MARKUP);
    }
    Arc::make_mut(record.events.back_mut().unwrap()).message = MARKUP.into();
    record.repositories.values_mut().for_each(|repository| repository.location.url.push_str(MARKUP));
    fake.reset_to(&Arc::new(record));
    fake.state().observed.as_mut().unwrap().findings.push(Finding::error("invented".into(), MARKUP));
    let browser = Browser::admin(&fake).await;
    for path in PAGES.into_iter().filter(|path| !["/ui/clusters", "/ui/access"].contains(path)) {
        let page = read(&browser, path).await;
        assert!(page.contains("&lt;img src=x&gt;") && !page.contains("<img src=x"), "{path}: {page}");
    }
    let values = [pgstead_api::percent::encode(MARKUP), "%ff%00".into(), "-1".into(), "9".repeat(3000), "..".into()];
    for (path, value) in
        PAGES.into_iter().chain(["/ui/go"]).flat_map(|path| values.iter().map(move |value| (path, value)))
    {
        let query = ["q", "page", "by", "cluster", "project", "topic", "before"].map(|name| format!("{name}={value}"));
        let answer = browser.get(&format!("{path}?{}", query.join("&"))).await;
        assert!(!answer.status.is_server_error() && answer.text.contains("<main"), "{path} {value}: {}", answer.text);
        assert!(!answer.text.contains("<img src=x"), "{path}: {}", answer.text);
    }
}

#[tokio::test]
async fn only_the_control_that_stops_failovers_is_named_pause() {
    let fake = Fake::new(1);
    let page = Browser::admin(&fake).await.get("/ui/clusters/app").await.text;
    assert!(page.contains(">Stop refresh<") && !page.contains(">Pause<"), "{page}");
}
