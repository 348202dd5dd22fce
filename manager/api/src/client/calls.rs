//! The client's calls for nodes, clusters, roles, volumes and operations: one method for each route. `backups` has the other calls.

use super::answer::parse;
use super::{ANSWER_TIMEOUT, Ask, COPY_TIMEOUT, Client, ClientError};
use crate::backend::{JoinAnswer, JoinRequest};
use crate::percent::encode;
use crate::problem::{Code, Problem};
use crate::routes::clusters::{ForkCluster, TrashBody};
use crate::routes::connection::ConnectionParams;
use crate::routes::leaders::{FailoverBody, SwitchoverBody};
use crate::routes::moves::MoveBody;
use crate::routes::nodes::ServiceBody;
use crate::routes::objects::{CreateDatabase, CreateExtension, CreateRole, PasswordBody};
use crate::routes::placement::PlacementParams;
use crate::routes::rollback::RollBackBody;
use crate::routes::snapshots::TakeSnapshot;
use crate::routes::spec_checks::UpdateCheckView;
use crate::routes::tokens::NewToken;
use crate::spec_change::SpecChange;
use crate::view::{
    AcceptedView, ChangedView, ClusterSummary, ClusterView, ConnectionView, DatabaseView, ExtensionView,
    FailoverCheckView, MemberView, NodeServiceView, NodeView, OperationView, PasswordView, PlacementView, RoleView,
    SnapshotView, SwitchoverCheckView, TokenView, UnchangedView, VolumeView,
};
use http::Method;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, OperationId, SnapshotId, VolumeId};
use std::time::Duration;
use uuid::Uuid;

/// The answer to a change of a spec.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(untagged)]
pub enum Updated {
    // Serde tries this variant first, because only it has the field `changed`.
    Unchanged(UnchangedView),
    Changed(AcceptedView),
}

impl Client {
    pub async fn nodes(&self) -> Result<Vec<NodeView>, ClientError> {
        self.all("/v1/nodes").await
    }
    pub async fn node(&self, node: &str) -> Result<NodeView, ClientError> {
        self.get(&format!("/v1/nodes/{}", encode(node))).await
    }
    pub async fn remove_node(&self, node: &str) -> Result<(), ClientError> {
        let path = format!("/v1/nodes/{}", encode(node));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(|_| ())
    }
    pub async fn set_node_service(&self, node: &str, service: NodeServiceView) -> Result<NodeView, ClientError> {
        let path = format!("/v1/nodes/{}/service", encode(node));
        self.with_body(Method::PUT, &path, &ServiceBody { service }, None).await
    }
    pub async fn move_member(&self, cluster: &str, body: &MoveBody) -> Result<AcceptedView, ClientError> {
        self.post(&format!("/v1/clusters/{}/move", encode(cluster)), body, None).await
    }
    /// Cancels a move. That is impossible once the old member has left.
    pub async fn cancel_move(&self, cluster: &str, member: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/move?member={}", encode(cluster), encode(member));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    /// Explains the placement of a cluster's current members and of one more.
    pub async fn placement(&self, cluster: &str) -> Result<PlacementView, ClientError> {
        self.get(&format!("/v1/clusters/{}/placement", encode(cluster))).await
    }
    /// Explains where the members of a new cluster would be placed.
    pub async fn placement_of_new(&self, asked: &PlacementParams) -> Result<PlacementView, ClientError> {
        let PlacementParams {
            cpu,
            memory,
            members,
            regions,
            leader_regions,
            members_in,
            zones_min,
            survive,
            storage_class,
            placement_weights,
        } = asked;
        let asked = [
            members.map(|members| format!("members={members}")),
            regions.as_ref().map(|regions| format!("regions={}", encode(regions))),
            leader_regions.as_ref().map(|regions| format!("leader_regions={}", encode(regions))),
            members_in.as_ref().map(|counts| format!("members_in={}", encode(counts))),
            cpu.map(|cpus| format!("cpu={cpus}")),
            memory.map(|size| format!("memory={size}")),
            survive.map(|survive| format!("survive={survive}")),
            zones_min.map(|zones| format!("zones_min={zones}")),
            storage_class.as_ref().map(|class| format!("storage_class={}", encode(class))),
            placement_weights.map(|weights| format!("placement_weights={}", encode(&weights.to_string()))),
        ];
        let asked: Vec<String> = asked.into_iter().flatten().collect();
        self.get(&format!("/v1/placement?{}", asked.join("&"))).await
    }
    pub async fn create_token(&self, ttl: Option<String>) -> Result<TokenView, ClientError> {
        self.post("/v1/tokens", &NewToken { ttl, ..NewToken::default() }, None).await
    }
    pub async fn clusters(&self) -> Result<Vec<ClusterSummary>, ClientError> {
        self.all("/v1/clusters").await
    }
    pub async fn cluster(&self, cluster: &str) -> Result<ClusterView, ClientError> {
        self.get(&format!("/v1/clusters/{}", encode(cluster))).await
    }
    pub async fn create_cluster(&self, spec: &ClusterSpec) -> Result<AcceptedView, ClientError> {
        self.post_slow("/v1/clusters", spec).await
    }
    /// Waits for the fork to be begun, however long a copy of the data takes.
    pub async fn fork_cluster(&self, source: &str, fork: &ForkCluster) -> Result<AcceptedView, ClientError> {
        let id = fork.id.unwrap_or_else(|| ClusterId::from_uuid(Uuid::now_v7()));
        let fork = ForkCluster { id: Some(id), ..fork.clone() };
        self.post_long(&format!("/v1/clusters/{}/forks", encode(source)), &fork).await
    }
    pub async fn roll_back(&self, cluster: &str, body: &RollBackBody) -> Result<AcceptedView, ClientError> {
        self.post(&format!("/v1/clusters/{}/rollback", encode(cluster)), body, None).await
    }
    pub async fn check_rollback_undo(&self, cluster: &str) -> Result<crate::routes::undo::UndoCheckView, ClientError> {
        self.get(&format!("/v1/clusters/{}/rollback/undo/check", encode(cluster))).await
    }
    /// Cancels a rollback that has not completed.
    pub async fn cancel_rollback(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/rollback", encode(cluster));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    /// Deletes a cluster permanently. With `revision`, the cluster must still be at that revision.
    pub async fn delete_cluster(&self, cluster: &str, revision: Option<u64>) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}", encode(cluster));
        let ask = Ask { method: Method::DELETE, revision, ..Ask::get(&path) };
        parse(self.answer(ask).await?)
    }
    /// Stops a cluster and marks it as deleted. It can be undeleted during `keep`.
    pub async fn delete_cluster_for_now(&self, cluster: &str, keep: Duration) -> Result<AcceptedView, ClientError> {
        let body = TrashBody { keep: format!("{}s", keep.as_secs()) };
        self.post(&format!("/v1/clusters/{}/trash", encode(cluster)), &body, None).await
    }
    pub async fn undelete_cluster(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/undelete", encode(cluster));
        parse(self.answer(Ask { method: Method::POST, ..Ask::get(&path) }).await?)
    }
    /// Fails if the spec already matches, because no operation starts then. [`Client::ensure_spec`] accepts that.
    pub async fn update_cluster(
        &self,
        cluster: &str,
        change: &SpecChange,
        revision: Option<u64>,
    ) -> Result<AcceptedView, ClientError> {
        match self.ensure_spec(cluster, change, revision).await? {
            Updated::Changed(accepted) => Ok(accepted),
            Updated::Unchanged(_) => {
                Err(ClientError::Problem(Problem::new(Code::Conflict, "the cluster's spec already matches")))
            }
        }
    }
    pub async fn ensure_spec(
        &self,
        cluster: &str,
        change: &SpecChange,
        revision: Option<u64>,
    ) -> Result<Updated, ClientError> {
        let path = format!("/v1/clusters/{}", encode(cluster));
        let ask = Ask { method: Method::PATCH, revision, timeout: COPY_TIMEOUT, ..Ask::get(&path) };
        self.ask_with(ask, change).await
    }
    pub async fn restart_cluster(&self, cluster: &str, revision: Option<u64>) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/restart", encode(cluster));
        parse(self.answer(Ask { method: Method::POST, revision, ..Ask::get(&path) }).await?)
    }
    /// Restarts every member without waiting for open transactions.
    pub async fn restart_cluster_now(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/restart?now=true", encode(cluster));
        parse(self.answer(Ask { method: Method::POST, ..Ask::get(&path) }).await?)
    }
    /// Shows what a change of the spec would do, without applying it.
    pub async fn check_update(&self, cluster: &str, change: &SpecChange) -> Result<UpdateCheckView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/check-update", encode(cluster)), change).await
    }
    /// Schedules a restart for the next maintenance window.
    pub async fn plan_restart(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/restart/planned", encode(cluster));
        parse(self.answer(Ask { method: Method::POST, ..Ask::get(&path) }).await?)
    }
    pub async fn cancel_restart(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/restart/planned", encode(cluster));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    pub async fn switchover(
        &self,
        cluster: &str,
        body: &SwitchoverBody,
        revision: Option<u64>,
    ) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/switchover", encode(cluster));
        self.post(&path, body, revision).await
    }
    pub async fn check_switchover(
        &self,
        cluster: &str,
        to: Option<&str>,
        undo: bool,
    ) -> Result<SwitchoverCheckView, ClientError> {
        let to = to.map(|to| format!("&to={}", encode(to))).unwrap_or_default();
        self.get(&format!("/v1/clusters/{}/switchover/check?undo={undo}{to}", encode(cluster))).await
    }
    /// Cancels a scheduled switchover.
    pub async fn cancel_switchover(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/switchover", encode(cluster));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    pub async fn cancel_failover(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/failover", encode(cluster));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    pub async fn check_failover(&self, cluster: &str, to: &str) -> Result<FailoverCheckView, ClientError> {
        self.get(&format!("/v1/clusters/{}/failover/check?to={}", encode(cluster), encode(to))).await
    }
    pub async fn force_failover(
        &self,
        cluster: &str,
        body: &FailoverBody,
        revision: Option<u64>,
    ) -> Result<AcceptedView, ClientError> {
        self.post(&format!("/v1/clusters/{}/failover", encode(cluster)), body, revision).await
    }
    pub async fn connection(&self, cluster: &str) -> Result<ConnectionView, ClientError> {
        self.get(&format!("/v1/clusters/{}/connection", encode(cluster))).await
    }
    /// The connection strings for a database and a role whose password is recorded.
    pub async fn connection_of(&self, cluster: &str, asked: &ConnectionParams) -> Result<ConnectionView, ClientError> {
        let ConnectionParams { role, database, from_region, name } = asked;
        let asked = [("role", role), ("database", database), ("from_region", from_region), ("name", name)]
            .into_iter()
            .filter_map(|(key, value)| Some(format!("{key}={}", encode(value.as_ref()?))));
        let asked: Vec<String> = asked.collect();
        self.get(&format!("/v1/clusters/{}/connection?{}", encode(cluster), asked.join("&"))).await
    }
    pub async fn roles(&self, cluster: &str) -> Result<Vec<RoleView>, ClientError> {
        self.get(&objects(cluster, "roles", None)).await
    }
    pub async fn create_role(&self, cluster: &str, role: &CreateRole) -> Result<ChangedView, ClientError> {
        self.post_slow(&objects(cluster, "roles", None), role).await
    }
    pub async fn drop_role(&self, cluster: &str, role: &str) -> Result<ChangedView, ClientError> {
        self.drop(&objects(cluster, "roles", Some(role))).await
    }
    /// Sets or generates a new one, or records the present one.
    pub async fn change_password(
        &self,
        cluster: &str,
        role: &str,
        body: &PasswordBody,
    ) -> Result<PasswordView, ClientError> {
        self.post_slow(&format!("{}/password", objects(cluster, "roles", Some(role))), body).await
    }
    pub async fn databases(&self, cluster: &str) -> Result<Vec<DatabaseView>, ClientError> {
        self.get(&objects(cluster, "databases", None)).await
    }
    pub async fn create_database(&self, cluster: &str, asked: &CreateDatabase) -> Result<ChangedView, ClientError> {
        self.post_slow(&objects(cluster, "databases", None), asked).await
    }
    /// Drops a database with all its data. With `force`, its sessions are terminated first.
    pub async fn drop_database(&self, cluster: &str, name: &str, force: bool) -> Result<ChangedView, ClientError> {
        self.drop(&format!("{}?force={force}", objects(cluster, "databases", Some(name)))).await
    }
    pub async fn extensions(&self, cluster: &str, database: Option<&str>) -> Result<Vec<ExtensionView>, ClientError> {
        let database = database.map(|name| format!("?database={}", encode(name))).unwrap_or_default();
        self.get(&format!("{}{database}", objects(cluster, "extensions", None))).await
    }
    pub async fn create_extension(&self, cluster: &str, asked: &CreateExtension) -> Result<ChangedView, ClientError> {
        self.post_slow(&objects(cluster, "extensions", None), asked).await
    }
    /// Updates an extension in `database`, or by default in the cluster's own database.
    pub async fn update_extension(
        &self,
        cluster: &str,
        name: &str,
        database: Option<&str>,
    ) -> Result<ChangedView, ClientError> {
        let database = database.map(|name| format!("?database={}", encode(name))).unwrap_or_default();
        let path = format!("{}/update{database}", objects(cluster, "extensions", Some(name)));
        parse(self.answer(Ask { method: Method::POST, timeout: COPY_TIMEOUT, ..Ask::get(&path) }).await?)
    }
    /// Drops an extension, by default from the cluster's own database. `cascade` also drops dependent objects.
    pub async fn drop_extension(
        &self,
        cluster: &str,
        name: &str,
        database: Option<&str>,
        cascade: bool,
    ) -> Result<ChangedView, ClientError> {
        let database = database.map(|name| format!("&database={}", encode(name))).unwrap_or_default();
        self.drop(&format!("{}?cascade={cascade}{database}", objects(cluster, "extensions", Some(name)))).await
    }
    pub(super) async fn drop(&self, path: &str) -> Result<ChangedView, ClientError> {
        parse(self.answer(Ask { method: Method::DELETE, timeout: COPY_TIMEOUT, ..Ask::get(path) }).await?)
    }
    pub async fn members(&self) -> Result<Vec<MemberView>, ClientError> {
        self.all("/v1/members").await
    }
    pub async fn cluster_members(&self, cluster: &str) -> Result<Vec<MemberView>, ClientError> {
        self.all(&format!("/v1/clusters/{}/members", encode(cluster))).await
    }
    pub async fn volumes(&self) -> Result<Vec<VolumeView>, ClientError> {
        self.all("/v1/volumes").await
    }
    /// Deletes a volume that belongs to no member, with all its data.
    pub async fn remove_volume(&self, volume: VolumeId) -> Result<(), ClientError> {
        let path = format!("/v1/volumes/{volume}");
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(|_| ())
    }
    pub async fn snapshots(&self) -> Result<Vec<SnapshotView>, ClientError> {
        self.all("/v1/snapshots").await
    }
    /// Waits for it, however long a copy of the data takes.
    pub async fn take_snapshot(&self, cluster: &str, what: &TakeSnapshot) -> Result<SnapshotView, ClientError> {
        let id = what.id.unwrap_or_else(|| SnapshotId::from_uuid(Uuid::now_v7()));
        let what = TakeSnapshot { id: Some(id), ..what.clone() };
        self.post_long(&format!("/v1/clusters/{}/snapshots", encode(cluster)), &what).await
    }
    pub async fn remove_snapshot(&self, snapshot: SnapshotId) -> Result<(), ClientError> {
        let path = format!("/v1/snapshots/{snapshot}");
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(|_| ())
    }
    pub async fn operations(&self) -> Result<Vec<OperationView>, ClientError> {
        self.all("/v1/operations").await
    }
    /// With `wait` (up to 60 s) the answer comes when the operation has ended or the time is over.
    pub async fn operation(&self, id: OperationId, wait: Duration) -> Result<OperationView, ClientError> {
        let path = format!("/v1/operations/{id}?wait={}ms", wait.as_millis());
        parse(self.answer(Ask { timeout: ANSWER_TIMEOUT + wait, ..Ask::get(&path) }).await?)
    }
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinAnswer, ClientError> {
        self.post("/v1/join", request, None).await
    }
}

/// The API path of a cluster's roles, databases or extensions.
fn objects(cluster: &str, kind: &str, name: Option<&str>) -> String {
    let name = name.map(|name| format!("/{}", encode(name))).unwrap_or_default();
    format!("/v1/clusters/{}/{kind}{name}", encode(cluster))
}
