//! Describes a request for an event: its cluster, and its action in words. Only named fields of a body are quoted, because others hold secrets.

use crate::backend::Backend;
use crate::extract::find_cluster;
use crate::masking::masked;
use crate::percent::decoded;
use http::Uri;
use pgstead_types::record::Record;
use pgstead_types::{ClusterId, SnapshotId};
use serde_json::Value;

/// Text from a request is cut at this length.
const CHARS_MAX: usize = 400;
/// The fields of a body that say which object an action changes, besides `name`.
const QUOTED: [&str; 10] = [
    "database",
    "owner",
    "member_of",
    "extensions",
    "member",
    "volume",
    "repository",
    "expired",
    "including_last",
    "backup_ids",
];

/// Makes text from a request fit for an event: no token, no control character, and a bounded length.
pub(super) fn printable(text: &str) -> String {
    masked(text).chars().map(|letter| if letter.is_control() { '?' } else { letter }).take(CHARS_MAX).collect()
}

/// The cluster that a path names, if the record has it.
pub(super) fn cluster_in(path: &str, record: &Record) -> Option<ClusterId> {
    let asked = path.strip_prefix("/v1/clusters/")?.split('/').next()?;
    find_cluster(record, &decoded(asked)).ok().map(|cluster| cluster.id)
}

/// The snapshot that a path names.
pub(super) fn snapshot_in(path: &str) -> Option<String> {
    path.strip_prefix("/v1/snapshots/").map(decoded)
}

/// The cluster that a path names, or whose snapshot it names.
pub(super) async fn cluster_of(path: &str, app: &dyn Backend) -> Option<ClusterId> {
    let Some(snapshot) = snapshot_in(path) else { return cluster_in(path, &app.record()) };
    let snapshot: SnapshotId = snapshot.parse().ok()?;
    let observed = app.observed().await?;
    observed.storage.values().flat_map(|seen| &seen.snapshots).find(|seen| seen.id == snapshot).map(|seen| seen.cluster)
}

/// Such as `drop database shop in app (force=true)`.
pub(super) fn describe(action: &str, route: &str, uri: &Uri, body: &Value) -> String {
    let (mut text, mut cluster) = (action.to_string(), String::new());
    for (pattern, segment) in route.split('/').zip(uri.path().split('/')) {
        match pattern {
            "{cluster}" => cluster = format!(" in {}", decoded(segment)),
            _ if pattern.starts_with('{') => text = format!("{text} {}", decoded(segment)),
            _ => {}
        }
    }
    if let Some(name) = body["name"].as_str() {
        text = format!("{text} {name}");
    }
    let parameters = uri.query().into_iter().flat_map(|query| query.split('&')).map(decoded);
    let is_set = |value: &Value| !value.is_null() && *value != false && !value.as_array().is_some_and(Vec::is_empty);
    let fields = QUOTED.into_iter().filter(|name| is_set(&body[*name])).map(|name| format!("{name}={}", body[name]));
    let details: Vec<String> = parameters.chain(fields).filter(|detail| !detail.is_empty()).collect();
    let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
    printable(&format!("{text}{cluster}{details}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_action_names_its_object_and_no_secret() {
        let uri = "/v1/clusters/app/databases/my%20shop%0A?force=true".parse().unwrap();
        let text = describe("drop database", "/v1/clusters/{cluster}/databases/{database}", &uri, &Value::Null);
        assert_eq!(text, "drop database my shop? in app (force=true)");
        let body = json!({ "name": "etl", "password": "hunter2", "member_of": ["pg_monitor"], "extensions": [] });
        let text =
            describe("create role", "/v1/clusters/{cluster}/roles", &"/v1/clusters/app/roles".parse().unwrap(), &body);
        assert_eq!(text, r#"create role etl in app (member_of=["pg_monitor"])"#);
        assert_eq!(decoded("100%-%zz%4"), "100%-%zz%4");
    }
}
