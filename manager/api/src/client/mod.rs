//! The typed client: asks the servers of a profile in turn, over TLS that is pinned to the deployment's CA.
//!
//! A server that cannot be reached, or that knows no controller, has done nothing, so the next one is asked. Once a
//! write may have been sent, it is never sent again by itself, unless it has an id by which it is known as the same one.

mod answer;
mod backups;
mod error;
mod https;
mod profile;

pub use error::ClientError;
pub use https::{BadCa, BadServer, ConnectError, Server, pinned_tls};
pub use profile::{Profile, ProfileError};

use crate::backend::{JoinAnswer, JoinRequest};
use crate::page::{LIMIT_MAX, Page};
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
use crate::routes::settings::UpdateCheckView;
use crate::routes::snapshots::TakeSnapshot;
use crate::routes::tokens::NewToken;
use crate::servers;
use crate::spec_change::SpecChange;
use crate::view::{
    AcceptedView, ChangedView, ClusterSummary, ClusterView, ConnectionView, DatabaseView, EventsView, ExtensionView,
    FailoverCheckView, MemberView, NodeServiceView, NodeView, OperationView, PasswordView, PlacementView, RoleView,
    SnapshotView, SwitchoverCheckView, TokenView, UnchangedView, VolumeView,
};
use answer::{Answer, describe, parse, problem};
use bytes::Bytes;
use http::{Method, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, OperationId, Secret, SnapshotId, Tick, VolumeId};
use rustls::ClientConfig;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::Mutex;
use uuid::Uuid;

/// What a node needs for an answer that it does not hold back on purpose, a forward included.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Where storage may have to copy data first, or Postgres is started for an answer: a node answers such a request after 75 s at the latest, that it goes on.
const COPY_TIMEOUT: Duration = Duration::from_secs(90);
/// While every node says that there is no controller, and so that nothing was done: an election of Raft is over in a second,
/// on a busy host in a few.
const ELECTION_PATIENCE: Duration = Duration::from_secs(8);
const ASK_AGAIN: Duration = Duration::from_millis(250);
/// A daemon that is restarted answers again by then, and so does another controller.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A thousand clusters' worth of text many times over; more is not one of our answers.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Longer paths hold no valid name. HTTP cannot carry very long ones, and every server would look unreachable.
const PATH_BYTES_MAX: usize = 4096;

/// Asks one deployment.
pub struct Client {
    servers: Vec<Server>,
    /// So many of them are a person's choice. The others were named by the deployment, and may be out of reach from here.
    chosen: usize,
    tls: Arc<ClientConfig>,
    token: Option<Secret>,
    /// By the last answer that named any.
    named: std::sync::Mutex<Vec<String>>,
    /// The last good connection, with its server's place in the list.
    kept: Mutex<Option<(usize, SendRequest<Full<Bytes>>)>>,
}

/// The answer to a change of a spec.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(untagged)]
pub enum Updated {
    // First, because only this one has the field `changed`.
    Unchanged(UnchangedView),
    Changed(AcceptedView),
}

struct Ask<'a> {
    method: Method,
    path: &'a str,
    body: Option<Bytes>,
    revision: Option<u64>,
    timeout: Duration,
}

impl Client {
    pub fn new(profile: &Profile) -> Result<Self, ClientError> {
        let more = profile.named.iter().filter(|server| !profile.servers.contains(server));
        let servers: Vec<String> = profile.servers.iter().chain(more).cloned().collect();
        let chosen = profile.servers.len();
        Ok(Self { chosen, ..Self::with(&servers, &profile.ca_pem, Some(profile.token.clone()))? })
    }

    /// Without an admin token, for `join`.
    pub fn anonymous(servers: &[String], ca_pem: &str) -> Result<Self, ClientError> {
        Self::with(servers, ca_pem, None)
    }

    fn with(servers: &[String], ca_pem: &str, token: Option<Secret>) -> Result<Self, ClientError> {
        let servers = servers.iter().map(|server| server.parse()).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            chosen: servers.len(),
            servers,
            tls: pinned_tls(ca_pem)?,
            token,
            named: Default::default(),
            kept: Mutex::new(None),
        })
    }

    /// Servers that the deployment has named, for [`Profile::learn`].
    pub fn named(&self) -> Vec<String> {
        self.named.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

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
    /// Not once the old member has left.
    pub async fn cancel_move(&self, cluster: &str, member: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/move?member={}", encode(cluster), encode(member));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    /// Of one more member of a cluster, and of those that it has.
    pub async fn placement(&self, cluster: &str) -> Result<PlacementView, ClientError> {
        self.get(&format!("/v1/clusters/{}/placement", encode(cluster))).await
    }
    /// Of a cluster that is not there yet.
    pub async fn placement_of_new(&self, asked: &PlacementParams) -> Result<PlacementView, ClientError> {
        let PlacementParams { members, regions, zones_min, survive, storage_class, placement_weights } = asked;
        let asked = [
            members.map(|members| format!("members={members}")),
            regions.as_ref().map(|regions| format!("regions={}", encode(regions))),
            survive.map(|survive| format!("survive={survive}")),
            zones_min.map(|zones| format!("zones_min={zones}")),
            storage_class.as_ref().map(|class| format!("storage_class={}", encode(class))),
            placement_weights.map(|weights| format!("placement_weights={}", encode(&weights.to_string()))),
        ];
        let asked: Vec<String> = asked.into_iter().flatten().collect();
        self.get(&format!("/v1/placement?{}", asked.join("&"))).await
    }
    pub async fn create_token(&self, ttl: Option<String>) -> Result<TokenView, ClientError> {
        self.post("/v1/tokens", &NewToken { ttl }, None).await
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
    /// Not once it is done.
    pub async fn cancel_rollback(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/rollback", encode(cluster));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    /// With `revision`, only if the cluster is still at that one.
    pub async fn delete_cluster(&self, cluster: &str, revision: Option<u64>) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}", encode(cluster));
        let ask = Ask { method: Method::DELETE, revision, ..Ask::get(&path) };
        parse(self.answer(ask).await?)
    }
    /// It is stopped, and can be given back for so long.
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
    /// What a change would do; nothing is done.
    pub async fn check_update(&self, cluster: &str, change: &SpecChange) -> Result<UpdateCheckView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/check-update", encode(cluster)), change).await
    }
    /// In the next maintenance window.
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
    /// Takes back one that was asked for later.
    pub async fn cancel_switchover(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/switchover", encode(cluster));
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
    /// Of a role whose password is recorded, to a database.
    pub async fn connection_of(&self, cluster: &str, asked: &ConnectionParams) -> Result<ConnectionView, ClientError> {
        let ConnectionParams { role, database } = asked;
        let asked = [("role", role), ("database", database)]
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
    /// With all its data. `force`: sessions in it are ended.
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
    /// In the cluster's own database if none is named.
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
    /// From the cluster's own database if none is named. `cascade`: with whatever uses it.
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
    /// Postgres checks settings, or copies a template and waits for standbys.
    async fn post_slow<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, ClientError> {
        self.ask_with(Ask { method: Method::POST, timeout: COPY_TIMEOUT, ..Ask::get(path) }, body).await
    }
    async fn drop(&self, path: &str) -> Result<ChangedView, ClientError> {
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
    /// One that no member has, with all its data.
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
    /// Events after `after`. With `wait` (up to 60 s) the answer comes with the next one or when the time is over.
    pub async fn events(
        &self,
        after: Option<u64>,
        cluster: Option<&str>,
        wait: Duration,
    ) -> Result<EventsView, ClientError> {
        let mut path = format!("/v1/events?limit={LIMIT_MAX}&wait={}ms", wait.as_millis());
        if let Some(after) = after {
            path.push_str(&format!("&after={after}"));
        }
        if let Some(cluster) = cluster {
            path.push_str(&format!("&cluster={}", encode(cluster)));
        }
        parse(self.answer(Ask { timeout: ANSWER_TIMEOUT + wait, ..Ask::get(&path) }).await?)
    }
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinAnswer, ClientError> {
        self.post("/v1/join", request, None).await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        parse(self.answer(Ask::get(path)).await?)
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        revision: Option<u64>,
    ) -> Result<T, ClientError> {
        self.with_body(Method::POST, path, body, revision).await
    }

    /// For what may be asked again: it has an id.
    async fn post_long<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, ClientError> {
        let (mut sent, mut silent_since) = (false, None);
        loop {
            let ask = Ask { method: Method::POST, timeout: COPY_TIMEOUT, ..Ask::get(path) };
            let answer = self.ask_with(ask, body).await;
            match &answer {
                // It goes on there.
                Err(ClientError::Problem(problem)) if problem.code == Code::OutcomeUnknown => {
                    (sent, silent_since) = (true, None);
                }
                Err(error) if matches!(error, ClientError::Lost { .. }) || sent && error.was_not_sent() => {
                    sent = true;
                    let now = Tick::now();
                    if now.since(*silent_since.get_or_insert(now)) > SILENCE_MAX {
                        return answer;
                    }
                }
                _ => return answer,
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    async fn with_body<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
        revision: Option<u64>,
    ) -> Result<T, ClientError> {
        self.ask_with(Ask { method, revision, ..Ask::get(path) }, body).await
    }

    async fn ask_with<T: DeserializeOwned>(&self, ask: Ask<'_>, body: &impl Serialize) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).expect("request bodies are plain structs");
        parse(self.answer(Ask { body: Some(body.into()), ..ask }).await?)
    }

    /// A whole list, piece by piece.
    async fn all<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, ClientError> {
        let mut items = Vec::new();
        let mut after = None;
        loop {
            let piece = match &after {
                None => format!("{path}?limit={LIMIT_MAX}"),
                Some(after) => format!("{path}?limit={LIMIT_MAX}&after={after}"),
            };
            let mut page: Page<T> = self.get(&piece).await?;
            items.append(&mut page.items);
            match page.next {
                Some(next) => after = Some(next),
                None => return Ok(items),
            }
        }
    }

    async fn answer(&self, ask: Ask<'_>) -> Result<Answer, ClientError> {
        if ask.path.len() > PATH_BYTES_MAX {
            let why = "a name in this request is far too long; names have at most 63 characters";
            return Err(ClientError::Problem(Problem::new(Code::Malformed, why)));
        }
        let begun = Tick::now();
        loop {
            let last = Tick::now().since(begun) >= ELECTION_PATIENCE;
            match self.answer_once(&ask, last).await {
                // Nothing was done, and the nodes are electing or have not heard of the outcome.
                Err(ClientError::Problem(problem))
                    if matches!(problem.code, Code::NoController | Code::ControllerUnreachable) && !last =>
                {
                    tokio::time::sleep(ASK_AGAIN).await;
                }
                other => return other,
            }
        }
    }

    /// `everywhere`: also at servers that nobody has chosen, where one that was chosen knows no controller.
    async fn answer_once(&self, ask: &Ask<'_>, everywhere: bool) -> Result<Answer, ClientError> {
        let mut tried = Vec::new();
        let mut refused = None;
        let kept = self.kept.lock().await.take();
        let first = kept.as_ref().map_or(0, |(place, _)| *place);
        // A kept connection may have died unseen, which would leave a write's outcome in doubt for nothing.
        let usable = |sender: &SendRequest<_>| ask.method.is_safe() && !sender.is_closed();
        let mut kept = kept.map(|(_, sender)| sender).filter(usable);
        for turn in 0..self.servers.len() {
            let place = (first + turn) % self.servers.len();
            if place >= self.chosen && refused.is_some() && !everywhere {
                continue;
            }
            let server = &self.servers[place];
            let reused = kept.is_some();
            let mut sender = match kept.take() {
                Some(sender) => sender,
                None => match https::connect(server, &self.tls).await {
                    Ok(sender) => sender,
                    Err(error) => {
                        tried.push((server.to_string(), error.to_string()));
                        continue;
                    }
                },
            };
            let mut result = self.send(server, &mut sender, ask).await;
            if reused && result.is_err() {
                // Only reads get here: once more on a new connection.
                match https::connect(server, &self.tls).await {
                    Ok(fresh) => {
                        sender = fresh;
                        result = self.send(server, &mut sender, ask).await;
                    }
                    Err(error) => {
                        tried.push((server.to_string(), error.to_string()));
                        continue;
                    }
                }
            }
            match result {
                Ok(answer) => {
                    *self.kept.lock().await = Some((place, sender));
                    match problem(&answer) {
                        None => return Ok(answer),
                        // Another server may be on the side of the network that has the majority.
                        Some(problem) if matches!(problem.code, Code::NoController | Code::ControllerUnreachable) => {
                            refused = Some(problem);
                        }
                        Some(problem) => return Err(ClientError::Problem(problem)),
                    }
                }
                Err(why) if ask.method.is_safe() => tried.push((server.to_string(), why)),
                Err(why) => return Err(ClientError::Lost { server: server.to_string(), why }),
            }
        }
        Err(refused.map_or(ClientError::Unreachable { tried }, ClientError::Problem))
    }

    async fn send(
        &self,
        server: &Server,
        sender: &mut SendRequest<Full<Bytes>>,
        ask: &Ask<'_>,
    ) -> Result<Answer, String> {
        let mut request = http::Request::builder()
            .method(ask.method.clone())
            .uri(ask.path)
            .header(header::HOST, server.authority())
            .header(header::ACCEPT, "application/json, application/problem+json");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        if let Some(revision) = ask.revision {
            request = request.header(header::IF_MATCH, format!("\"{revision}\""));
        }
        if ask.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let body = Full::new(ask.body.clone().unwrap_or_default());
        let request = request.body(body).map_err(|_| "the token or the path cannot be sent in HTTP".to_string())?;
        let exchange = async {
            sender.ready().await.map_err(|error| describe(&error))?;
            let answer = sender.send_request(request).await.map_err(|error| describe(&error))?;
            let status = answer.status();
            let named = servers::named_in(answer.headers());
            if !named.is_empty() {
                *self.named.lock().unwrap_or_else(PoisonError::into_inner) = named;
            }
            let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
            let body = body.map_err(|error| format!("the answer was cut short: {error}"))?.to_bytes();
            Ok(Answer { server: server.to_string(), status, body })
        };
        match tokio::time::timeout(ask.timeout, exchange).await {
            Ok(result) => result,
            Err(_) => Err(format!("no answer within {} s", ask.timeout.as_secs())),
        }
    }
}

impl<'a> Ask<'a> {
    fn get(path: &'a str) -> Self {
        Self { method: Method::GET, path, body: None, revision: None, timeout: ANSWER_TIMEOUT }
    }
}

/// Of a cluster's roles, databases or extensions.
fn objects(cluster: &str, kind: &str, name: Option<&str>) -> String {
    let name = name.map(|name| format!("/{}", encode(name))).unwrap_or_default();
    format!("/v1/clusters/{}/{kind}{name}", encode(cluster))
}
