//! Describes a request for an event: its cluster, and its action in words. Only named fields of a body are quoted, because others hold secrets.

use crate::backend::Backend;
use crate::extract::find_cluster;
use crate::masking::masked;
use crate::percent::decoded;
use http::Uri;
use pgstead_types::record::Record;
use pgstead_types::{AccessTokenId, ClusterId, MemberId, NodeId, SnapshotId, WebhookId};
use serde_json::Value;
use uuid::Uuid;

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

/// Replaces the ids in a text by names: those of the event's cluster and its members, and of nodes, tokens and webhooks. The console
/// and the commands send ids. An event of a cluster must not name another cluster or a token, because its readers may not see them.
pub(super) fn with_names(text: &str, cluster: Option<ClusterId>, record: &Record) -> String {
    let held = cluster.and_then(|id| record.clusters.get(&id));
    let name_of = |word: &str| {
        let id = Uuid::try_parse(word).ok()?;
        let of_cluster = match held {
            Some(held) if held.id == ClusterId::from_uuid(id) => Some(&held.spec.name),
            Some(held) => held.members.get(&MemberId::from_uuid(id)).map(|member| &member.name),
            None if cluster.is_some() => None,
            None => {
                let token = record.tokens.by_id.get(&AccessTokenId::from_uuid(id)).map(|token| &token.name);
                token.or(record.webhooks.get(&WebhookId::from_uuid(id)).map(|webhook| &webhook.name))
            }
        };
        of_cluster.or(record.nodes.get(&NodeId::from_uuid(id)).map(|node| &node.name))
    };
    let ends_word = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
    let mut named = String::new();
    for piece in text.split_inclusive(ends_word) {
        let (word, end) = piece.split_at(piece.find(ends_word).unwrap_or(piece.len()));
        named.push_str(name_of(word).map_or(word, String::as_str));
        named.push_str(end);
    }
    named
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

/// The names and ids by which a request chooses its object, apart from the cluster.
pub(super) fn object(route: &str, uri: &Uri, body: &Value) -> Option<String> {
    let segments = route.split('/').zip(uri.path().split('/'));
    let named = segments.filter(|(pattern, _)| pattern.starts_with('{') && *pattern != "{cluster}");
    let words =
        Vec::from_iter(named.map(|(_, segment)| decoded(segment)).chain(body["name"].as_str().map(String::from)));
    (!words.is_empty()).then(|| printable(&words.join(" ")))
}

/// Such as `drop database shop in app (force=true)`.
pub(super) fn describe(action: &str, route: &str, uri: &Uri, body: &Value) -> String {
    let object = object(route, uri, body).map(|object| format!(" {object}")).unwrap_or_default();
    let cluster = route.split('/').zip(uri.path().split('/')).find(|(pattern, _)| *pattern == "{cluster}");
    let cluster = cluster.map(|(_, segment)| format!(" in {}", decoded(segment))).unwrap_or_default();
    let parameters = uri.query().into_iter().flat_map(|query| query.split('&')).map(decoded);
    let is_set = |value: &Value| !value.is_null() && *value != false && !value.as_array().is_some_and(Vec::is_empty);
    let fields = QUOTED.into_iter().filter(|name| is_set(&body[*name])).map(|name| format!("{name}={}", body[name]));
    let details: Vec<String> = parameters.chain(fields).filter(|detail| !detail.is_empty()).collect();
    let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
    printable(&format!("{action}{object}{cluster}{details}"))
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
