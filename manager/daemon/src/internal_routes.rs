//! The HTTP routes under `/internal` that nodes call on each other: Raft messages, reports, and requests about members, volumes and
//! backups. The caller must present a node's certificate.

use crate::admin_requests::access_tokens;
use crate::admin_requests::minor_upgrade;
use crate::admin_requests::node_backend::NodeBackend;
use crate::admin_requests::{runtime_change, sleep};
use crate::audit::{self, Audit};
use crate::backups::{self, Backups, peer_requests, resumed_copy};
use crate::controller::{ControllerHandle, ReportRefused};
use crate::history;
use crate::images::{self, LayerRequest};
use crate::lease::RefusalQueues;
use crate::member::WalSegmentRequest;
use crate::member::fetch_delta::{self, DeltaRequest};
use crate::member::near_copy::{self, CopyRequest};
use crate::member::settings_check::{SOURCE_PATH, SettingsCheck, SettingsQuestion, SourceQuestion};
use crate::member::timeline_start::{self, TimelineRequest};
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::mesh;
use crate::network::address_check;
use crate::network::address_check::Greeted;
use crate::network::callers::{self, forbidden};
use crate::network::json_body::Json;
use crate::network::keepers;
use crate::network::key_list::{KeyList, NotAPeer};
use crate::network::peers::{MEDIAN_CLOCK, NO_QUORUM, PeerAddress, Peers};
use crate::network::reachability::Reachability;
use crate::network::server::Connection;
use crate::pki::presented::PublicKey;
use crate::storage::{Pools, RemoveError, SnapshotRequest};
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use pgstead_api::Rejected;
use pgstead_api::history::messages::Question;
use pgstead_consensus::{Consensus, RaftRpc, TokioRuntime};
use pgstead_types::access::audit::DeferredEvent;
use pgstead_types::access::tokens::Presented;
use pgstead_types::lease::RefusalRequest;
use pgstead_types::network::mesh::StateAsked;
use pgstead_types::objects::ObjectsAsked;
use pgstead_types::record::excerpt;
use pgstead_types::record::{Command, NodeRecord};
use pgstead_types::report::NodeReport;
use pgstead_types::report::update::{ReportUpdate, UPDATE_PATH};
use pgstead_types::{ClusterId, MemberId, SnapshotId, VolumeId, WallTime};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a member gets to answer a leader's request to refuse elections. The leader would not wait much longer.
const REFUSAL_TIME_MAX: Duration = Duration::from_millis(1200);

#[derive(Clone)]
pub struct Internal {
    pub fan_out: crate::workers::fan_out::FanOut,
    pub backend: NodeBackend,
    pub consensus: Consensus<TokioRuntime>,
    pub controller: ControllerHandle,
    pub instances: Instances,
    pub reports: Reports,
    pub refusal_requests: RefusalQueues,
    pub storage: Pools,
    pub peers: Peers,
    pub reachability: Reachability,
    pub settings: SettingsCheck,
    pub audit: Audit,
    pub backups: Backups,
}

pub fn router(internal: Internal) -> Router {
    Router::new()
        .route("/internal/raft", post(raft))
        .route(excerpt::PATH, post(subscribe))
        .route(keepers::CERTIFICATE_PATH, post(sign_certificate))
        .route("/internal/report", post(report))
        // axum copies a route's state for each request, and every heartbeat takes this route.
        .route(UPDATE_PATH, post(update).with_state(Arc::new(internal.clone())))
        .route("/internal/node", post(node))
        .route("/internal/nodes/{node}/cut", post(cut))
        .route(SOURCE_PATH, post(check_source))
        .route("/internal/members/{member}/minimums", post(standby_minimums))
        .route("/internal/greeting", post(greeting))
        .route(crate::member::followers::PATH, post(followers))
        .route("/internal/members/{member}/sessions", post(sessions))
        .route(crate::admin_requests::prewarm::PATH, post(hot_blocks))
        .route("/internal/members/{member}/objects", post(objects))
        .route("/internal/members/{member}/link", post(link))
        .route("/internal/members/{member}/queries", post(queries))
        .route("/internal/clusters/{cluster}/sessions", post(gateway_sessions))
        .route("/internal/clusters/{cluster}/sessions/{session}/end", post(end_session))
        .route("/internal/clusters/{cluster}/backends/{member}/{pid}/cancel", post(cancel_backend))
        .route(access_tokens::APPLIED_PATH, post(applied))
        .route(access_tokens::RECOVER_PATH, post(recover_access))
        .route(audit::DEFERRED_PATH, post(deferred_events))
        .route(audit::JOURNAL_PATH, post(journal))
        .route(history::QUESTION_PATH, post(history_question))
        .route(history::PARCEL_PATH, post(history_parcel))
        .route(mesh::OFFER_PATH, post(mesh_offer))
        .route(mesh::STATE_PATH, post(mesh_state))
        .route("/internal/refusal", post(refusal))
        .route(sleep::WAKE_PATH, post(wake))
        .route("/internal/log", post(wal_segment))
        .route(fetch_delta::PATH, post(delta))
        .route(images::PATH, post(image_layer))
        .route(timeline_start::PATH, post(timeline))
        .route(near_copy::PATH, post(copy))
        .route(resumed_copy::PATH, post(pages))
        .route("/internal/volumes/{volume}/remove", post(remove_volume))
        .route("/internal/snapshots", post(snapshot))
        .route("/internal/snapshots/{snapshot}/remove", post(remove_snapshot))
        .route("/internal/settings", post(check_settings))
        .route(minor_upgrade::hosts::PATH, post(minor_versions))
        .route(runtime_change::PATH, post(runtime_change))
        .route(peer_requests::PATH, post(backup_call))
        .route_layer(axum::middleware::from_fn_with_state(
            (internal.consensus.clone(), internal.peers.keys().clone()),
            nodes_only,
        ))
        .with_state(internal)
}

/// Rejects callers that the key list does not accept as a node, before the request's body is read. An accepted node may be missing from
/// the record: this node's record may be stale, and the current Raft leader must be able to reach it.
async fn nodes_only(
    State((consensus, keys)): State<(Consensus<TokioRuntime>, KeyList)>,
    request: Request,
    next: Next,
) -> Response {
    let Some(connection) = request.extensions().get::<Arc<Connection>>().cloned() else { return forbidden() };
    // The key list follows the record a moment later.
    let is_removed = connection.peer.is_some_and(|node| consensus.record().removed_nodes.contains(&node));
    match if is_removed { Some(NotAPeer::Removed) } else { connection.refusal(&keys) } {
        Some(why) => callers::refused(why),
        None if connection.peer.is_some() => next.run(request).await,
        None => forbidden(),
    }
}

/// Whether the connection's certificate belongs to `node`. A node may send Raft messages and reports only in its own name.
fn is_from(connection: &Connection, node: pgstead_types::NodeId) -> bool {
    connection.peer == Some(node)
}

async fn subscribe(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(asked): Json<excerpt::Subscription>,
) -> Response {
    connection.peer.map_or_else(forbidden, |node| internal.fan_out.serve(node, asked))
}

async fn sign_certificate(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(asked): Json<keepers::CertificateAsked>,
) -> Response {
    let Some(node) = connection.peer else { return forbidden() };
    let signed = keepers::sign(&internal.consensus.record(), node, &asked, internal.peers.clock().now());
    signed.map_err(|why| (StatusCode::CONFLICT, format!("{why:#}"))).into_response()
}

async fn raft(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(rpc): Json<RaftRpc>,
) -> Response {
    if !is_from(&connection, rpc.from) {
        return forbidden();
    }
    connection.raft.store(true, Ordering::Relaxed);
    Json(internal.consensus.handle(rpc).await).into_response()
}

#[derive(serde::Deserialize)]
struct ReportQuery {
    /// Whether the reporting node asks for a lease in the response to its report.
    #[serde(default)]
    lease: bool,
}

/// Takes a whole report. Nodes send these until every daemon knows [`UPDATE_PATH`].
async fn report(
    State(internal): State<Internal>,
    connection: Extension<Arc<Connection>>,
    query: Query<ReportQuery>,
    Json(report): Json<NodeReport>,
) -> Response {
    update(State(Arc::new(internal)), connection, query, Json(ReportUpdate::whole(report))).await
}

async fn update(
    State(internal): State<Arc<Internal>>,
    Extension(connection): Extension<Arc<Connection>>,
    Query(query): Query<ReportQuery>,
    Json(update): Json<ReportUpdate>,
) -> Response {
    // A node may offer only the key that it has proved in this connection's handshake.
    let proved = connection.presented.as_ref().map(|presented| &presented.key);
    let is_own = |report: &NodeReport| {
        is_from(&connection, report.node)
            && report.trust.root_pem.as_ref().is_none_or(|root| PublicKey::of_pem(root).ok().as_ref() == proved)
    };
    let Some(node) = connection.peer.filter(|_| update.host().is_none_or(is_own)) else { return forbidden() };
    connection.reports.store(true, Ordering::Relaxed);
    let grant = match internal.controller.receive(node, update, connection.id) {
        Ok(receipt) if query.lease => internal.controller.lease(receipt).await,
        Ok(_) => None,
        Err(why @ ReportRefused::NotController) => {
            return (StatusCode::MISDIRECTED_REQUEST, why.to_string()).into_response();
        }
        Err(why @ ReportRefused::NeedsWhole(_)) => return (StatusCode::CONFLICT, why.to_string()).into_response(),
    };
    // The report is accepted even if the Raft quorum did not confirm the lease in time.
    let mut answer = grant.map_or_else(|| StatusCode::NO_CONTENT.into_response(), |grant| Json(grant).into_response());
    if let Some(why) = internal.reachability.no_quorum().and_then(|why| http::HeaderValue::try_from(why).ok()) {
        answer.headers_mut().insert(NO_QUORUM, why);
    }
    if let Some(median) = internal.peers.clock().median() {
        answer.headers_mut().insert(MEDIAN_CLOCK, median.0.into());
    }
    answer
}

async fn wake(State(internal): State<Internal>, Json(request): Json<sleep::WakeRequest>) -> Response {
    match internal.backend.ask_wake(request).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(why) => (StatusCode::CONFLICT, why.to_string()).into_response(),
    }
}

/// Handles a leader that cannot reach a controller and asks a member on this node to refuse elections for a limited time.
async fn refusal(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(request): Json<RefusalRequest>,
) -> Response {
    let record = internal.consensus.record();
    let asks_for_itself = record
        .clusters
        .get(&request.cluster)
        .and_then(|cluster| cluster.members.get(&request.leader.member))
        .is_some_and(|leader| connection.peer == Some(leader.node));
    if !asks_for_itself {
        return forbidden();
    }
    Json(internal.refusal_requests.ask(request, REFUSAL_TIME_MAX).await).into_response()
}

/// Sends a WAL segment to the member that the record has ordered to fetch it in the current election. The segment cannot change during the
/// read, because the local member has promised and receives no WAL.
async fn wal_segment(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(request): Json<WalSegmentRequest>,
) -> Response {
    let record = internal.consensus.record();
    let cluster = record.clusters.get(&request.cluster);
    let fetch = cluster.and_then(|cluster| Some((cluster, cluster.fetch()?)));
    let Some((cluster, fetch)) = fetch.filter(|(_, fetch)| fetch.epoch == request.epoch) else {
        let why = format!("this node knows of no WAL to fetch in epoch {}", request.epoch);
        return (StatusCode::CONFLICT, why).into_response();
    };
    if cluster.members.get(&fetch.to.member).is_none_or(|member| connection.peer != Some(member.node)) {
        return forbidden();
    }
    match internal.instances.segment(fetch.from.member, &request.segment).await {
        Ok(bytes) => bytes.into_response(),
        Err(why) => (StatusCode::NOT_FOUND, why).into_response(),
    }
}

async fn delta(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(request): Json<DeltaRequest>,
) -> Response {
    let record = internal.consensus.record();
    let has_head =
        record.clusters.get(&request.cluster).is_some_and(|cluster| cluster.members.contains_key(&request.head));
    if !has_head || !hosts(&internal, &connection, request.cluster, request.standby) {
        return forbidden();
    }
    match fetch_delta::read_part(&internal.instances, request).await {
        Ok(part) => part.into_response(),
        Err(error) => (StatusCode::NOT_FOUND, error.to_string()).into_response(),
    }
}

async fn image_layer(State(internal): State<Internal>, Json(request): Json<LayerRequest>) -> Response {
    internal.backend.images.serve(request)
}

/// Whether the calling node hosts that member.
fn hosts(internal: &Internal, connection: &Connection, cluster: ClusterId, member: MemberId) -> bool {
    let record = internal.consensus.record();
    let member = record.clusters.get(&cluster).and_then(|cluster| cluster.members.get(&member));
    member.is_some_and(|member| is_from(connection, member.node))
}

/// Sends the start of a new leader's timeline to one of its standbys.
async fn timeline(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(request): Json<TimelineRequest>,
) -> Response {
    if !hosts(&internal, &connection, request.cluster, request.standby.member) {
        return forbidden();
    }
    timeline_start::serve(&request, &internal.instances).await.map(Json).into_response()
}

/// Lets a new member copy its data from a standby on this node.
async fn copy(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(request): Json<CopyRequest>,
) -> Response {
    if !hosts(&internal, &connection, request.cluster, request.copier.member) {
        return forbidden();
    }
    let cluster = || internal.consensus.record().clusters.get(&request.cluster).cloned();
    match near_copy::serve(&request, cluster, &internal.instances, &internal.reports).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(why) => (StatusCode::CONFLICT, why).into_response(),
    }
}

/// Serves a copy that resumes. Like a stream, it ends with its epoch.
async fn pages(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json((attempt, asked)): Json<(resumed_copy::Attempt, resumed_copy::Asked)>,
) -> Response {
    if !hosts(&internal, &connection, attempt.cluster, attempt.copier) {
        return forbidden();
    }
    let check = || {
        let record = internal.consensus.record();
        let cluster = record.clusters.get(&attempt.cluster).filter(|cluster| cluster.epoch == attempt.epoch);
        let is_source = cluster.is_some_and(|cluster| cluster.members.contains_key(&attempt.source.member));
        is_source.then_some(()).ok_or_else(|| "the source is in another epoch".to_string())
    };
    let serve = async {
        let instance = check().and_then(|()| internal.instances.get(attempt.source.member))?;
        let answer = internal.backups.open_for_copies.serve(instance, attempt, asked).await;
        check().and(answer.map_err(|why| format!("{why:#}")))
    };
    serve.await.map_err(|why| (StatusCode::CONFLICT, why)).into_response()
}

/// Confirms to the controller that this node has applied a change of tokens.
async fn applied(State(internal): State<Internal>, Json(revision): Json<u64>) -> StatusCode {
    if internal.backend.has_applied(revision).await { StatusCode::NO_CONTENT } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// Makes an admin token for the holder of a node's key, who is root on that host.
async fn recover_access(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(token): Json<Presented>,
) -> Response {
    let Some(node) = connection.peer else { return forbidden() };
    match internal.backend.recover_access(node, token).await {
        Ok(recovered) => Json(recovered).into_response(),
        Err(why @ (Rejected::Refused(_) | Rejected::Invalid { .. } | Rejected::Conflict { .. })) => {
            (StatusCode::CONFLICT, why.to_string()).into_response()
        }
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response(),
    }
}

/// Cuts a node off for a short time, because an operator is about to lock it out. The record then makes the cut final.
async fn cut(State(internal): State<Internal>, Path(node): Path<pgstead_types::NodeId>) -> StatusCode {
    if node != internal.consensus.node() {
        tracing::warn!(%node, "cutting a compromised node off");
        internal.peers.keys().cut_for(node, crate::admin_requests::lock_out::PROVISIONAL_CUT);
    }
    StatusCode::NO_CONTENT
}

/// Gets a node's key and addresses for the mesh recorded, and tells it those of the others.
async fn mesh_offer(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(offered): Json<mesh::Offered>,
) -> Response {
    let Some(caller) = connection.peer else { return forbidden() };
    Json(internal.backend.mesh.answer(caller, offered).await).into_response()
}

async fn mesh_state(State(internal): State<Internal>, Json(asked): Json<StateAsked>) -> Response {
    Json(internal.backend.mesh.own_state(asked).await).into_response()
}

/// Returns the client sessions of a member on this node.
async fn sessions(State(internal): State<Internal>, Path(member): Path<MemberId>) -> Response {
    match internal.instances.sessions(member).await {
        Ok(seen) => Json(seen).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why).into_response(),
    }
}

/// Lists the hot blocks of a leader on this node, for a warm standby.
async fn hot_blocks(
    State(internal): State<Internal>,
    Json((member, known)): Json<(MemberId, Option<u64>)>,
) -> Response {
    let hot = async { internal.instances.get(member)?.hot_blocks(known).await.map_err(|error| error.to_string()) };
    hot.await.map(Json).map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why)).into_response()
}

/// Lists the followers' slots of a member on this node.
async fn followers(State(internal): State<Internal>, Json(member): Json<MemberId>) -> Response {
    let seen = async { internal.instances.get(member)?.observe_followers().await.map_err(|error| error.to_string()) };
    seen.await.map(Json).map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why)).into_response()
}

/// Lists or cancels the queries of a member on this node.
async fn queries(
    State(internal): State<Internal>,
    Path(member): Path<MemberId>,
    Json(asked): Json<crate::admin_requests::queries::Asked>,
) -> Response {
    match crate::admin_requests::queries::answer(&internal.instances, member, asked).await {
        Ok(answer) => Json(answer).into_response(),
        Err(why) => (StatusCode::CONFLICT, why).into_response(),
    }
}

/// Does the part of a link's work that needs a member's own host.
async fn link(
    State(internal): State<Internal>,
    Path(member): Path<MemberId>,
    Json(asked): Json<crate::admin_requests::links::on_member::Asked>,
) -> Response {
    match crate::admin_requests::links::on_member::answer(&internal.instances, member, asked).await {
        Ok(answer) => Json(answer).into_response(),
        Err(why) => (StatusCode::CONFLICT, why).into_response(),
    }
}

/// Returns a cluster's sessions at this node's gateway.
async fn gateway_sessions(State(internal): State<Internal>, Path(cluster): Path<ClusterId>) -> Response {
    Json(internal.backend.gateway.list_sessions(cluster).await).into_response()
}

/// Ends a session at this node's gateway, at an operator's request, which the controller forwards.
async fn end_session(State(internal): State<Internal>, Path((cluster, id)): Path<(ClusterId, u32)>) -> Response {
    Json(internal.backend.gateway.end_session(cluster, id).await).into_response()
}

/// Cancels a query for an operator, if this node's gateway has its session.
async fn cancel_backend(
    State(internal): State<Internal>,
    Path((cluster, member, pid)): Path<(ClusterId, MemberId, u32)>,
) -> Response {
    Json(internal.backend.gateway.cancel_backend(cluster, member, pid).await).into_response()
}

/// Runs an operator's request about roles and databases on the leader's Postgres. The controller forwards the request.
async fn objects(
    State(internal): State<Internal>,
    Path(member): Path<MemberId>,
    Json(asked): Json<ObjectsAsked>,
) -> Response {
    match internal.instances.objects(member, &asked).await {
        Ok(answer) => Json(answer).into_response(),
        Err(why) => (StatusCode::CONFLICT, why).into_response(),
    }
}

/// Removes an orphaned volume at an operator's request, which the controller forwards.
async fn remove_volume(State(internal): State<Internal>, Path(volume): Path<VolumeId>) -> Response {
    match internal.storage.remove(volume).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(why @ RemoveError::NoOrphan(_)) => (StatusCode::NOT_FOUND, why.to_string()).into_response(),
        Err(why) => (StatusCode::CONFLICT, crate::error_chain::chain(&why)).into_response(),
    }
}

/// Takes a snapshot of a member on this node at an operator's request, which the controller forwards.
async fn snapshot(State(internal): State<Internal>, Json(asked): Json<SnapshotRequest>) -> Response {
    match internal.storage.snapshot(asked).await {
        Ok(snapshot) => Json(snapshot).into_response(),
        Err(why) => (StatusCode::CONFLICT, crate::error_chain::chain(&why)).into_response(),
    }
}

/// Tells the controller whether Postgres on this node would start with the given settings.
async fn check_settings(State(internal): State<Internal>, Json(asked): Json<SettingsQuestion>) -> Response {
    match internal.settings.check(&asked).await {
        Ok(answer) => Json(answer).into_response(),
        Err(why) => (StatusCode::CONFLICT, why).into_response(),
    }
}

async fn check_source(State(internal): State<Internal>, Json(asked): Json<SourceQuestion>) -> Response {
    internal.settings.check_source(&asked).await.map(Json).map_err(|why| (StatusCode::CONFLICT, why)).into_response()
}

async fn standby_minimums(State(internal): State<Internal>, Path(member): Path<MemberId>) -> Response {
    internal
        .instances
        .standby_minimums(member)
        .await
        .map(Json)
        .map_err(|why| (StatusCode::CONFLICT, why))
        .into_response()
}

async fn runtime_change(State(internal): State<Internal>, Json(asked): Json<runtime_change::Question>) -> Response {
    internal
        .backend
        .answer_about_runtime(asked)
        .await
        .map(Json)
        .map_err(|why| (StatusCode::CONFLICT, why))
        .into_response()
}

async fn minor_versions(
    State(internal): State<Internal>,
    Json(asked): Json<minor_upgrade::hosts::Question>,
) -> Response {
    internal.backend.answer_minor(asked).await.map(Json).map_err(|why| (StatusCode::CONFLICT, why)).into_response()
}

/// Records the events of the audit that have waited on another node's disk.
async fn deferred_events(State(internal): State<Internal>, Json(events): Json<Vec<DeferredEvent>>) -> Response {
    match internal.audit.record_deferred(events).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response(),
    }
}

/// Sends events to a node whose journal has a gap.
async fn journal(State(internal): State<Internal>, Json(wanted): Json<std::ops::Range<u64>>) -> Response {
    match internal.audit.read(wanted, None).await {
        Ok(events) => Json(events).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response(),
    }
}

async fn history_question(State(internal): State<Internal>, Json(question): Json<Question>) -> Response {
    match internal.backend.history.answer(question).await {
        Ok(answer) => Json(answer).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response(),
    }
}

async fn history_parcel(State(internal): State<Internal>, Json(parcel): Json<history::Parcel>) -> StatusCode {
    internal.backend.history.receive(parcel).await;
    StatusCode::NO_CONTENT
}

async fn backup_call(State(internal): State<Internal>, Json(call): Json<peer_requests::Call>) -> Response {
    backups::serve(&internal.backups, call)
        .await
        .map_err(|why| (StatusCode::CONFLICT, format!("{why:#}")))
        .into_response()
}

async fn remove_snapshot(State(internal): State<Internal>, Path(snapshot): Path<SnapshotId>) -> Response {
    match internal.storage.remove_snapshot(snapshot).await {
        Ok(true) => StatusCode::NO_CONTENT.into_response(),
        Ok(false) => StatusCode::NOT_FOUND.into_response(),
        Err(why) => (StatusCode::CONFLICT, crate::error_chain::chain(&why)).into_response(),
    }
}

/// Records a node's new address. Only older daemons call this route, because they do not know `/internal/greeting`.
async fn node(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(node): Json<NodeRecord>,
) -> Response {
    if !is_from(&connection, node.id) {
        return forbidden();
    }
    match record_node(&internal, node).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(refused) => refused.into_response(),
    }
}

/// Receives a node's announcement of its address. Any node accepts it and uses the new address at once, because without each other the two
/// nodes may have no quorum to record it. The controller also records it.
async fn greeting(
    State(internal): State<Internal>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(node): Json<NodeRecord>,
) -> Response {
    if !is_from(&connection, node.id) {
        return forbidden();
    }
    let (consensus, peers) = (&internal.consensus, &internal.peers);
    let record = consensus.record();
    if let Some(other) = address_check::taken_by(consensus.node(), peers, &record, node.id, &node.host, node.port).await
    {
        return (StatusCode::CONFLICT, other).into_response();
    }
    let recorded = record.nodes.get(&node.id).map(PeerAddress::from);
    let in_raft = consensus.membership().addresses.remove(&node.id);
    let in_raft = in_raft.map(|at| PeerAddress { node: node.id, host: at.host, port: at.port });
    peers.note_moved(PeerAddress::from(&node), recorded.into_iter().chain(in_raft));
    let leadership = consensus.leadership();
    if !leadership.am_leader {
        let controller = leadership.leader.and_then(|leader| record.nodes.get(&leader));
        let controller = controller.map(|node| peers.present(&PeerAddress::from(node)));
        return Json(Greeted { recorded: false, controller }).into_response();
    }
    match record_node(&internal, node).await {
        Ok(()) => Json(Greeted { recorded: true, controller: None }).into_response(),
        Err(refused) => refused.into_response(),
    }
}

async fn record_node(internal: &Internal, mut node: NodeRecord) -> Result<(), (StatusCode, String)> {
    // Keep the recorded join time. A node that has not received the record yet does not know it.
    if let Some(held) = internal.consensus.record().nodes.get(&node.id) {
        node.joined_at = held.joined_at;
    }
    let command = Command::UpdateNode { at: WallTime::now(), node };
    match internal.consensus.propose(command, Duration::from_secs(4)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(refusal)) => Err((StatusCode::CONFLICT, refusal.to_string())),
        Err(why) => Err((StatusCode::SERVICE_UNAVAILABLE, why.to_string())),
    }
}
