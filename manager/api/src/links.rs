//! Requests about links, logical imports and verifications, and what the node must provide to answer them.

use crate::backend_answers::rejected::Rejected;
use crate::schema::ToSchema;
use async_trait::async_trait;
use pgstead_types::links::{Link, LinkChange};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, LinkId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[async_trait]
pub trait LinkService: Send + Sync {
    async fn change_link(&self, change: LinkChange) -> Result<(), Rejected>;
    fn progress_of(&self, link: &Link) -> LinkProgressView;
    /// Changes nothing, here or on the source.
    async fn check_logical_import(&self, asked: &LogicalImportBody) -> Result<LogicalImportView, Rejected>;
    async fn import_logically(&self, asked: &LogicalImportBody) -> Result<LogicalImportView, Rejected>;
    /// Returns the running verification if there is one.
    fn begin_verification(&self, subject: Verifiable) -> VerificationView;
    fn verification_of(&self, subject: &Verifiable) -> Option<VerificationView>;
}

/// A copy that can be compared with its source.
pub enum Verifiable {
    Link(Link),
    Standby(ClusterId, ServerAddress),
}

impl Verifiable {
    pub fn key(&self) -> uuid::Uuid {
        match self {
            Self::Link(link) => link.id.as_uuid(),
            Self::Standby(cluster, _) => cluster.as_uuid(),
        }
    }
}

/// A link between two clusters of this deployment.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateLink {
    pub name: String,
    /// The cluster that has the rows, by name or id.
    pub from: String,
    /// The cluster that gets them. Its tables must be empty or absent.
    pub to: String,
    /// The database on both sides. If absent, each cluster's own database.
    #[serde(default)]
    pub database: Option<String>,
    /// Names as in SQL. If absent or empty, all tables.
    #[serde(default)]
    pub tables: BTreeSet<String>,
    /// Also sends the changes of `to` to `from`. It needs Postgres 16 on both sides.
    #[serde(default)]
    pub two_way: bool,
}

/// The options for promoting a logical import.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PromoteLink {
    /// The source does not subscribe to the cluster afterwards.
    #[serde(default)]
    pub no_way_back: bool,
    /// Opens the cluster without the source's last commits. It is refused while the source admits clients.
    #[serde(default)]
    pub accept_data_loss: bool,
}

/// A database of another server, to copy and follow by logical replication.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LogicalImportBody {
    /// The new cluster's spec. The source gives the defaults for the database and the owner.
    #[schema(value_type = crate::schema::SpecSchema)]
    pub spec: ClusterSpec,
    /// The login, which needs no superuser: `hosts` (each with `host` and `port`), `user` and `database`. Optional are `password`,
    /// `sslmode`, `root_cert_pem`, `client_cert_pem` and `client_key_pem`.
    #[schema(value_type = Object)]
    pub source: ServerAddress,
    /// Further databases of the same server.
    #[serde(default)]
    pub also_databases: BTreeSet<String>,
    /// The source's superusers that stay superusers.
    #[serde(default)]
    pub allow_superusers: BTreeSet<String>,
}

/// A new login for the source of a logical import.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkSourceBody {
    /// As in the import, with the same user and database.
    #[schema(value_type = Object)]
    pub source: ServerAddress,
}

/// The plan of a logical import. Its link has the cluster's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogicalImportView {
    /// The source's hosts and ports.
    pub source: String,
    pub source_postgres: u16,
    /// The new cluster's major version.
    pub postgres: u16,
    pub databases: Vec<String>,
    pub tables: u64,
    pub size_bytes: u64,
    /// Each with its remedy. The import is refused unless this is empty.
    pub obstacles: Vec<String>,
    /// The ways in which the cluster will differ from its source.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkView {
    #[schema(value_type = String, format = "uuid")]
    pub id: LinkId,
    pub name: String,
    /// `one_way`, `two_way`, `import`, `upgrade` or `way_back`.
    pub kind: String,
    /// A cluster's name, or a server's hosts and ports.
    pub from: String,
    pub to: String,
    /// The only side that takes clients; `null` if both do.
    pub writer: Option<String>,
    /// `publishing`, `published`, `subscribing`, `copying`, `following`, `preparing`, `fenced`, `opening`, `promoted` or `removing`.
    pub state: String,
    /// It grows with each change of the state.
    pub revision: u64,
    /// False after a promotion without a way back.
    pub streams: bool,
    pub databases: Vec<String>,
    /// Empty for all tables.
    pub tables: Vec<String>,
    /// The name of the link's schema and publication, and the prefix of its slots and subscriptions.
    pub sql_name: String,
    /// Why the setup or the removal does not advance, or why the last cutover was abandoned.
    pub failure: Option<String>,
    pub verified_at: Option<String>,
    /// The first tables that differed in that verification.
    pub differing: Vec<String>,
    pub progress: LinkProgressView,
}

/// The controller's last reading of a link. A figure is `null` if it is unknown or does not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkProgressView {
    pub tables: Option<u64>,
    pub tables_ready: Option<u64>,
    pub size_bytes: Option<u64>,
    pub copied_bytes: Option<u64>,
    /// The estimated time left for the first copy.
    pub left_ms: Option<u64>,
    /// The WAL that the subscriber has not confirmed.
    pub lag_bytes: Option<u64>,
    /// How long clients were locked out in the last cutover.
    pub pause_ms: Option<u64>,
    /// The databases that admit clients on the side that should be closed.
    #[serde(default)]
    pub unfenced: Option<Vec<String>>,
    /// Why the link is stuck.
    pub problem: Option<String>,
    /// The first 100 differences between the schemas, up to a minute old.
    pub differences: Vec<String>,
}

/// A comparison of all rows. They are equal if it has ended without an error and without a differing table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerificationView {
    pub began_at: String,
    pub ended: bool,
    pub error: Option<String>,
    pub tables: u64,
    pub tables_compared: u64,
    pub size_bytes: u64,
    pub compared_bytes: u64,
    pub rows: u64,
    pub left_ms: Option<u64>,
    /// At most 100 tables.
    pub differing: Vec<DifferingTableView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DifferingTableView {
    pub database: String,
    pub table: String,
    /// The rows on the side that publishes.
    pub source_rows: u64,
    pub rows: u64,
}
