//! Projects through the routes: quotas, and what a project's token can see and do.

use super::agreement::{filled, right_body};
use super::{Answer, get, post, router, send_as};
use crate::Backend;
use crate::events::{EventFilter, read_after};
use crate::fake::{APP, Fake, TOKEN};
use crate::history::messages::{Holding, Subject};
use crate::routes::ROUTES;
use crate::routing::{Reach, Route};
use axum::Router;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, WallTime};
use serde_json::{Value, json};
use std::sync::Arc;

/// The cluster `app` is in the project `default`, and `cart` is in `shop`. The project `rival` is empty.
struct Shop {
    fake: Arc<Fake>,
    api: Router,
    /// The token of the owner of `shop`.
    owner: String,
}

impl Shop {
    async fn with(quotas: Value) -> Self {
        let fake = Fake::new(1);
        let api = router(&fake);
        for project in [json!({ "name": "shop", "quotas": quotas }), json!({ "name": "rival" })] {
            assert_eq!(post(&api, "/v1/projects", &project.to_string()).await.status, 201);
        }
        let asked = json!({ "name": "shop-ci", "role": "owner", "project": "shop" });
        let issued = post(&api, "/v1/access-tokens", &asked.to_string()).await.json();
        assert_eq!(issued["token"]["project"], "shop");
        let shop = Self { fake, api, owner: issued["secret"].as_str().unwrap().to_string() };
        let made = shop.ask("POST /v1/clusters", json!({ "name": "cart", "memory": "1GB" })).await;
        assert_eq!(made.status, 202, "{}", made.text);
        shop
    }

    async fn ask(&self, line: &str, body: Value) -> Answer {
        self.ask_as(&self.owner, line, body).await
    }

    async fn ask_as(&self, token: &str, line: &str, body: Value) -> Answer {
        let (method, path) = line.split_once(' ').unwrap();
        send_as(&self.api, token, method, path, &body).await
    }
}

#[tokio::test]
async fn top_shows_a_project_only_its_clusters_and_no_nodes() {
    let shop = Shop::with(json!({})).await;
    let own = shop.ask("GET /v1/top", Value::Null).await.json();
    assert_eq!(
        (&own["nodes"], &own["clusters_matching"], &own["clusters"][0]["name"]),
        (&json!([]), &json!(1), &json!("cart"))
    );
    for filter in ["cluster=app", "cluster=absent", "project=default", "project=absent"] {
        assert_eq!(shop.ask(&format!("GET /v1/top?{filter}"), Value::Null).await.status, 404, "{filter}");
    }
    let second = get(&shop.api, "/v1/top?sort=name&limit=1&offset=1").await.json();
    assert_eq!((&second["nodes"][0]["name"], &second["clusters"]), (&json!("n2"), &own["clusters"]));
}

#[tokio::test]
async fn an_owner_fills_its_project_up_to_the_quotas() {
    let shop = Shop::with(json!({ "clusters": 2, "memory": "4GB" })).await;
    let (create, update) = ("POST /v1/clusters", "PATCH /v1/clusters/cart");
    for (line, body, says) in [
        (create, json!({ "name": "more" }), "count memory"),
        (create, json!({ "name": "more", "memory": "1GB" }), "6GB of memory, and its quota is 4GB"),
        (update, json!({ "memory": "2GB" }), "6GB of memory"),
        (update, json!({ "memory": "none" }), "count memory"),
        ("POST /v1/clusters/cart/forks", json!({ "name": "copy", "members": 2 }), "5GB of memory"),
    ] {
        let answer = shop.ask(line, body).await;
        assert!(answer.status == 403 && answer.detail().contains(says), "{line}: {}", answer.text);
        assert_eq!(answer.problem(), "quota_exceeded");
    }
    assert_eq!(shop.ask("POST /v1/clusters/cart/forks", json!({ "name": "copy" })).await.status, 202);
    let view = shop.ask("GET /v1/projects/shop", Value::Null).await.json();
    assert_eq!(view["usage"], json!({ "clusters": 2, "memory_bytes": 4_u64 << 30, "storage_bytes": 0 }));
    assert_eq!((&view["over_quota"], &view["clusters"][1]["name"]), (&json!(false), &json!("copy")));

    let lower = async || shop.ask_as(TOKEN, "PUT /v1/projects/shop", json!({ "storage": "1TB", "clusters": 1 })).await;
    let view = lower().await.json();
    assert_eq!((&view["over_quota"], &view["clusters"][0]["missing_keys"]), (&json!(true), &json!(["volume_limit"])));
    let recorded = shop.fake.record();
    assert_eq!(lower().await.json(), view);
    assert!(shop.fake.record() == recorded, "a request that changes nothing was recorded");
}

#[tokio::test]
async fn a_projects_token_reaches_no_other_project() {
    let shop = Shop::with(json!({})).await;
    let token = |scope: &str, name: &str| json!({ "name": "child", "role": "viewer", scope: name });
    for (line, body, status) in [
        ("GET /v1/projects/rival", Value::Null, 404),
        ("POST /v1/clusters", json!({ "name": "new", "project": "rival" }), 404),
        ("PATCH /v1/clusters/cart", json!({ "project": "rival" }), 403),
        ("PATCH /v1/clusters/cart", json!({ "project": "absent" }), 403),
        ("POST /v1/clusters/cart/check-update", json!({ "project": "default" }), 403),
        ("POST /v1/clusters/cart/restore", json!({ "spec": { "project": "rival" } }), 403),
        ("POST /v1/access-tokens", token("project", "rival"), 404),
        ("POST /v1/access-tokens", token("cluster", "app"), 404),
        ("POST /v1/access-tokens", json!({ "name": "child", "role": "viewer" }), 403),
        ("DELETE /v1/access-tokens/admin", Value::Null, 404),
        ("PUT /v1/projects/shop", json!({}), 403),
        ("PATCH /v1/clusters/cart", json!({ "project": "shop" }), 200),
        ("POST /v1/access-tokens", token("project", "shop"), 201),
    ] {
        let answer = shop.ask(line, body.clone()).await;
        assert_eq!(answer.status, status, "{line} {body}: {}", answer.text);
    }
    let start = shop.fake.record();
    let operations = crate::openapi::description();
    for Route { method, path, reach, .. } in ROUTES.iter().filter(|route| route.reach != Reach::NoToken) {
        shop.fake.reset_to(&start);
        let name = operations["paths"][*path][method.to_lowercase()]["operationId"].as_str().unwrap();
        let answer = shop.ask(&format!("{method} {}", filled(path)), right_body(name)).await;
        if *reach == Reach::Deployment {
            assert_eq!(answer.status, 403, "{name}: {}", answer.text);
        } else if path.contains("{cluster}") {
            assert_eq!(answer.status, 404, "{name}: {}", answer.text);
        }
        assert!(shop.fake.record().clusters[&APP] == start.clusters[&APP], "{name}");
    }
}

#[tokio::test]
async fn other_projects_are_missing_from_every_read() {
    let shop = Shop::with(json!({})).await;
    shop.fake.add_token("rival-ci", Role::Viewer, Scope::of_project("rival"), None);
    let on_node = Finding::warning(FindingCode::PoolFull, "app-1 fills the pool").on_node(crate::fake::node(1));
    shop.fake.state().observed.as_mut().unwrap().findings.extend([on_node.clone(), on_node.on_cluster(APP)]);
    let hidden = [APP.to_string(), "app-1".to_string(), "rival".to_string()];
    let mut own = 0;
    // A stream has no end. It shares its filter with the list of events.
    for Route { path, .. } in ROUTES.iter().filter(|route| route.method == "GET" && !route.path.ends_with("/stream")) {
        let path = filled(&path.replace("{cluster}", "cart").replace("{node}", "n1").replace("{project}", "shop"));
        let answer = shop.ask(&format!("GET {path}"), Value::Null).await;
        assert!(hidden.iter().all(|text| !answer.text.contains(text)), "{path}: {}", answer.text);
        own += usize::from(answer.status.is_success() && answer.text.contains("cart"));
    }
    assert!(own >= 12, "its own cluster is in only {own} answers");
}

#[tokio::test]
async fn a_reader_with_an_older_scope_gets_the_first_event_of_a_new_cluster() {
    let shop = Shop::with(json!({})).await;
    let before = shop.fake.record();
    let filter = EventFilter::of(before.tokens.find("shop-ci").unwrap().scope.clone());
    shop.ask("POST /v1/clusters", json!({ "name": "ours" })).await;
    shop.ask_as(TOKEN, "POST /v1/clusters", json!({ "name": "theirs" })).await;
    let events = read_after(&*shop.fake, &filter, before.next_event - 1, 10).await.unwrap().events;
    assert_eq!(Vec::from_iter(events.iter().map(|event| event.cluster_name.as_deref())), [Some("ours")]);
}

#[tokio::test]
async fn a_removed_cluster_keeps_its_events_and_logs_for_its_project_only() {
    let shop = Shop::with(json!({})).await;
    let rival = shop.fake.add_token("rival-ci", Role::Operator, Scope::of_project("rival"), None);
    let mut record = (*shop.fake.record()).clone();
    let cart = record.cluster_named("cart").unwrap().id;
    record.clusters.remove(&cart);
    shop.fake.reset_to(&Arc::new(record));
    // A cluster outside the project had the name later.
    for (n, cluster) in [(1, cart), (2, ClusterId::from_u128(71))] {
        let (member, member_name) = (MemberId::from_u128(n), "cart-1".to_string());
        let subject = Subject { cluster, cluster_name: "cart".into(), member, member_name, node_name: "n1".into() };
        let at = Some(WallTime(n as i64));
        let holding = Holding { subject, copy: false, last_sample: at, last_led: at };
        shop.fake.state().retired.push((crate::fake::node(1), holding));
    }
    for line in ["GET /v1/events?cluster=cart", "GET /v1/clusters/cart/logs", "GET /v1/clusters/cart/series"] {
        let own = shop.ask(line, Value::Null).await;
        assert!(own.status == 200 && own.text.contains(&cart.to_string()), "{line}: {}", own.text);
        assert_eq!(shop.ask_as(&rival, line, Value::Null).await.problem(), "not_found", "{line}");
    }
}

#[tokio::test]
async fn an_admin_moves_a_cluster_and_its_history_goes_with_it() {
    let shop = Shop::with(json!({})).await;
    let asked = json!({ "name": "spare", "role": "owner", "cluster": "cart" });
    let spare = shop.ask("POST /v1/access-tokens", asked).await.json()["secret"].as_str().unwrap().to_string();
    assert_eq!(shop.ask_as(&spare, "GET /v1/projects", Value::Null).await.json(), json!([]));
    let rival = shop.fake.add_token("rival-ci", Role::Viewer, Scope::of_project("rival"), None);
    assert_eq!(shop.ask_as(TOKEN, "DELETE /v1/projects/shop", Value::Null).await.problem(), "conflict");

    let moved = shop.ask_as(TOKEN, "PATCH /v1/clusters/cart", json!({ "project": "rival" })).await;
    assert_eq!(moved.status, 202, "{}", moved.text);
    for line in ["GET /v1/clusters/cart", "GET /v1/events?cluster=cart"] {
        let mut statuses = Vec::new();
        for token in [&shop.owner, &spare, &rival] {
            statuses.push(shop.ask_as(token, line, Value::Null).await.status.as_u16());
        }
        assert_eq!(statuses, [404, 401, 200], "{line}");
    }
    assert_eq!(get(&shop.api, "/v1/clusters").await.json()["items"][1]["project"], "rival");

    assert_eq!(shop.ask_as(TOKEN, "DELETE /v1/projects/shop", Value::Null).await.status, 204);
    assert_eq!(shop.ask("GET /v1/whoami", Value::Null).await.problem(), "unauthorized");
}
