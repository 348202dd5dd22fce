//! The HTTP routes under `/internal` that nodes call on each other: Raft messages, reports, streams, and the handlers of the typed
//! calls. The caller must present a node's certificate.

use crate::admin_requests::links::on_member;
use crate::admin_requests::node_backend::{NodeBackend, REMOVE_ORPHAN, REMOVE_SNAPSHOT, SNAPSHOT};
use crate::admin_requests::sources::promote;
use crate::admin_requests::{
    access_tokens, gateway_sessions, leader_changes, lock_out, maintenance, minor_upgrade, objects, queries,
    runtime_change, sleep,
};
use crate::backups::{self, carrier, peer_requests, resumed_copy, table_recovery};
use crate::controller::ReportRefused;
use crate::controller::signs_of_life::{LISTEN, Listener};
use crate::error_chain::chain;
use crate::images::{self, LayerRequest};
use crate::lease::{REFUSE_ELECTIONS, RefusalQueues};
use crate::member::settings_check::{CHECK_SETTINGS, CHECK_SOURCE};
use crate::member::{copy_rate, fetch_delta, fetch_wal, followers, near_copy, own_archive, timeline_start, warm_cache};
use crate::member_state::latest_reports::Reports;
use crate::network::address_check::{self, Greeted};
use crate::network::callers::{self, Caller, forbidden};
use crate::network::calls::{Declined, Handlers, Incoming, Raw};
use crate::network::json_body::{self, Json};
use crate::network::key_list::{KeyList, NotAPeer};
use crate::network::peers::{MEDIAN_CLOCK, NO_QUORUM, PeerAddress};
use crate::network::server::Connection;
use crate::network::{keepers, own_address, report_lines};
use crate::reporting::renewer::RENEW;
use crate::storage::RemoveError;
use crate::workers::take_reports;
use crate::{audit, history, mesh};
use axum::body::{Body, Bytes};
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use pgstead_api::Rejected;
use pgstead_consensus::{Consensus, RaftCall, RaftRpc, TokioRuntime};
use pgstead_types::record::{Command, NodeRecord, excerpt};
use pgstead_types::report::NodeReport;
use pgstead_types::report::update::{ReportUpdate, UPDATE_PATH};
use pgstead_types::{ClusterId, MemberId, NodeId, Tick, WallTime};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a member gets to answer a leader's request to refuse elections. The leader would not wait much longer.
const REFUSAL_TIME_MAX: Duration = Duration::from_millis(1200);

pub struct Internal {
    pub fan_out: crate::workers::fan_out::FanOut,
    pub backend: NodeBackend,
    pub reports: Reports,
    pub listener: Listener,
    pub refusal_requests: RefusalQueues,
}

impl Internal {
    /// The node that hosts a member.
    fn host_of(&self, cluster: ClusterId, member: MemberId) -> Option<NodeId> {
        Some(self.backend.consensus.record().clusters.get(&cluster)?.members.get(&member)?.node)
    }
}

pub fn router(internal: Internal) -> Router {
    let keys = (internal.backend.consensus.clone(), internal.backend.peers.keys().clone());
    let internal = Arc::new(internal);
    let calls = for_operators(among_members(among_nodes(Handlers::new(internal.clone()))));
    Router::new()
        .route("/internal/raft", post(raft))
        .route("/internal/report", post(report))
        .route(UPDATE_PATH, post(update))
        .route(report_lines::PATH, post(updates))
        .route(excerpt::PATH, post(subscribe))
        .route(images::PATH, post(image_layer))
        .with_state(internal)
        .merge(calls.router)
        .route_layer(axum::middleware::from_fn_with_state(keys, nodes_only))
}

/// The calls with which the daemons keep the deployment together.
fn among_nodes(handlers: Handlers<Internal>) -> Handlers<Internal> {
    handlers
        .on(own_address::GREET, greeting)
        .on(own_address::RECORD_NODE, |node, call, announced| async move {
            call.only_from(Some(announced.id))?;
            record_node(&node.backend, announced).await
        })
        .on(RENEW, |node, call, ()| async move { Ok(node.backend.controller.lease(call.caller).await) })
        .on(LISTEN, |node, call, question| async move { node.listener.answer(call.caller, question).await })
        .on(keepers::SIGN, |node, call, asked| async move {
            let now = node.backend.peers.clock().now();
            let signed = keepers::sign(&node.backend.consensus.record(), call.caller, &asked, now);
            Ok(Raw(signed.map_err(|why| format!("{why:#}"))?.into_bytes()))
        })
        .on(lock_out::CUT, |node, call, ()| async move {
            let cut: NodeId = call.id("node")?;
            if cut != node.backend.consensus.node() {
                tracing::warn!(node = %cut, "cutting a compromised node off");
                node.backend.peers.keys().cut_for(cut, lock_out::PROVISIONAL_CUT);
            }
            Ok(())
        })
        .on(access_tokens::APPLIED, |node, _, revision| async move {
            node.backend
                .has_applied(revision)
                .await
                .then_some(())
                .ok_or_else(|| Declined::unavailable("not applied yet"))
        })
        // The holder of a node's key is root on that host.
        .on(access_tokens::RECOVER, |node, call, token| async move {
            node.backend.recover_access(call.caller, token).await.map_err(|why| match why {
                Rejected::Refused(_) | Rejected::Invalid { .. } | Rejected::Conflict { .. } => {
                    Declined::from(why.to_string())
                }
                _ => Declined::unavailable(why),
            })
        })
        .on(audit::DELIVER, |node, _, events| async move {
            node.backend.audit.record_deferred(events).await.map_err(Declined::unavailable)
        })
        .on(audit::READ_JOURNAL, |node, _, wanted| async move {
            node.backend.audit.read(wanted, None).await.map_err(Declined::unavailable)
        })
        .on(history::ASK, |node, _, question| async move {
            node.backend.history.answer(question).await.map_err(Declined::unavailable)
        })
        .on(history::SEND, |node, _, parcel| async move {
            node.backend.history.receive(parcel).await;
            Ok(())
        })
        .on(mesh::OFFER, |node, call, offered| async move { Ok(node.backend.mesh.answer(call.caller, offered).await) })
        .on(mesh::STATE, |node, _, asked| async move { Ok(node.backend.mesh.own_state(asked).await) })
        .on(maintenance::SHUT_DOWN, |node, call, ()| async move {
            node.backend.shut_down(call.caller).await.map_err(Declined::unavailable)
        })
        .on(sleep::WAKE, |node, _, asked| async move {
            Ok(node.backend.ask_wake(asked).await.map_err(|why| why.to_string())?)
        })
        .on(peer_requests::ASK, |node, _, asked| async move {
            Ok(Raw(backups::serve(&node.backend.backups, asked).await.map_err(peer_requests::declined)?))
        })
}

/// The calls of one member's node to another's. Only the node of a member may ask for its cluster's data.
fn among_members(handlers: Handlers<Internal>) -> Handlers<Internal> {
    handlers
        .on(REFUSE_ELECTIONS, |node, call, asked| async move {
            call.only_from(node.host_of(asked.cluster, asked.leader.member))?;
            Ok(node.refusal_requests.ask(asked, REFUSAL_TIME_MAX).await)
        })
        .on(fetch_wal::FETCH, wal_segment)
        .on(fetch_delta::FETCH, |node, call, asked| async move {
            call.only_from(node.host_of(asked.cluster, asked.head).and(node.host_of(asked.cluster, asked.standby)))?;
            fetch_delta::read_part(&node.backend.instances, asked).await.map(Raw).map_err(Declined::not_found)
        })
        .on(timeline_start::FETCH, |node, call, asked| async move {
            call.only_from(node.host_of(asked.cluster, asked.standby.member))?;
            timeline_start::serve(&asked, &node.backend.instances).await
        })
        .on(near_copy::ADMIT, |node, call, asked| async move {
            call.only_from(node.host_of(asked.cluster, asked.copier.member))?;
            let cluster = || node.backend.consensus.record().clusters.get(&asked.cluster).cloned();
            Ok(near_copy::serve(&asked, cluster, &node.backend.instances, &node.reports).await.map_err(String::from)?)
        })
        .on(copy_rate::ASK, |node, _, leader| async move {
            let capacity = node.backend.usage.for_report().capacity;
            Ok(copy_rate::Allowance::of(node.reports.get(leader).as_ref(), [capacity.disk_rate, capacity.network_rate]))
        })
        .on(resumed_copy::ASK, pages)
        .on(table_recovery::TELL, |node, call, (recovery, step)| async move {
            node.backend.take_recovery_step(&call, recovery, step).await
        })
        .on(carrier::MATCH, |node, _, asked| {
            carrier::answer(node.backend.backups.nodes.clone(), node.backend.instances.clone(), asked)
        })
        .on(warm_cache::HOT_BLOCKS, |node, _, (member, known)| async move {
            let instance = node.backend.instances.get(member).map_err(Declined::unavailable)?;
            instance.hot_blocks(known).await.map_err(Declined::unavailable)
        })
        .on(followers::LIST, |node, _, member| async move {
            let instance = node.backend.instances.get(member).map_err(Declined::unavailable)?;
            instance.observe_followers().await.map_err(Declined::unavailable)
        })
        .on(own_archive::SEGMENT, |node, call, asked| async move {
            call.only_from(node.host_of(asked.cluster, asked.leader).and(node.host_of(asked.cluster, asked.standby)))?;
            node.backend.instances.segment(asked.leader, &asked.segment).await.map(Raw).map_err(Declined::not_found)
        })
        .on(own_archive::PROGRESS, |node, _, member| async move {
            let instance = node.backend.instances.get(member).map_err(Declined::unavailable)?;
            instance.archive_progress().await.map_err(Declined::unavailable)
        })
}

/// The parts of operators' requests that need this host. The controller passes them on.
fn for_operators(handlers: Handlers<Internal>) -> Handlers<Internal> {
    handlers
        .on(leader_changes::SESSIONS, |node, call, ()| async move {
            let member = call.id("member")?;
            node.backend.instances.sessions(member).await.map_err(Declined::unavailable)
        })
        .on(objects::OBJECTS, |node, call, asked| async move {
            Ok(node.backend.instances.objects(call.id("member")?, &asked).await?)
        })
        .on(queries::ASK, |node, call, asked| async move {
            Ok(queries::answer(&node.backend.instances, call.id("member")?, asked).await?)
        })
        .on(on_member::ASK, |node, call, asked| async move {
            Ok(on_member::answer(&node.backend.instances, call.id("member")?, asked).await?)
        })
        .on(promote::MINIMUMS, |node, call, ()| async move {
            Ok(node.backend.instances.standby_minimums(call.id("member")?).await?)
        })
        .on(gateway_sessions::LIST, |node, call, ()| async move {
            Ok(node.backend.gateway.list_sessions(call.id("cluster")?).await)
        })
        .on(gateway_sessions::END, |node, call, ()| async move {
            Ok(node.backend.gateway.end_session(call.id("cluster")?, call.id("session")?).await)
        })
        .on(gateway_sessions::CANCEL, |node, call, ()| async move {
            Ok(node.backend.gateway.cancel_backend(call.id("cluster")?, call.id("member")?, call.id("pid")?).await)
        })
        .on(SNAPSHOT, |node, _, asked| async move {
            Ok(node.backend.storage.snapshot(asked).await.map_err(|why| chain(&why))?)
        })
        .on(REMOVE_SNAPSHOT, |node, call, ()| async move {
            let removed =
                node.backend.storage.remove_snapshot(call.id("snapshot")?).await.map_err(|why| chain(&why))?;
            removed.then_some(()).ok_or_else(|| Declined::not_found("this node has no such snapshot"))
        })
        .on(REMOVE_ORPHAN, |node, call, ()| async move {
            node.backend.storage.remove(call.id("volume")?).await.map_err(|why| match why {
                RemoveError::NoOrphan(_) => Declined::not_found(why),
                _ => Declined::from(chain(&why)),
            })
        })
        .on(CHECK_SETTINGS, |node, _, asked| async move { node.backend.settings.check(&asked).await })
        .on(CHECK_SOURCE, |node, _, asked| async move { Ok(node.backend.settings.check_source(&asked).await?) })
        .on(minor_upgrade::hosts::ASK, |node, _, asked| async move { Ok(node.backend.answer_minor(asked).await?) })
        .on(runtime_change::ASK, |node, _, asked| async move { Ok(node.backend.answer_about_runtime(asked).await?) })
}

/// Rejects callers that the key list does not accept as a node, before the request's body is read. An accepted node may be missing from
/// the record: this node's record may be stale, and the current Raft leader must be able to reach it.
async fn nodes_only(
    State((consensus, keys)): State<(Consensus<TokioRuntime>, KeyList)>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(connection) = request.extensions().get::<Arc<Connection>>().cloned() else { return forbidden() };
    // The key list follows the record a moment later.
    let is_removed = connection.peer.is_some_and(|node| consensus.record().removed_nodes.contains(&node));
    match (if is_removed { Some(NotAPeer::Removed) } else { connection.refusal(&keys) }, connection.peer) {
        (Some(why), _) => return callers::refused(why),
        (None, Some(node)) => request.extensions_mut().insert(Caller(node)),
        (None, None) => return forbidden(),
    };
    next.run(request).await
}

async fn subscribe(
    State(internal): State<Arc<Internal>>,
    Extension(Caller(node)): Extension<Caller>,
    Json(asked): Json<excerpt::Subscription>,
) -> Response {
    internal.fan_out.serve(node, asked)
}

async fn image_layer(State(internal): State<Arc<Internal>>, Json(request): Json<LayerRequest>) -> Response {
    internal.backend.images.serve(request)
}

/// A node may send Raft messages and reports only in its own name.
async fn raft(
    State(internal): State<Arc<Internal>>,
    Extension(connection): Extension<Arc<Connection>>,
    Json(rpc): Json<RaftRpc>,
) -> Response {
    if connection.peer != Some(rpc.from) {
        return forbidden();
    }
    connection.raft.store(true, Ordering::Relaxed);
    if matches!(rpc.call, RaftCall::Append { .. }) {
        internal.backend.peers.pulses().note_controller(rpc.from, Tick::now());
    }
    Json(internal.backend.consensus.handle(rpc).await).into_response()
}

#[derive(serde::Deserialize)]
struct ReportQuery {
    /// Whether the reporting node asks for a lease in the response to its report.
    #[serde(default)]
    lease: bool,
}

/// Takes a whole report. Nodes send these until every daemon knows [`UPDATE_PATH`].
async fn report(
    State(internal): State<Arc<Internal>>,
    Extension(connection): Extension<Arc<Connection>>,
    Query(query): Query<ReportQuery>,
    Json(report): Json<NodeReport>,
) -> Response {
    take_update(&internal, &connection, query, ReportUpdate::whole(report)).await
}

async fn updates(
    State(internal): State<Arc<Internal>>,
    Extension(connection): Extension<Arc<Connection>>,
    reports: Body,
) -> Response {
    Response::new(take_reports::serve(internal.backend.clone(), connection, reports))
}

async fn update(
    State(internal): State<Arc<Internal>>,
    Extension(connection): Extension<Arc<Connection>>,
    Query(query): Query<ReportQuery>,
    json: Bytes,
) -> Response {
    match take_reports::parse(&json).await {
        Ok(update) => take_update(&internal, &connection, query, update).await,
        Err(error) => json_body::refusal(&error),
    }
}

async fn take_update(
    internal: &Internal,
    connection: &Connection,
    query: ReportQuery,
    update: ReportUpdate,
) -> Response {
    let Some(node) = take_reports::admit(connection, &update) else { return forbidden() };
    let grant = match internal.backend.controller.receive(node, update, connection.id) {
        Ok(()) if query.lease => internal.backend.controller.lease(node).await,
        Ok(()) => None,
        Err(why @ ReportRefused::NotController) => {
            return (StatusCode::MISDIRECTED_REQUEST, why.to_string()).into_response();
        }
        Err(why @ ReportRefused::NeedsWhole(_)) => return (StatusCode::CONFLICT, why.to_string()).into_response(),
    };
    // The report is accepted even if the Raft quorum did not confirm the lease in time.
    let mut answer = grant.map_or_else(|| StatusCode::NO_CONTENT.into_response(), |grant| Json(grant).into_response());
    if let Some(why) = internal.backend.reachability.no_quorum().and_then(|why| http::HeaderValue::try_from(why).ok()) {
        answer.headers_mut().insert(NO_QUORUM, why);
    }
    if let Some(median) = internal.backend.peers.clock().median() {
        answer.headers_mut().insert(MEDIAN_CLOCK, median.0.into());
    }
    answer
}

/// Sends a WAL segment to the member that the record has ordered to fetch it in the current election. The segment cannot change during the
/// read, because the local member has promised and receives no WAL.
async fn wal_segment(
    node: Arc<Internal>,
    call: Incoming,
    asked: fetch_wal::WalSegmentRequest,
) -> Result<Raw, Declined> {
    let record = node.backend.consensus.record();
    let fetch = record.clusters.get(&asked.cluster).and_then(|cluster| cluster.fetch());
    let fetch = fetch.filter(|fetch| fetch.epoch == asked.epoch);
    let fetch = fetch.ok_or_else(|| format!("this node knows of no WAL to fetch in epoch {}", asked.epoch))?;
    call.only_from(node.host_of(asked.cluster, fetch.to.member))?;
    node.backend.instances.segment(fetch.from.member, &asked.segment).await.map(Raw).map_err(Declined::not_found)
}

/// Serves a copy that resumes. Like a stream, it ends with its epoch.
async fn pages(
    node: Arc<Internal>,
    call: Incoming,
    (attempt, asked): (resumed_copy::Attempt, resumed_copy::Asked),
) -> Result<Raw, Declined> {
    call.only_from(node.host_of(attempt.cluster, attempt.copier))?;
    let check = || {
        let record = node.backend.consensus.record();
        let cluster = record.clusters.get(&attempt.cluster).filter(|cluster| cluster.epoch == attempt.epoch);
        let is_source = cluster.is_some_and(|cluster| cluster.members.contains_key(&attempt.source.member));
        is_source.then_some(()).ok_or_else(|| "the source is in another epoch".to_string())
    };
    let instance = check().and_then(|()| node.backend.instances.get(attempt.source.member))?;
    let answer = node.backend.backups.open_for_copies.serve(instance, attempt, asked).await;
    Ok(Raw(check().and(answer.map_err(|why| format!("{why:#}")))?))
}

/// Receives a node's announcement of its address. Any node accepts it and uses the new address at once, because without each other the two
/// nodes may have no quorum to record it. The controller also records it.
async fn greeting(internal: Arc<Internal>, call: Incoming, node: NodeRecord) -> Result<Greeted, Declined> {
    call.only_from(Some(node.id))?;
    let (consensus, peers) = (&internal.backend.consensus, &internal.backend.peers);
    let record = consensus.record();
    if let Some(other) = address_check::taken_by(consensus.node(), peers, &record, node.id, &node.host, node.port).await
    {
        return Err(other.into());
    }
    let recorded = record.nodes.get(&node.id).map(PeerAddress::from);
    let in_raft = consensus.membership().addresses.remove(&node.id);
    let in_raft = in_raft.map(|at| PeerAddress { node: node.id, host: at.host, port: at.port });
    peers.note_moved(PeerAddress::from(&node), recorded.into_iter().chain(in_raft));
    let leadership = consensus.leadership();
    if !leadership.am_leader {
        let controller = leadership.leader.and_then(|leader| record.nodes.get(&leader));
        let controller = controller.map(|node| peers.present(&PeerAddress::from(node)));
        return Ok(Greeted { recorded: false, controller });
    }
    record_node(&internal.backend, node).await.map(|()| Greeted { recorded: true, controller: None })
}

async fn record_node(backend: &NodeBackend, mut node: NodeRecord) -> Result<(), Declined> {
    // Keep the recorded join time. A node that has not received the record yet does not know it.
    if let Some(held) = backend.consensus.record().nodes.get(&node.id) {
        node.joined_at = held.joined_at;
    }
    let command = Command::UpdateNode { at: WallTime::now(), node };
    let applied = backend.consensus.propose(command, Duration::from_secs(4)).await.map_err(Declined::unavailable)?;
    applied.map(drop).map_err(|refusal| refusal.to_string().into())
}
