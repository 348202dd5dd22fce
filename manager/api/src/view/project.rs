//! Projects with their quotas and usage: `GET /v1/projects` gives a list of [`ProjectView`], and `GET /v1/projects/{project}` one.

use crate::schema::ToSchema;
use pgstead_types::projects::{QuotaSize, Quotas, Usage};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::{Bytes, ClusterId};
use serde::{Deserialize, Serialize};

/// A set of clusters with quotas and tokens of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectView {
    pub name: String,
    pub quotas: QuotasView,
    pub usage: UsageView,
    /// The usage is above a quota, because the quota was lowered or a rollback has kept a cluster. Only growth is refused.
    pub over_quota: bool,
    /// The clusters that count, by name. Restore drills and clusters that are being removed do not count.
    pub clusters: Vec<ProjectClusterView>,
}

/// The limits of a project. `null` allows any amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotasView {
    pub clusters: Option<u16>,
    pub memory_bytes: Option<u64>,
    pub storage_bytes: Option<u64>,
    /// No cluster may begin to run as a plain process.
    #[serde(default)]
    pub isolated: bool,
}

/// The amounts that the specs of a project's clusters reserve. They are not measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageView {
    pub clusters: u32,
    /// The sum of `members` times `memory`.
    pub memory_bytes: u64,
    /// The sum of `members` times `volume_limit` and `wal_volume_size`.
    pub storage_bytes: u64,
}

/// One cluster's part of its project's usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectClusterView {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    pub name: String,
    pub members: u32,
    pub memory_bytes: u64,
    pub storage_bytes: u64,
    /// The cluster was deleted or replaced, and its data is still kept.
    pub kept: bool,
    /// The keys that a quota counts and the spec lacks. The cluster is older than the quota, and cannot get members or forks.
    pub missing_keys: Vec<String>,
    /// The project allows only isolated clusters, and this older one has the runtime `process`. It cannot get forks.
    #[serde(default)]
    pub lacks_isolation: bool,
}

impl ProjectView {
    /// Returns `None` if the record has no such project.
    pub fn new(record: &Record, name: &str) -> Option<Self> {
        let (quotas, usage) = (record.quotas_of(name)?, record.usage_of(name));
        let counted = record.clusters_of_project(name).filter(|cluster| cluster.counts_for_quotas());
        let mut clusters = Vec::from_iter(counted.map(|cluster| ProjectClusterView::new(cluster, &quotas)));
        clusters.sort_by(|one, other| one.name.cmp(&other.name));
        let bytes = |quota: Option<QuotaSize>| quota.map(|QuotaSize(Bytes(bytes))| bytes);
        Some(Self {
            name: name.to_string(),
            quotas: QuotasView {
                clusters: quotas.clusters,
                memory_bytes: bytes(quotas.memory),
                storage_bytes: bytes(quotas.storage),
                isolated: quotas.isolated,
            },
            usage: UsageView { clusters: usage.clusters, memory_bytes: usage.memory.0, storage_bytes: usage.storage.0 },
            over_quota: quotas.exceeded(Usage::default(), usage).is_some(),
            clusters,
        })
    }
}

impl From<QuotasView> for Quotas {
    fn from(view: QuotasView) -> Self {
        let size = |bytes: Option<u64>| bytes.map(|bytes| QuotaSize(Bytes(bytes)));
        Self {
            clusters: view.clusters,
            memory: size(view.memory_bytes),
            storage: size(view.storage_bytes),
            isolated: view.isolated,
        }
    }
}

impl ProjectClusterView {
    fn new(cluster: &ClusterRecord, quotas: &Quotas) -> Self {
        let usage = Usage::of(&cluster.spec);
        Self {
            id: cluster.id,
            name: cluster.spec.name.clone(),
            members: cluster.spec.members.into(),
            memory_bytes: usage.memory.0,
            storage_bytes: usage.storage.0,
            kept: cluster.deleted().is_some() || cluster.aside.is_some(),
            missing_keys: quotas.missing_keys(&cluster.spec).into_iter().map(str::to_string).collect(),
            lacks_isolation: quotas.lacks_isolation(&cluster.spec),
        }
    }
}

/// A project to create. An absent quota allows any amount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewProject {
    pub name: String,
    #[serde(default)]
    #[schema(required = false, value_type = crate::schema::QuotasSchema)]
    pub quotas: Quotas,
}
