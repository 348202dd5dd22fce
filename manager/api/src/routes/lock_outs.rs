//! `/v1/nodes/{node}/lock-out` and `/v1/exposure`: the removal of a compromised host, and the secrets that it has held.

use crate::app::App;
use crate::compromised;
use crate::extract::Asked;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{ExposureView, LockOutCheckView};
use axum::Json;
use axum::extract::State;
use pgstead_types::WallTime;
use pgstead_types::record::Record;
use pgstead_types::trust::lock_out::FollowUp;

/// Forecasts the lock-out of a node. Changes nothing.
///
/// Send this request to another node than the compromised one. It is never forwarded there.
#[route(get, path = "/v1/nodes/{node}/lock-out", tag = "nodes", operation_id = "checkLockOut",
    params(("node" = String, Path, description = "Name or id, also of a removed node")), responses(
    (status = 200, body = LockOutCheckView),
))]
async fn check(State(app): State<App>, Asked(asked): Asked) -> Result<Json<LockOutCheckView>, Problem> {
    let node = compromised::find(&app.record(), &asked)?;
    Ok(Json(app.lock_outs()?.check_lock_out(node).await?))
}

/// Locks a compromised node out for good.
///
/// Send this request to another node than the compromised one. It is never forwarded there. The node's members count as lost, also if a
/// cluster then stops: `checkLockOut` says so beforehand. A repetition changes nothing.
#[route(post, path = "/v1/nodes/{node}/lock-out", tag = "nodes", operation_id = "lockOutNode",
    params(("node" = String, Path, description = "Name or id, also of a removed node")), responses(
    (status = 200, body = ExposureView),
))]
async fn lock_out(State(app): State<App>, Asked(asked): Asked) -> Result<Json<ExposureView>, Problem> {
    let node = compromised::find(&app.record(), &asked)?;
    app.lock_outs()?.lock_out(node).await?;
    Ok(Json(ExposureView::new(&app.record(), WallTime::now())))
}

/// Lists everything that is still to be changed after a lock-out.
#[route(get, path = "/v1/exposure", tag = "nodes", operation_id = "getExposure", responses(
    (status = 200, body = ExposureView),
))]
async fn list(State(app): State<App>) -> Json<ExposureView> {
    Json(ExposureView::new(&app.record(), WallTime::now()))
}

/// Closes an entry whose end pgstead cannot see, or lifts the denial of an address.
#[route(delete, path = "/v1/exposure/{entry}", tag = "nodes", operation_id = "closeExposure",
    params(("entry" = String, Path, description = "The id of an entry, or `address:ADDRESS`")), responses(
    (status = 200, body = ExposureView),
))]
async fn close(State(app): State<App>, Asked(asked): Asked) -> Result<Json<ExposureView>, Problem> {
    let done = follow_up(&app.record(), &asked)?;
    app.lock_outs()?.close_follow_up(done).await?;
    Ok(Json(ExposureView::new(&app.record(), WallTime::now())))
}

fn follow_up(record: &Record, asked: &str) -> Result<FollowUp, Problem> {
    let address = asked.strip_prefix("address:").and_then(|address| address.parse::<std::net::IpAddr>().ok());
    if let Some(address) = address.filter(|address| record.trust.lock_outs.denies(*address)) {
        return Ok(FollowUp::Deny { address: address.to_canonical() });
    }
    let Some(entry) = record.exposed(WallTime::now()).into_iter().find(|entry| entry.id() == asked) else {
        let asked = pgstead_types::text::shortened(asked);
        let why = format!("no entry {asked:?} is open; `pgstead exposure list` shows the open ones");
        return Err(Problem::new(Code::NotFound, why));
    };
    let why = format!("pgstead closes this entry itself when the work is done: {}", entry.remedy);
    entry.follow_up.ok_or_else(|| Problem::new(Code::Conflict, why))
}
