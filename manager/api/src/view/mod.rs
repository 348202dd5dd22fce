//! Answers as programs get them: built from the record and, where there are some, the controller's observations. Pure.
//!
//! Field names end in their unit; times are RFC 3339 in UTC. A field that only observations can fill is `null` without.

mod access;
mod address;
mod autoscale;
mod backups;
mod certificates;
mod clients;
mod cluster;
mod connection;
mod connection_hosts;
mod diagnosis;
mod dns;
mod durability;
mod edge;
mod event_data;
mod events;
mod finding;
mod followers;
mod health;
mod history;
mod images;
mod keepers;
mod leaders;
mod leadership;
mod limits;
mod lines;
mod lock_out;
mod log;
mod losses;
mod lost_data;
mod lost_members;
mod maintenance;
mod member;
mod mesh;
mod node;
mod objects;
mod patience;
mod pause;
mod placement;
mod port_ranges;
mod project;
mod queries;
mod rebalance;
mod remedies;
mod replay;
mod sessions;
mod shared_port;
mod sleep;
mod slots;
mod snapshot;
mod standby;
mod status;
mod stores;
mod sync_set;
mod table_recovery;
mod top;
mod tuning;
mod upgrades;
mod volume;
mod webhooks;
mod world;
mod writes;

pub(crate) use access::node_named;
pub use access::{AccessTokenView, IssuedTokenView, JoinTokenView, PasswordReadView, RevokedView};
pub use address::{AddressBody, AddressNodeView, AddressView};
pub use autoscale::{AutoscaleView, MemberLoadView, PostedView, ScaledResourceView, ScaledView, SizeView};
pub use backups::{
    ArchiveView, BackupDetailView, BackupView, HeldClusterView, JobView, ProtectionView, RangeView, ReachView,
    RepositoryView, RestorePointView, RestoreView, RestoredView,
};
pub use certificates::{AuthorityView, CaPhase, CaView, CaWaitView, CertificateView, DistrustView};
pub use clients::{AdmissionView, ClientsView, SessionView};
pub use cluster::{ClusterSummary, ClusterView, PortsView};
pub use connection::{CERTIFICATE_FILE, ConnectionView, ConsumerView, Endpoints, KEY_FILE, Login, NamedView};
pub(crate) use connection_hosts::Entry;
pub use diagnosis::{
    CauseView, ChangeKind, ChangeView, ComparedFigureView, DiagnosisView, StatementLoadView, WaitView,
};
pub use dns::{DnsServerView, DnsView};
pub use edge::EdgeView;
pub use event_data::{ChangedValueView, EventDataView, PromiseView};
pub(crate) use events::EventPage;
pub use events::{BeatView, EventView, EventsView, MissedView, RequesterView};
pub use finding::FindingView;
pub use followers::{
    AddFollower, CreateStandbyCluster, DemoteCluster, FollowSource, FollowerCredentials, FollowerView,
};
pub use health::Health;
pub use history::{
    ClusterSeriesView, FigureSeriesView, OldestSessionsView, PastMemberView, SampledSessionView, SeriesOverviewView,
    SeriesView, ServerLogLineView, ServerLogView,
};
pub use images::{ImageNodeView, ImageState, ImageView};
pub use keepers::KeepersView;
pub use leaders::{FailoverCheckView, FailoverMemberView, ForcedView, ScheduledView, SwitchoverCheckView};
pub use leadership::{HistoryView, Mode, Phase};
pub use limits::LimitsView;
pub use lines::{LineStateView, LineView, NetworkView, RegionLineView};
pub use lock_out::{ExposedView, ExposureView, LockOutCheckView, LockOutView, OutlookView};
pub use log::{OperationStateView, OperationView};
pub use losses::LossView;
pub use lost_data::{DataLossView, DataLossesView, LossRunView, LostObjectView};
pub use maintenance::{ActionCheckView, DrainCheckView, DrainedMemberView, RestartCheckView};
pub use member::{Access, DataState, MemberObserved, MemberState, MemberView, Role, WorkingView};
pub use mesh::{EnableMesh, MeshNodeView, MeshStage, MeshView, TunnelView};
pub use node::{MaintenanceView, NodeObserved, NodeServiceView, NodeView, PoolStateView, PoolView};
pub use objects::{ChangedView, DatabaseView, ExtensionView, PasswordState, PasswordView, RoleView};
pub use patience::{PatienceBody, PatienceView, PausedHostView, PausesView, parse_wait};
pub use pause::{PauseBody, PauseView};
pub use placement::{AgainstView, PlacementNodeView, PlacementView, PresentView, WeightsView};
pub use port_ranges::{PortRangeView, PortRangesView};
pub use project::{NewProject, ProjectClusterView, ProjectView, QuotasView, UsageView};
pub(crate) use queries::explain_obstacle;
pub use queries::{CancelCheckView, QueriesView, QueryView, StatementView, StatementsView};
pub use rebalance::{RebalanceAction, RebalanceStepView, RebalanceView, ShareChangeView};
pub use remedies::RemedyView;
pub use replay::{ReplayBody, ReplayView};
pub use sessions::{GatewaySessionView, GatewaySessionsView, SessionReasonView};
pub use shared_port::{SharedClusterView, SharedPortView};
pub use sleep::{SleepState, SleepView};
pub use slots::{SlotView, SlotsView};
pub use snapshot::SnapshotView;
pub use standby::{ImportedView, StandbyView};
pub use status::all_findings;
pub use status::{
    AffectedClusterView, AreaView, Condition, FindingsView, ForecastView, Impact, LeaderChangeView, Level,
    StatusClusterView, StatusCounts, StatusMemberView, StatusNodeView, StatusView, VerdictView,
};
pub(crate) use status::{ClusterFilter, FindingFilter, Survey};
pub use stores::{PreviewView, RemovalView, RemovedBackupView, RepairView};
pub use sync_set::{RpoState, RpoView, SyncSetView};
pub use table_recovery::{RecoveredObjectView, RecoveredRowsView, RowSampleView, TableRecoveryView};
pub use top::{CapacityView, LoadView, TopClusterView, TopMemberView, TopNodeView, TopView};
pub use tuning::TunedView;
pub(crate) use tuning::without_default_tuning;
pub(crate) use upgrades::cut_replicas;
pub use upgrades::{UpgradeObstacleView, UpgradeView, UpgradedStandbyView};
pub use volume::{VolumeState, VolumeView};
pub use webhooks::{IssuedWebhookView, WebhookView};
pub use world::World;

use crate::schema::ToSchema;
use pgstead_types::{ClusterId, MemberId, NodeId, OperationId, TokenId};
use serde::{Deserialize, Serialize};

/// A reference by id and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterRef {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberRef {
    #[schema(value_type = String, format = "uuid")]
    pub id: MemberId,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeRef {
    #[schema(value_type = String, format = "uuid")]
    pub id: NodeId,
    pub name: String,
}

/// An operation has started. It continues whether or not a client waits for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcceptedView {
    /// `GET /v1/operations/{operation}?wait=30s` waits for it to end.
    #[schema(value_type = String, format = "uuid")]
    pub operation: OperationId,
    #[schema(value_type = String, format = "uuid")]
    pub cluster: ClusterId,
    /// For a deletion: the repositories that may not restore all commits. For a spec: rules that match no client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The cluster's spec already matches the request. Nothing was recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnchangedView {
    /// Always `false`.
    pub changed: bool,
    #[schema(value_type = String, format = "uuid")]
    pub cluster: ClusterId,
    /// An earlier change of the spec that has not finished. Wait for it before you rely on the spec.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub operation: Option<OperationId>,
}

/// A join token, shown only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    #[schema(value_type = String, format = "uuid")]
    pub id: TokenId,
    /// The complete token to pass to `pgstead node join`.
    pub token: String,
    pub expires_at: String,
}

#[cfg(test)]
mod tests;
