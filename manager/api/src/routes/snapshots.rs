//! `/v1/snapshots` and `/v1/clusters/{cluster}/snapshots`: members' volumes as they were.

use super::Look;
use crate::app::App;
use crate::audit::context::job_id;
use crate::backend::SnapshotOf;
use crate::caller::Caller;
use crate::extract::{Asked, OptionalBody, Params, find_cluster, find_member, parse_duration};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::SnapshotView;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::record::ClusterRecord;
use pgstead_types::storage::{OrphanState, SnapshotSeen};
use pgstead_types::{ClusterId, NodeId, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest retention of a snapshot. Data for a longer time belongs in a backup, not on the same disk.
const KEEP_MAX: Duration = Duration::from_secs(10 * 366 * 24 * 3600);

/// A snapshot to take.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeSnapshot {
    /// The snapshot's id; generated if absent. If the snapshot takes longer than one request allows, repeat the request
    /// with the same id to keep waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<SnapshotId>,
    /// The member to snapshot, by name or id; the leader if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// A volume to snapshot instead: one of the cluster's that no longer belongs to a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub volume: Option<VolumeId>,
    /// How long to keep the snapshot, such as `12h` or `7d`. If absent, it is kept until it is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
}

/// All snapshots that nodes have reported.
#[route(get, path = "/v1/snapshots", tag = "volumes", operation_id = "listSnapshots", params(PageParams), responses(
    (status = 200, body = Page<SnapshotView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<SnapshotView>>, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    if look.observed.is_none() {
        return Err(Problem::no_controller("only the controller knows the snapshots"));
    }
    let all = all(&look);
    cut(&page, all.iter().map(|(id, found)| (*id, found)), |(_, view)| view.clone()).map(Json)
}

fn all(look: &Look) -> BTreeMap<SnapshotId, (NodeId, SnapshotView)> {
    let world = look.world();
    let storage = look.observed.iter().flat_map(|observed| &observed.storage);
    let seen = storage.flat_map(|(node, seen)| seen.snapshots.iter().map(|snapshot| (*node, snapshot)));
    seen.map(|(node, snapshot)| (snapshot.id, (node, SnapshotView::new(&world, node, snapshot)))).collect()
}

/// Finds a snapshot in the nodes' reports, and returns it with its node.
pub(super) fn find(look: &Look, asked: &str) -> Result<(NodeId, SnapshotSeen), Problem> {
    let storage = look.observed.iter().flat_map(|observed| &observed.storage);
    let mut seen = storage.flat_map(|(node, seen)| seen.snapshots.iter().map(|snapshot| (*node, snapshot)));
    let id = asked.parse::<SnapshotId>().ok();
    let found = seen.find(|(_, snapshot)| Some(snapshot.id) == id).map(|(node, snapshot)| (node, snapshot.clone()));
    found.ok_or_else(|| look.not_reported("snapshot", asked))
}

/// Takes a crash-consistent snapshot of one member's volume.
#[route(post, path = "/v1/clusters/{cluster}/snapshots", tag = "volumes", operation_id = "takeSnapshot",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = Option<TakeSnapshot>, responses(
    (status = 201, body = SnapshotView),
))]
async fn take(
    State(app): State<App>,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<TakeSnapshot>,
) -> Result<(StatusCode, Json<SnapshotView>), Problem> {
    let keep = match body.keep.as_deref().map(parse_duration).transpose() {
        Ok(Some(keep)) if keep.is_zero() || keep > KEEP_MAX => {
            return Err(Problem::new(Code::Invalid, "keep is out of range; expected more than 0 and at most 10 years"));
        }
        Ok(keep) => keep,
        Err(why) => return Err(Problem::new(Code::Invalid, format!("keep: {why}"))),
    };
    let look = Look::take(&*app).await;
    // Asked for again, when another member leads perhaps.
    let id = body.id.unwrap_or_else(|| SnapshotId::from_uuid(job_id()));
    if let Ok((node, taken)) = find(&look, &id.to_string()) {
        check_belongs(&taken, find_cluster(&look.record, &asked)?.id)?;
        return Ok((StatusCode::CREATED, Json(SnapshotView::new(&look.world(), node, &taken))));
    }
    let (cluster, of) = {
        let record = &look.record;
        let cluster = find_cluster(record, &asked)?;
        let leader = || {
            cluster.leadership.leader().ok_or_else(|| {
                Problem::new(Code::Conflict, format!("{} has no leader now; name a member", cluster.spec.name))
            })
        };
        let of = match (&body.member, body.volume) {
            (Some(_), Some(_)) => {
                return Err(Problem::new(Code::Invalid, "a member and a volume are named; expected one of them"));
            }
            (Some(name), None) => SnapshotOf::Member(find_member(cluster, name)?.id),
            (None, Some(volume)) => orphan(&look, cluster, volume)?,
            (None, None) => SnapshotOf::Member(leader()?),
        };
        (cluster.id, of)
    };
    let taken = app.take_snapshot(cluster, of, Some(id), keep).await?;
    // The node may have had a snapshot with this id that it had not reported yet.
    check_belongs(&taken, cluster)?;
    let look = Look::take(&*app).await;
    let node = match of {
        SnapshotOf::Orphan { node, .. } => Some(node),
        SnapshotOf::Member(member) => {
            let held = look.record.clusters.get(&cluster);
            held.and_then(|held| held.held(member)).map(|member| member.node)
        }
    };
    let view = SnapshotView::new(&look.world(), node.unwrap_or_default(), &taken);
    Ok((StatusCode::CREATED, Json(view)))
}

/// Refuses an id that another cluster's snapshot has.
fn check_belongs(snapshot: &SnapshotSeen, cluster: ClusterId) -> Result<(), Problem> {
    match snapshot.cluster == cluster {
        true => Ok(()),
        false => Err(Problem::new(Code::Exists, format!("the id {} is taken; choose another one", snapshot.id))),
    }
}

/// Finds a volume in the nodes' reports that belonged to the cluster and now has no member.
fn orphan(look: &Look, cluster: &ClusterRecord, asked: VolumeId) -> Result<SnapshotOf, Problem> {
    let storage = look.observed.iter().flat_map(|observed| &observed.storage);
    let mut orphans = storage.flat_map(|(node, seen)| seen.orphans.iter().map(|orphan| (*node, orphan)));
    match orphans.find(|(_, orphan)| orphan.id == asked).map(|(node, orphan)| (node, &orphan.state)) {
        Some((node, OrphanState::Whole { cluster: of, member, .. })) if *of == cluster.id => {
            Ok(SnapshotOf::Orphan { node, volume: asked, member: *member })
        }
        Some(_) => {
            let name = &cluster.spec.name;
            let text = format!(
                "volume {asked} is not a complete volume that belonged to {name}; `pgstead volume list` shows its \
                 former owner"
            );
            Err(Problem::new(Code::Conflict, text))
        }
        None => Err(look.not_reported("orphaned volume", &asked.to_string())),
    }
}

/// Deletes a snapshot.
#[route(delete, path = "/v1/snapshots/{snapshot}", tag = "volumes", operation_id = "removeSnapshot",
    params(("snapshot" = String, Path, description = "Id")), responses(
    (status = 204, description = "Deleted"),
))]
async fn remove(State(app): State<App>, caller: Caller, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    let (node, snapshot) = find(&look, &asked)?;
    app.remove_snapshot(node, snapshot.id).await?;
    Ok(StatusCode::NO_CONTENT)
}
