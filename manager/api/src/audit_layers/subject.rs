//! Describes a request for an event: its cluster, and its action in words. Only named fields of a body are quoted, because others hold secrets.

use crate::backend::Backend;
use crate::extract::find_cluster;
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

pub(super) fn printable(text: &str) -> String {
    text.chars().map(|letter| if letter.is_control() { '?' } else { letter }).take(CHARS_MAX).collect()
}

fn decoded(segment: &str) -> String {
    let (mut bytes, mut rest) = (Vec::new(), segment.as_bytes());
    while let [first, after @ ..] = rest {
        let digits = after.get(..2).filter(|_| *first == b'%').and_then(|digits| std::str::from_utf8(digits).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &after[2..] } else { after };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The cluster that a path names, if the record has it.
pub(super) fn cluster_in(path: &str, record: &Record) -> Option<ClusterId> {
    let asked = path.strip_prefix("/v1/clusters/")?.split('/').next()?;
    find_cluster(record, &decoded(asked)).ok().map(|cluster| cluster.id)
}

/// The cluster that a path names, or whose snapshot it names.
pub(super) async fn cluster_of(path: &str, app: &dyn Backend) -> Option<ClusterId> {
    let Some(snapshot) = path.strip_prefix("/v1/snapshots/") else { return cluster_in(path, &app.record()) };
    let snapshot: SnapshotId = decoded(snapshot).parse().ok()?;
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
