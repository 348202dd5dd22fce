//! Says whether a route changes anything, and whether the change is in the record or outside it.

use http::Method;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// The route only reads or checks.
    Nothing,
    /// The route changes the record. This is the default, so a new route is audited.
    Recorded,
    /// The route changes Postgres, a session, a volume or a repository. The text names the action.
    Outside(&'static str),
    /// Like `Outside`, but the action has an id, and the client repeats the request with that id until the action has ended.
    Job(&'static str),
}

/// `route` is the path as the API's description has it.
pub(crate) fn effect_of(method: &Method, route: &str) -> Effect {
    let last = route.rsplit('/').next().unwrap_or_default();
    if method.is_safe() || last == "check" || last.starts_with("check-") {
        return Effect::Nothing;
    }
    match route.strip_prefix("/v1/clusters/{cluster}").unwrap_or(route) {
        "/backups/verify" | "/plan" | "/v1/repository-previews" => Effect::Nothing,
        // A posted figure is a measurement. An audit of each would write to Raft at rest; the change of size has its own event.
        "/autoscale/figures" => Effect::Nothing,
        // An archive has thousands of parts, and has no effect until the audited request that adds it.
        "/v1/image-uploads/{upload}" => Effect::Nothing,
        "/roles" => Effect::Outside("create or alter role"),
        "/roles/{role}" => Effect::Outside("drop role"),
        "/databases" => Effect::Outside("create or alter database"),
        "/databases/{database}" => Effect::Outside("drop database"),
        "/extensions" => Effect::Outside("create extension"),
        "/extensions/{extension}" => Effect::Outside("drop extension"),
        "/extensions/{extension}/update" => Effect::Outside("update extension"),
        "/sessions/{session}" => Effect::Outside("end session"),
        "/queries/{pid}" => Effect::Outside("cancel query"),
        "/restore-points" => Effect::Outside("create restore point"),
        "/verification" | "/v1/links/{link}/verification" => Effect::Outside("begin verification"),
        "/snapshots" => Effect::Job("take snapshot"),
        "/backups" => Effect::Job("take backup"),
        "/backups/remove" => Effect::Job("delete backups"),
        "/v1/images" => Effect::Job("add image"),
        "/v1/snapshots/{snapshot}" => Effect::Outside("delete snapshot"),
        "/v1/volumes/{volume}" => Effect::Outside("delete volume"),
        "/v1/repositories/{repository}/repair" => Effect::Outside("repair repository"),
        "/v1/webhooks/{webhook}/test" => Effect::Outside("test webhook"),
        _ => Effect::Recorded,
    }
}
