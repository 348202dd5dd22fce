//! `/v1/clusters`: making, seeing and changing clusters.

use super::{Look, accepted};
use crate::backend::{ForkAsked, ForkOf, Rejected};
use crate::extract::{Asked, Body, IfMatch, Params, find_cluster, find_member, parse_duration};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::router::App;
use crate::view::{AcceptedView, ClusterSummary, ClusterView, DatabaseSchema, IoLimitsSchema, RoleSchema, SpecSchema};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use pgstead_types::ClusterId;
use pgstead_types::backups::{BackupSchedule, DrillSchedule, RecoveryWindow};
use pgstead_types::growth::VolumeGrowth;
use pgstead_types::io_limits::IoLimits;
use pgstead_types::memory::MemoryWanted;
use pgstead_types::objects::{Databases, Roles};
use pgstead_types::placement::PlacementWeights;
use pgstead_types::record::{ClusterRecord, Refusal};
use pgstead_types::replacement::ReplaceAfter;
use pgstead_types::schedule::SnapshotSchedule;
use pgstead_types::settings::RestartWhen;
use pgstead_types::size::VolumeSize;
use pgstead_types::slots::WalBudget;
use pgstead_types::spec::{Cascade, ClusterSpec, Durability, MEMBERS_MAX, SpecError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Changes that somebody else makes meanwhile are waited out so often.
const TRIES: usize = 10;

pub(crate) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, delete, update))
        .routes(routes!(trash))
        .routes(routes!(undelete))
        .routes(routes!(restart))
        .routes(routes!(fork))
        .merge(super::leaders::routes())
        .merge(super::settings::routes())
}

/// All clusters.
#[utoipa::path(get, path = "/v1/clusters", tag = "clusters", operation_id = "listClusters", params(PageParams), responses(
    (status = 200, body = Page<ClusterSummary>),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>, Params(page): Params<PageParams>) -> Result<Json<Page<ClusterSummary>>, Problem> {
    let look = Look::take(&*app).await;
    let all = look.record.clusters.iter().map(|(id, cluster)| (*id, cluster));
    cut(&page, all, |cluster| ClusterSummary::new(&look.world(), cluster)).map(Json)
}

/// Makes a cluster. The answer names the operation that ends when the cluster serves.
#[utoipa::path(post, path = "/v1/clusters", tag = "clusters", operation_id = "createCluster", request_body = SpecSchema, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn create(State(app): State<App>, Body(spec): Body<ClusterSpec>) -> Result<Response, Problem> {
    spec.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
    Ok(accepted(app.create_cluster(spec).await?))
}

/// One cluster, by name or id, with why it is as it is.
#[utoipa::path(get, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "getCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = ClusterView, headers(("etag" = String, description = "The revision, for If-Match"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
))]
async fn show(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let look = Look::take(&*app).await;
    let view = ClusterView::new(&look.world(), find_cluster(&look.record, &asked)?);
    let etag = format!("\"{}\"", view.revision);
    Ok(([(header::ETAG, etag)], Json(view)).into_response())
}

/// There are none: one that was meant to keep the data must not be passed over.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoParams {}

/// Deletes a cluster with all its data, at once and for ever.
#[utoipa::path(delete, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "deleteCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn delete(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(NoParams {}): Params<NoParams>,
    IfMatch(revision): IfMatch,
) -> Result<Response, Problem> {
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    Ok(accepted(app.delete_cluster(cluster, None, revision).await?))
}

/// How a cluster is deleted that can be given back.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrashBody {
    /// For so long it can be given back, such as `24h`, up to `90d`; then it is removed.
    pub keep: String,
}

/// Deletes a cluster so that it can be given back for a while: its members are stopped, and keep all that they have. A path of its own:
/// a controller of an earlier build refuses it, where it would take a `DELETE` with more to say for one without.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/trash", tag = "clusters", operation_id = "trashCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), request_body = TrashBody, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn trash(
    State(app): State<App>,
    Asked(asked): Asked,
    IfMatch(revision): IfMatch,
    Body(body): Body<TrashBody>,
) -> Result<Response, Problem> {
    let keep = parse_duration(&body.keep).map_err(|why| Problem::new(Code::Invalid, format!("keep: {why}")))?;
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    Ok(accepted(app.delete_cluster(cluster, Some(keep), revision).await?))
}

/// Gives back a cluster that was deleted and is kept still. The operation ends when it serves.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/undelete", tag = "clusters", operation_id = "undeleteCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn undelete(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(accepted(app.undelete_cluster(cluster).await?))
}

/// What is to change; the rest stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecChange {
    /// Members in all, the leader counted. New ones are placed on nodes of their own; of those that are too many the least
    /// useful leave, never the leader, and their data is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u8>,
    /// Standbys that must have a commit on disk before it is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_replicas: Option<u8>,
    /// `strict`, `available` or `asynchronous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub durability: Option<Durability>,
    /// `auto`, or a size such as `8GB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub slot_wal_budget: Option<WalBudget>,
    /// `none` or `zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub cascade: Option<Cascade>,
    /// `true` takes effect on each member when it is restarted. With `false` consumers are locked out at once; slots that are left
    /// stay, and `wal_level` with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical_replication: Option<bool>,
    /// How much every member's volume is to hold, such as `200GB`; what is larger already stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub volume_size: Option<VolumeSize>,
    /// Up to where a volume that has become nearly full grows by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub volume_limit: Option<VolumeSize>,
    /// When it does that, and by how much, such as `below 20% add 25%`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub volume_growth: Option<VolumeGrowth>,
    /// How much the log of each member may hold where it has a volume of its own, and how large that is made for new members, such as
    /// `20GB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub wal_volume_size: Option<VolumeSize>,
    /// `off`, or such as `every 6h keep 7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub snapshots: Option<SnapshotSchedule>,
    /// All its repositories, by name. An empty list ends its backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repositories: Option<BTreeSet<String>>,
    /// Such as `daily keep 14d, weekly keep 8w`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub backups: Option<BackupSchedule>,
    /// Such as `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub recovery_window: Option<RecoveryWindow>,
    /// `off`, or such as `weekly`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub drills: Option<DrillSchedule>,
    /// The repository that new standbys get their data from, or `none`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build_from: Option<String>,
    /// `off`, or such as `10m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub replace_after: Option<ReplaceAfter>,
    /// New members go to these regions only; to any if empty. Those that are elsewhere stay until they are moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<BTreeSet<String>>,
    /// New members go where so many zones are reached; 1 asks for nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones_min: Option<u8>,
    /// For new members: those that are there stay where they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// Some of `latency=10,free=30,health=20,idle=40`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub placement_weights: Option<PlacementWeights>,
    /// All limits that there are to be from now on; `{}` takes them away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<IoLimitsSchema>)]
    pub io_limits: Option<IoLimits>,
    /// Postgres settings that get another value, or with `null` their default again; the others stay. Checked by the cluster's own Postgres
    /// before anything is recorded.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, Option<String>>,
    /// All roles that the spec is to name from now on. One that it names no more stays in Postgres.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BTreeMap<String, RoleSchema>>)]
    pub roles: Option<Roles>,
    /// All databases that the spec is to name from now on. One that it names no more stays in Postgres.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BTreeMap<String, DatabaseSchema>>)]
    pub databases: Option<Databases>,
    /// How much memory a member's Postgres is meant to use, such as `8GB`: settings follow from it, unless they are set by hand. `none`
    /// takes it away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub memory: Option<MemoryWanted>,
    /// When planned work may disturb clients, such as `Sun 02:00-04:00`; `none` takes it away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<String>,
    /// `now` or `in_window`: members are restarted one by one for settings that take effect only then. Without it they wait for a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub restart: Option<RestartWhen>,
}

impl SpecChange {
    pub fn apply_to(&self, mut spec: ClusterSpec) -> ClusterSpec {
        spec.members = self.members.unwrap_or(spec.members);
        spec.durability = self.durability.unwrap_or(spec.durability);
        spec.cascade = self.cascade.unwrap_or(spec.cascade);
        // Where no standby is to have a commit, how many it was is of no meaning any more.
        let before = spec.sync_replicas.filter(|_| spec.durability != Durability::Asynchronous);
        spec.sync_replicas = self.sync_replicas.or(before);
        spec.slot_wal_budget = self.slot_wal_budget.unwrap_or(spec.slot_wal_budget);
        spec.logical_replication = self.logical_replication.unwrap_or(spec.logical_replication);
        spec.volume_size = self.volume_size.or(spec.volume_size);
        spec.volume_limit = self.volume_limit.or(spec.volume_limit);
        spec.volume_growth = self.volume_growth.unwrap_or(spec.volume_growth);
        spec.wal_volume_size = self.wal_volume_size.or(spec.wal_volume_size);
        spec.snapshots = self.snapshots.unwrap_or(spec.snapshots);
        spec.repositories = self.repositories.clone().unwrap_or(spec.repositories);
        spec.backups = self.backups.clone().unwrap_or(spec.backups);
        spec.recovery_window = self.recovery_window.unwrap_or(spec.recovery_window);
        spec.drills = self.drills.unwrap_or(spec.drills);
        spec.build_from = self.build_from.clone().or(spec.build_from).filter(|name| name != "none");
        spec.replace_after = self.replace_after.unwrap_or(spec.replace_after);
        spec.regions = self.regions.clone().unwrap_or(spec.regions);
        spec.zones_min = self.zones_min.or(spec.zones_min);
        spec.storage_class = self.storage_class.clone().or(spec.storage_class);
        spec.placement_weights = self.placement_weights.unwrap_or(spec.placement_weights);
        spec.io_limits = self.io_limits.unwrap_or(spec.io_limits);
        spec.roles = self.roles.clone().unwrap_or(spec.roles);
        spec.databases = self.databases.clone().unwrap_or(spec.databases);
        spec.memory = self.memory.map_or(spec.memory, |MemoryWanted(memory)| memory);
        if let Some(window) = &self.maintenance_window {
            spec.maintenance_window = Some(window.clone()).filter(|window| window != "none");
        }
        for (name, value) in &self.settings {
            // Postgres ignores the case of names.
            spec.settings.retain(|held, _| !held.eq_ignore_ascii_case(name));
            spec.settings.extend(value.clone().map(|value| (name.clone(), value)));
        }
        spec
    }
}

/// Changes the spec of a running cluster. The operation ends when the cluster is what it says.
#[utoipa::path(patch, path = "/v1/clusters/{cluster}", tag = "clusters", operation_id = "updateCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ),
    request_body = SpecChange, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn update(
    State(app): State<App>,
    Asked(asked): Asked,
    IfMatch(revision): IfMatch,
    Body(change): Body<SpecChange>,
) -> Result<Response, Problem> {
    for _ in 0..TRIES {
        let (cluster, spec, read_at) = {
            let record = app.record();
            let cluster = at_revision(find_cluster(&record, &asked)?, revision)?;
            (cluster.id, change.apply_to(cluster.spec.clone()), cluster.revision)
        };
        spec.check().map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
        // At the revision that it was made from: what somebody else has changed meanwhile stays changed.
        match app.update_cluster(cluster, spec, change.restart, Some(read_at)).await {
            Err(Rejected::Refused(Refusal::StaleRevision { .. })) if revision.is_none() => {}
            answer => return Ok(accepted(answer?)),
        }
    }
    let why = "the cluster changed each time while this was being recorded; nothing was done, ask again";
    Err(Problem::new(Code::Conflict, why))
}

/// A cluster to be made of another one's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForkCluster {
    /// Of the new cluster, new if absent. Asked for again with the same one it is the same fork: so whoever asks can wait for one that takes
    /// longer to be begun than an answer may, where a snapshot is a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<ClusterId>,
    /// Of the new cluster.
    pub name: String,
    /// Members in all; 1 if absent. The first one is made where the data is, the others are copies of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u8>,
    /// Of this member as it is now, by name or id; of the leader if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// Of this snapshot, by id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Roles keep the passwords that they have in the source. Without it only the owner can log in, with a new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_passwords: bool,
    /// Its Postgres gets a system identifier of its own, for tools that tell databases by it. That takes a recovery of its own before it
    /// serves, and all further members are copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_system_identifier: bool,
}

/// Makes a cluster that begins with the data of this one, as it is now or was when a snapshot was taken, and has nothing to do with it
/// from then on. It has the source's database, owner and settings, and passwords, certificates and timelines of its own. The answer
/// names the operation that ends when it serves.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/forks", tag = "clusters", operation_id = "forkCluster",
    params(("cluster" = String, Path, description = "The source, by name or id")),
    request_body = ForkCluster, responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn fork(State(app): State<App>, Asked(asked): Asked, Body(body): Body<ForkCluster>) -> Result<Response, Problem> {
    // Before anything is looked up: the source may have no leader by now, or a snapshot that was used may be gone.
    if let Some(id) = body.id
        && let Some(begun) = app.fork_begun(id, &body.name).await
    {
        return Ok(accepted(begun?));
    }
    let look = Look::take(&*app).await;
    let source = find_cluster(&look.record, &asked)?;
    let of = match (&body.member, &body.snapshot) {
        (Some(_), Some(_)) => {
            let why = "member and snapshot both say what the fork is made of; leave one out";
            return Err(Problem::new(Code::Invalid, why));
        }
        (None, Some(id)) => {
            let (node, snapshot) = super::snapshots::find(&look, id)?;
            if snapshot.cluster != source.id {
                let why = format!("snapshot {id} is of another cluster than {}", source.spec.name);
                return Err(Problem::new(Code::Invalid, why));
            }
            ForkOf::Snapshot(node, snapshot)
        }
        (Some(name), None) => ForkOf::Member(find_member(source, name)?.id),
        (None, None) => ForkOf::Member(source.leadership.leader().ok_or_else(|| {
            Problem::new(Code::Conflict, format!("{} has no leader now; name a member", source.spec.name))
        })?),
    };
    let ForkCluster { id, name, members, keep_passwords, new_system_identifier, .. } = body;
    let (members, renumbered) = (members.unwrap_or(1), new_system_identifier);
    if !(1..=MEMBERS_MAX).contains(&members) {
        return Err(Rejected::from(SpecError::BadMembers { asked: members }).into());
    }
    let asked = ForkAsked { id, name, members, of, keeps_passwords: keep_passwords, renumbered };
    Ok(accepted(app.fork_cluster(source.id, asked).await?))
}

/// Restarts every member, standbys first, one at a time, the leader last by a switchover.
#[utoipa::path(post, path = "/v1/clusters/{cluster}/restart", tag = "clusters", operation_id = "restartCluster",
    params(
        ("cluster" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision"),
    ), responses(
    (status = 202, body = AcceptedView, headers(("location" = String, description = "The operation"))),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn restart(State(app): State<App>, Asked(asked): Asked, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    let cluster = {
        let record = app.record();
        at_revision(find_cluster(&record, &asked)?, revision)?.id
    };
    Ok(accepted(app.restart_cluster(cluster, RestartWhen::Now, revision).await?))
}

/// Refuses early what the record would refuse; it checks again when it applies the change.
pub(super) fn at_revision(cluster: &ClusterRecord, revision: Option<u64>) -> Result<&ClusterRecord, Problem> {
    match revision {
        Some(expected) if expected != cluster.revision => {
            let refusal = Refusal::StaleRevision { expected, found: cluster.revision };
            Err(Rejected::from(refusal).into())
        }
        _ => Ok(cluster),
    }
}
