//! Gives a route the cluster that it needs. It wakes a sleeping cluster, and refuses one that has no leader on purpose.

use crate::app::App;
use crate::authorize::Target;
use crate::extract::find_cluster;
use crate::problem::{Code, Problem};
use crate::routing::Needs;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use pgstead_types::ClusterId;
use pgstead_types::record::{Record, Source};

/// Runs after the check of the scope, so a refused token starts no Postgres.
pub(crate) async fn meet(State(app): State<App>, request: Request, next: Next) -> Result<Response, Problem> {
    let sleeper = request.extensions().get::<Target>().map_or(Ok(None), |target| to_wake(&app.record(), target))?;
    // A failed wake stops no request: a restore must work without its source, and the other routes say what they lack.
    if let Some(cluster) = sleeper
        && let Err(why) = app.wake_cluster(cluster).await
    {
        tracing::info!(%cluster, %why, "the cluster has not woken for a request");
    }
    Ok(next.run(request).await)
}

fn to_wake(record: &Record, target: &Target) -> Result<Option<ClusterId>, Problem> {
    let Ok(cluster) = find_cluster(record, &target.cluster) else { return Ok(None) };
    let (name, needs) = (&cluster.spec.name, target.route.needs);
    let (wakes, refuses_head) = match needs {
        Needs::Free | Needs::Awake => (false, false),
        Needs::NoHead => (false, true),
        Needs::Postgres => (true, false),
        Needs::Leader => (true, true),
        Needs::Timelines => (true, matches!(cluster.source(), Some(Source::Server(_)))),
    };
    let why = if needs == Needs::Awake && cluster.is_asleep() {
        format!("cluster {name} is asleep, and this needs a running Postgres; `pgstead cluster wake {name}` starts it")
    } else if !refuses_head || cluster.head().is_none() {
        return Ok((wakes && cluster.sleeps()).then_some(cluster.id));
    } else if cluster.following.is_some() {
        format!(
            "this needs a leader, and {name} is a standby cluster; do it on the source, or after `pgstead cluster promote {name}`"
        )
    } else {
        format!(
            "this needs a leader, and {name} has stopped writing; `pgstead cluster show {name}` names its successor"
        )
    };
    Err(Problem::new(Code::Conflict, why))
}
