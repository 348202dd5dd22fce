//! Finds the requests that need a leader. They wake a sleeping cluster, and are refused for any other that has none on purpose.

use crate::extract::find_cluster;
use crate::problem::{Code, Problem};
use http::Method;
use pgstead_types::record::{Record, Source};

/// The sleeping cluster that must wake before this request is served. Reads that dashboards repeat wake nothing.
pub(crate) fn sleeper(record: &Record, asked: &str, method: &Method, route: &str) -> Option<pgstead_types::ClusterId> {
    let route = route.strip_prefix("/v1/clusters/{cluster}/")?;
    let needs_postgres = match route {
        "switchover/check" | "restart/check" => true,
        "switchover" | "restart" | "move" | "rollback" | "forks" | "snapshots" | "backups" | "backups/verify"
        | "restore-points" | "upgrade" | "minor-upgrade" | "followers" | "demote" | "follow" | "verification" => {
            method == Method::POST
        }
        _ => matches!(route.split('/').next(), Some("roles" | "databases" | "extensions")),
    };
    find_cluster(record, asked).ok().filter(|cluster| needs_postgres && cluster.sleeps()).map(|cluster| cluster.id)
}

/// `route` is the path as the API's description has it.
pub(crate) fn refusal(record: &Record, asked: &str, method: &Method, route: &str) -> Option<Problem> {
    let route = route.strip_prefix("/v1/clusters/{cluster}/")?;
    let cluster = find_cluster(record, asked).ok()?;
    if cluster.is_asleep() && matches!(route, "queries" | "statements") {
        let why = format!(
            "cluster {0} is asleep and runs no queries; `pgstead cluster wake {0}` starts it",
            cluster.spec.name
        );
        return Some(Problem::new(Code::Conflict, why));
    }
    cluster.head()?;
    if route == "verification" && cluster.begins() {
        return Some(Problem::new(Code::Conflict, "the cluster is still being copied; verify it once it follows"));
    }
    let needs_leader = match route {
        "switchover" | "failover" | "rollback" | "backups" | "restore-points" => method == Method::POST,
        // The record does not know a server's timelines, above which a fork would have to begin.
        "forks" | "snapshots" => method == Method::POST && matches!(cluster.source(), Some(Source::Server(_))),
        _ => matches!(route.split('/').next(), Some("roles" | "databases" | "extensions")),
    };
    let name = &cluster.spec.name;
    let why = || match cluster.following {
        Some(_) => format!(
            "this needs a leader, and {name} is a standby cluster; do it on the source, or after `pgstead cluster promote {name}`"
        ),
        None => format!(
            "this needs a leader, and {name} has stopped writing; `pgstead cluster show {name}` names its successor"
        ),
    };
    needs_leader.then(|| Problem::new(Code::Conflict, why()))
}
