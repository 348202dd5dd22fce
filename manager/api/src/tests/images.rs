//! The routes of images: the registry's login, the scope of the list, and bad input.

use super::audit::{ask, audited, caused};
use super::{get, router, send_as};
use crate::Backend;
use crate::fake::APP;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::spec::ClusterSpec;
use serde_json::{Value, json};

#[tokio::test]
async fn the_login_is_in_no_event_and_a_viewer_sees_only_its_own_clusters() {
    let (fake, token) = audited();
    let body = json!({ "name": "gis", "reference": "registry.example/gis", "user": "robot", "password": "hunter2" });
    let api = router(&fake);
    assert_eq!(ask(&api, &token, "POST /v1/images", &body, &[]).await.json()["changed"], true);
    let (events, record) = (caused(&fake, "ci").join("\n"), serde_json::to_string(&*fake.record()).unwrap());
    assert!(events.contains("image_added") && !record.contains("hunter2") && !record.contains("robot"), "{events}");

    fake.create_cluster(ClusterSpec { image: Some("gis".into()), ..ClusterSpec::named("maps") }).await.unwrap();
    let shown = get(&api, "/v1/images/gis").await;
    assert!(shown.json()["clusters"] == json!(["maps"]) && shown.text.contains("as root"), "{}", shown.text);
    let viewer = fake.add_token("viewer", Role::Viewer, Scope::Cluster { ids: [APP].into() }, None);
    let listed = send_as(&api, &viewer, "GET", "/v1/images", &Value::Null).await.text;
    assert!(listed.contains("gis") && !listed.contains("maps") && !listed.contains("as root"), "{listed}");
    assert!(ask(&api, &token, "DELETE /v1/images/gis", &Value::Null, &[]).await.detail().contains("used by maps"));
}

#[tokio::test]
async fn an_unclear_source_or_a_bad_part_is_refused() {
    let (fake, token) = audited();
    let (api, upload) = (router(&fake), format!("POST /v1/image-uploads/{}", "0a".repeat(16)));
    let part = |data: &str| json!({ "size_bytes": 2, "offset_bytes": 0, "data_base64": data });
    for (line, body) in [
        ("POST /v1/images", json!({ "name": "gis" })),
        ("POST /v1/images", json!({ "name": "gis", "reference": "postgres", "user": "robot" })),
        ("POST /v1/images", json!({ "name": "gis", "archive": { "upload": "../secrets/identity", "file_name": "a" } })),
        ("POST /v1/image-uploads/..%2Frecord", part("YQ==")),
        (&upload, part("not base64")),
        (&upload, part("YWJj")),
    ] {
        assert_eq!(ask(&api, &token, line, &body, &[]).await.problem(), "invalid", "{line} {body}");
    }
    assert_eq!(ask(&api, &token, &upload, &part("YQ=="), &[]).await.json()["received_bytes"], 1);
}
