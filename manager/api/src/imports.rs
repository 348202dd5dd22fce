//! Requests about imports and promotions, and what the node must provide to answer them.

use crate::backend_answers::rejected::Rejected;
use crate::schema::ToSchema;
use async_trait::async_trait;
use pgstead_types::record::SourceChange;
use pgstead_types::server_address::ServerAddress;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, OperationId, Position};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[async_trait]
pub trait ImportService: Send + Sync {
    /// Changes nothing, here or on the source.
    async fn check_import(&self, asked: &ImportBody) -> Result<ImportView, Rejected>;
    async fn import(&self, asked: &ImportBody) -> Result<ImportView, Rejected>;
    /// Changes nothing, here or on the source.
    async fn check_adoption(&self, asked: &AdoptionBody) -> Result<ImportView, Rejected>;
    async fn adopt(&self, asked: &AdoptionBody) -> Result<(), Rejected>;
    async fn give_back(&self, cluster: ClusterId) -> Result<GivenBackView, Rejected>;
    /// Returns the operation, and warnings for the operator.
    async fn promote(&self, cluster: ClusterId, asked: PromoteBody) -> Result<(OperationId, Vec<String>), Rejected>;
    async fn change_source(&self, cluster: ClusterId, change: SourceChange) -> Result<(), Rejected>;
}

/// A running Postgres server to copy and follow.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportBody {
    /// The new cluster's spec. The source gives the version, and the defaults for the database, the owner and the settings.
    #[schema(value_type = crate::schema::SpecSchema)]
    pub spec: ClusterSpec,
    /// A superuser's login: `hosts` (each with `host` and `port`), `user` and `database`. Optional are `password`, `sslmode`,
    /// `root_cert_pem`, `client_cert_pem` and `client_key_pem`.
    #[schema(value_type = Object)]
    pub source: ServerAddress,
    /// The source's superusers that may log in to the new cluster.
    #[serde(default)]
    pub allow_superusers: BTreeSet<String>,
}

/// One server of a foreign cluster, whose data directory is to become a member's.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptionBody {
    /// The cluster's spec. It gets one member for each request, and later requests add only `hosts` and `sync_replicas`.
    #[schema(value_type = crate::schema::SpecSchema)]
    pub spec: ClusterSpec,
    /// A superuser's login, as for an import.
    #[schema(value_type = Object)]
    pub source: ServerAddress,
    /// The source's superusers that may log in to the new cluster.
    #[serde(default)]
    pub allow_superusers: BTreeSet<String>,
    /// The name of the node on the server's host.
    pub node: String,
    /// The server is the primary, so a check also lists the obstacles to the promotion.
    #[serde(default)]
    pub moves_writes: bool,
}

impl AdoptionBody {
    pub fn as_import(&self) -> ImportBody {
        ImportBody {
            spec: self.spec.clone(),
            source: self.source.clone(),
            allow_superusers: self.allow_superusers.clone(),
        }
    }
}

/// A cluster that has stopped for its former servers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
pub struct GivenBackView {
    /// The `timeline` and `lsn` of its last checkpoint. `null` if it has never taken writes.
    #[schema(value_type = Option<Object>)]
    pub sealed_at: Option<Position>,
}

/// The plan of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportView {
    /// The source's hosts and ports.
    pub source: String,
    pub version: String,
    pub size_bytes: u64,
    /// The replication slot on the source.
    pub slot: String,
    #[schema(value_type = crate::schema::SpecSchema)]
    pub spec: ClusterSpec,
    /// The import is refused unless this is empty.
    pub obstacles: Vec<ImportObstacleView>,
    /// The ways in which the cluster will differ from its source.
    pub notes: Vec<String>,
    /// It ends when all members follow the source. `null` after a check, and if they already follow.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub operation: Option<OperationId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportObstacleView {
    pub problem: String,
    pub remedy: String,
}

/// The options of a promotion.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PromoteBody {
    /// Promotes without proof that the source has stopped and that all its commits have arrived.
    #[serde(default)]
    pub accept_data_loss: bool,
    /// For an adoption: the `timeline` and `lsn` of the shutdown checkpoint of a source that has stopped, and can never start again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub source_stopped_at: Option<Position>,
}
