//! The role and the scope that each route needs. A route without a line here is refused for every token, and fails a test.

use pgstead_types::access::tokens::Role::{self, Admin, Operator, Owner, Viewer};

/// How a token's scope applies to a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// The token's scope must be the deployment.
    Deployment,
    /// The token's scope must be the deployment or a project. The route keeps a project's token within that project.
    Project,
    /// The `{cluster}` in the path must be in the scope.
    Cluster,
    /// Like `Cluster`, but the route also finds a cluster that only a repository remembers. That needs an admin.
    Archive,
    /// Any scope. The route leaves out everything for which `Caller::sees` is false.
    Filtered,
}
use Reach::{Archive, Cluster, Deployment, Filtered, Project};

/// The method, the path as the API's description has it, the lowest role, and the reach.
#[rustfmt::skip]
pub const ROUTES: &[(&str, &str, Role, Reach)] = &[
    // Tokens.
    ("GET", "/v1/whoami", Viewer, Filtered),
    ("GET", "/v1/access-tokens", Owner, Filtered),
    ("POST", "/v1/access-tokens", Owner, Filtered),
    ("DELETE", "/v1/access-tokens/{token}", Owner, Filtered),
    ("POST", "/v1/access-tokens/{token}/rotate", Viewer, Filtered),
    ("GET", "/v1/tokens", Admin, Deployment),
    ("POST", "/v1/tokens", Admin, Deployment),
    ("DELETE", "/v1/tokens/{token}", Admin, Deployment),
    // Imports and promotions.
    ("POST", "/v1/check-import", Admin, Deployment),
    ("POST", "/v1/imports", Admin, Deployment),
    ("DELETE", "/v1/imports/{import}", Admin, Deployment),
    ("POST", "/v1/clusters/{cluster}/promotion", Admin, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/promotion", Admin, Cluster),
    // Projects.
    ("GET", "/v1/projects", Viewer, Filtered),
    ("POST", "/v1/projects", Admin, Deployment),
    ("GET", "/v1/projects/{project}", Viewer, Filtered),
    ("PUT", "/v1/projects/{project}", Admin, Deployment),
    ("DELETE", "/v1/projects/{project}", Admin, Deployment),
    // Links.
    ("GET", "/v1/links", Viewer, Deployment),
    ("POST", "/v1/links", Admin, Deployment),
    ("GET", "/v1/links/{link}", Viewer, Deployment),
    ("DELETE", "/v1/links/{link}", Admin, Deployment),
    ("GET", "/v1/links/{link}/verification", Admin, Deployment),
    ("POST", "/v1/links/{link}/verification", Admin, Deployment),
    ("POST", "/v1/links/{link}/source", Admin, Deployment),
    ("POST", "/v1/links/{link}/promote", Admin, Deployment),
    ("POST", "/v1/links/{link}/hand-back", Admin, Deployment),
    ("POST", "/v1/links/{link}/cancel", Admin, Deployment),
    ("POST", "/v1/logical-imports", Admin, Deployment),
    ("POST", "/v1/logical-imports/check", Admin, Deployment),
    ("GET", "/v1/clusters/{cluster}/verification", Admin, Cluster),
    ("POST", "/v1/clusters/{cluster}/verification", Admin, Cluster),
    // The whole deployment.
    ("GET", "/v1/status", Viewer, Filtered),
    ("GET", "/v1/findings", Viewer, Filtered),
    ("GET", "/v1/top", Viewer, Filtered),
    // Webhooks.
    ("GET", "/v1/webhooks", Owner, Filtered),
    ("POST", "/v1/webhooks", Owner, Filtered),
    ("DELETE", "/v1/webhooks/{webhook}", Owner, Filtered),
    ("POST", "/v1/webhooks/{webhook}/test", Owner, Filtered),
    ("POST", "/v1/webhooks/{webhook}/rotate", Owner, Filtered),
    ("POST", "/v1/webhooks/{webhook}/replay", Owner, Filtered),
    // Images.
    ("GET", "/v1/images", Viewer, Filtered),
    ("POST", "/v1/images", Admin, Deployment),
    ("GET", "/v1/images/{image}", Viewer, Filtered),
    ("DELETE", "/v1/images/{image}", Admin, Deployment),
    ("POST", "/v1/image-uploads/{upload}", Admin, Deployment),
    // Nodes.
    ("GET", "/v1/nodes", Viewer, Filtered),
    ("GET", "/v1/nodes/{node}", Viewer, Filtered),
    ("DELETE", "/v1/nodes/{node}", Admin, Deployment),
    ("GET", "/v1/nodes/{node}/lock-out", Admin, Deployment),
    ("POST", "/v1/nodes/{node}/lock-out", Admin, Deployment),
    ("GET", "/v1/edges", Viewer, Filtered),
    ("GET", "/v1/edges/{node}", Viewer, Filtered),
    ("DELETE", "/v1/edges/{node}", Admin, Deployment),
    ("GET", "/v1/exposure", Viewer, Deployment),
    ("DELETE", "/v1/exposure/{entry}", Admin, Deployment),
    ("PUT", "/v1/nodes/{node}/service", Operator, Deployment),
    ("GET", "/v1/nodes/{node}/drain/check", Viewer, Deployment),
    ("GET", "/v1/network", Viewer, Deployment),
    ("GET", "/v1/rebalance", Operator, Deployment),
    ("GET", "/v1/placement", Viewer, Deployment),
    // Followers.
    ("GET", "/v1/clusters/{cluster}/followers", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/followers", Admin, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/followers/{follower}", Admin, Cluster),
    ("POST", "/v1/standby-clusters", Admin, Deployment),
    ("POST", "/v1/clusters/{cluster}/demote", Admin, Cluster),
    ("POST", "/v1/clusters/{cluster}/follow", Admin, Cluster),
    // Replays.
    ("GET", "/v1/replays", Viewer, Deployment),
    ("PUT", "/v1/replays/{replay}", Admin, Deployment),
    ("DELETE", "/v1/replays/{replay}", Admin, Deployment),
    ("GET", "/v1/mesh", Viewer, Deployment),
    ("PUT", "/v1/mesh", Admin, Deployment),
    ("DELETE", "/v1/mesh", Admin, Deployment),
    // Clusters.
    ("GET", "/v1/clusters", Viewer, Filtered),
    ("POST", "/v1/clusters", Owner, Project),
    ("GET", "/v1/clusters/{cluster}", Viewer, Cluster),
    ("PUT", "/v1/clusters/{cluster}", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/plan", Viewer, Cluster),
    ("GET", "/v1/specs", Viewer, Filtered),
    ("PATCH", "/v1/clusters/{cluster}", Owner, Cluster),
    ("DELETE", "/v1/clusters/{cluster}", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/check-update", Owner, Cluster),
    ("GET", "/v1/clusters/{cluster}/clients", Viewer, Cluster),
    ("GET", "/v1/clusters/{cluster}/clients/check", Viewer, Cluster),
    ("GET", "/v1/clusters/{cluster}/sessions", Viewer, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/sessions/{session}", Operator, Cluster),
    ("GET", "/v1/clusters/{cluster}/connection", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/forks", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/minor-upgrade", Admin, Cluster),
    ("GET", "/v1/clusters/{cluster}/minor-upgrade", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/rollback", Owner, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/rollback", Owner, Cluster),
    ("GET", "/v1/clusters/{cluster}/rollback/undo/check", Owner, Cluster),
    ("GET", "/v1/clusters/{cluster}/upgrade", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/upgrade", Admin, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/upgrade", Admin, Cluster),
    ("GET", "/v1/clusters/{cluster}/upgrade/undo/check", Admin, Cluster),
    ("POST", "/v1/clusters/{cluster}/trash", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/undelete", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/sleep", Operator, Cluster),
    ("POST", "/v1/clusters/{cluster}/wake", Operator, Cluster),
    // Autoscaling.
    ("GET", "/v1/clusters/{cluster}/autoscale", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/autoscale/figures", Operator, Cluster),
    // Queries.
    ("GET", "/v1/clusters/{cluster}/queries", Operator, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/queries/{pid}", Operator, Cluster),
    ("GET", "/v1/clusters/{cluster}/queries/{pid}/check", Operator, Cluster),
    ("GET", "/v1/clusters/{cluster}/statements", Operator, Cluster),
    // The domain.
    ("GET", "/v1/dns", Viewer, Deployment),
    ("PUT", "/v1/dns", Admin, Deployment),
    ("DELETE", "/v1/dns", Admin, Deployment),
    // Shared addresses.
    ("GET", "/v1/addresses", Viewer, Deployment),
    ("PUT", "/v1/addresses/{address}", Admin, Deployment),
    ("DELETE", "/v1/addresses/{address}", Admin, Deployment),
    // The clusters' ports.
    ("GET", "/v1/ports", Viewer, Deployment),
    ("POST", "/v1/ports", Admin, Deployment),
    // The keepers of the record.
    ("GET", "/v1/keepers", Viewer, Deployment),
    ("PUT", "/v1/keepers", Admin, Deployment),
    // The shared port.
    ("GET", "/v1/shared-port", Viewer, Deployment),
    ("PUT", "/v1/shared-port", Admin, Deployment),
    ("DELETE", "/v1/shared-port", Admin, Deployment),
    // CAs and certificates.
    ("GET", "/v1/ca", Viewer, Filtered),
    ("POST", "/v1/ca/steps", Admin, Deployment),
    ("GET", "/v1/clusters/{cluster}/ca", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/ca/steps", Admin, Cluster),
    ("GET", "/v1/clusters/{cluster}/certificate", Viewer, Cluster),
    ("PUT", "/v1/clusters/{cluster}/certificate", Owner, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/certificate", Owner, Cluster),
    // Members and leaders.
    ("GET", "/v1/members", Viewer, Filtered),
    ("GET", "/v1/clusters/{cluster}/members", Viewer, Cluster),
    ("GET", "/v1/clusters/{cluster}/placement", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/move", Operator, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/move", Operator, Cluster),
    ("POST", "/v1/clusters/{cluster}/restart", Operator, Cluster),
    ("GET", "/v1/clusters/{cluster}/restart/check", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/restart/planned", Operator, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/restart/planned", Operator, Cluster),
    ("POST", "/v1/clusters/{cluster}/switchover", Operator, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/switchover", Operator, Cluster),
    ("GET", "/v1/clusters/{cluster}/switchover/check", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/failover", Owner, Cluster),
    ("GET", "/v1/clusters/{cluster}/failover/check", Viewer, Cluster),
    // History.
    ("GET", "/v1/series", Viewer, Filtered),
    ("GET", "/v1/clusters/{cluster}/series", Viewer, Cluster),
    ("GET", "/v1/clusters/{cluster}/logs", Operator, Cluster),
    ("GET", "/v1/clusters/{cluster}/oldest-sessions", Operator, Cluster),
    // Roles, databases and extensions.
    ("GET", "/v1/clusters/{cluster}/roles", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/roles", Owner, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/roles/{role}", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/roles/{role}/password", Owner, Cluster),
    ("GET", "/v1/clusters/{cluster}/databases", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/databases", Owner, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/databases/{database}", Owner, Cluster),
    ("GET", "/v1/clusters/{cluster}/extensions", Viewer, Cluster),
    ("POST", "/v1/clusters/{cluster}/extensions", Owner, Cluster),
    ("DELETE", "/v1/clusters/{cluster}/extensions/{extension}", Owner, Cluster),
    ("POST", "/v1/clusters/{cluster}/extensions/{extension}/update", Owner, Cluster),
    // Volumes and snapshots.
    ("GET", "/v1/volumes", Viewer, Filtered),
    ("DELETE", "/v1/volumes/{volume}", Admin, Deployment),
    ("GET", "/v1/snapshots", Viewer, Filtered),
    ("DELETE", "/v1/snapshots/{snapshot}", Owner, Filtered),
    ("POST", "/v1/clusters/{cluster}/snapshots", Operator, Cluster),
    // Repositories and backups.
    ("GET", "/v1/repositories", Viewer, Filtered),
    ("POST", "/v1/repositories", Admin, Deployment),
    ("GET", "/v1/repositories/{repository}", Viewer, Deployment),
    ("PATCH", "/v1/repositories/{repository}", Admin, Deployment),
    ("DELETE", "/v1/repositories/{repository}", Admin, Deployment),
    ("POST", "/v1/repositories/{repository}/check", Admin, Deployment),
    ("POST", "/v1/repositories/{repository}/repair", Admin, Deployment),
    ("POST", "/v1/repository-previews", Admin, Deployment),
    ("GET", "/v1/clusters/{cluster}/backups", Viewer, Archive),
    ("POST", "/v1/clusters/{cluster}/backups", Operator, Cluster),
    ("GET", "/v1/clusters/{cluster}/backups/{backup}", Viewer, Archive),
    ("POST", "/v1/clusters/{cluster}/backups/verify", Operator, Archive),
    ("POST", "/v1/clusters/{cluster}/backups/check-removal", Owner, Archive),
    ("POST", "/v1/clusters/{cluster}/backups/remove", Owner, Archive),
    ("POST", "/v1/clusters/{cluster}/restore", Owner, Archive),
    ("POST", "/v1/clusters/{cluster}/restore-points", Operator, Cluster),
    // Operations and events.
    ("GET", "/v1/operations", Viewer, Filtered),
    ("GET", "/v1/operations/{operation}", Viewer, Filtered),
    ("GET", "/v1/events", Viewer, Filtered),
    ("GET", "/v1/events/stream", Viewer, Filtered),
];

/// The lowest role and the reach of a route. HEAD counts as GET.
pub fn of_route(method: &http::Method, path: &str) -> Option<(Role, Reach)> {
    let method = if method == http::Method::HEAD { "GET" } else { method.as_str() };
    ROUTES.iter().find(|line| (line.0, line.1) == (method, path)).map(|line| (line.2, line.3))
}

/// Whether the route finds a removed cluster in the nodes' history. It then checks the scope itself.
pub(crate) fn finds_removed_cluster(path: &str) -> bool {
    matches!(path.strip_prefix("/v1/clusters/{cluster}/"), Some("series" | "logs" | "oldest-sessions"))
}

/// Whether the `{cluster}` of a route may name a cluster that the route creates, or plans to create.
pub(crate) fn takes_new_name(method: &http::Method, path: &str) -> bool {
    matches!((method.as_str(), path), ("PUT", "/v1/clusters/{cluster}") | ("POST", "/v1/clusters/{cluster}/plan"))
}

/// Adds each route's lowest role to the API's description.
#[cfg(test)]
pub(crate) fn describe(api: &mut serde_json::Value) {
    for (method, path, role, _) in ROUTES {
        let operation = api["paths"].get_mut(*path).and_then(|item| item.get_mut(method.to_lowercase()));
        if let Some(operation) = operation {
            operation["x-pgstead-role"] = role.as_str().into();
        }
    }
}
