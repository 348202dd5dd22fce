//! Answers the health checks of load balancers, over plain HTTP. A check never wakes a cluster. `docs/connect/balancers.md` has the paths.

use crate::addresses::Unfit;
use crate::protocol::proxy_header;
use crate::replicas::RoleChecks;
use crate::routing_table::{Access, Cluster, RouteTable};
use crate::shared::Shared;
use crate::tunnel::choice::{calc_goal, other_gateways};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::routes::Endpoint;
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{Bytes as WalBytes, ClusterId, Lsn};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// hyper's least buffer. It bounds the head of a request.
const HEAD_BYTES_MAX: usize = 8192;
/// A frozen leader must not make the checks of all standbys time out.
const LEADER_PATIENCE: Duration = Duration::from_millis(500);
const PATHS: &str =
    "expected /CLUSTER/ and one of writes, reads, primary, replica and read-only, with no parameter but lag=100MB";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Asked {
    /// Whether this gateway can serve a client of that port.
    Gateway(Access),
    /// Patroni's question: whether this host runs the leader, a standby, or either.
    Host { leader: bool, standby: bool, lag_max: Option<WalBytes> },
}

/// The text for status 200, or for 503.
type Verdict = Result<&'static str, &'static str>;

pub struct Checks {
    pub shared: Arc<Shared>,
    pub roles: Arc<RoleChecks>,
    /// For each address of this gateway, whether it accepts connections.
    pub listening: watch::Receiver<BTreeMap<String, Result<(), String>>>,
}

/// Answers one request, within the deadline of a client's start-up.
pub async fn serve(checks: Checks, mut stream: TcpStream, from: SocketAddr) {
    let (is_proxy, deadline) =
        (checks.shared.routes.borrow().is_proxy(from.ip()), checks.shared.options.startup_deadline);
    let checks = Arc::new(checks);
    let service = service_fn(move |request: Request<Incoming>| {
        let checks = checks.clone();
        async move {
            let (head, _) = request.into_parts();
            let (status, text) = checks.answer(&head.method, &head.uri).await;
            let mut response = Response::new(Full::new(Bytes::from(format!("{text}\n"))));
            *response.status_mut() = status;
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            Ok::<_, !>(response)
        }
    });
    let serving = async move {
        // Some balancers send the header with their checks, and others do not.
        if !is_proxy || proxy_header::read(&mut stream).await.is_ok() {
            let mut server = http1::Builder::new();
            server.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
            let _ = server.serve_connection(TokioIo::new(stream), service).await;
        }
    };
    let _ = tokio::time::timeout(deadline, serving).await;
}

/// The cluster's name, if the path has one, and the question.
fn parse(uri: &Uri) -> Option<(Option<&str>, Asked)> {
    let path = uri.path().strip_prefix('/')?;
    let lag_max = match uri.query() {
        Some(query) => Some(parse_lag(query.strip_prefix("lag=")?)?),
        None => None,
    };
    let (name, word) = path.split_once('/').map_or((None, path), |(name, word)| (Some(name), word));
    let asked = match word {
        "writes" if lag_max.is_none() => Asked::Gateway(Access::ReadWrite),
        "reads" if lag_max.is_none() => Asked::Gateway(Access::ReadOnly),
        "" | "primary" | "master" | "leader" | "read-write" => {
            Asked::Host { leader: true, standby: false, lag_max: None }
        }
        "replica" | "async" | "asynchronous" => Asked::Host { leader: false, standby: true, lag_max },
        "read-only" => Asked::Host { leader: true, standby: true, lag_max },
        "health" => Asked::Host { leader: true, standby: true, lag_max: None },
        _ => return None,
    };
    Some((name, asked))
}

/// Patroni takes a number of bytes, or a size with one of Postgres' units.
fn parse_lag(text: &str) -> Option<WalBytes> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    let power = ["B", "kB", "MB", "GB", "TB"].iter().position(|known| *known == unit || unit.is_empty())?;
    Some(WalBytes((number.parse::<f64>().ok()? * (1_u64 << (10 * power)) as f64) as u64))
}

impl Checks {
    async fn answer(&self, method: &Method, uri: &Uri) -> (StatusCode, &'static str) {
        if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(method) {
            return (StatusCode::METHOD_NOT_ALLOWED, "expected GET, HEAD or OPTIONS");
        }
        let Some((name, asked)) = parse(uri) else { return (StatusCode::NOT_FOUND, PATHS) };
        let table = self.shared.routes.borrow().clone();
        let directory = &table.network.directory;
        let Some(name) = name.or(directory.settings.balancer.as_ref().and_then(|set| set.cluster.as_deref())) else {
            return (
                StatusCode::NOT_FOUND,
                "the path names no cluster; use /CLUSTER/writes, or `pgstead balancer enable --cluster`",
            );
        };
        let Some((id, listed)) =
            directory.cluster_named(name).filter(|(_, listed)| listed.on_edges || !table.is_edge())
        else {
            return (StatusCode::NOT_FOUND, "this gateway serves no cluster of that name");
        };
        let verdict = match asked {
            Asked::Gateway(access) => self.judge_gateway(&table, id, listed, access).await,
            Asked::Host { leader, standby, lag_max } => {
                self.judge_host(&table, id, listed, (leader, standby), lag_max).await
            }
        };
        verdict.map_or_else(|why| (StatusCode::SERVICE_UNAVAILABLE, why), |text| (StatusCode::OK, text))
    }

    async fn judge_gateway(
        &self,
        table: &RouteTable,
        id: ClusterId,
        listed: &DirectoryCluster,
        access: Access,
    ) -> Verdict {
        let (network, cluster) = (&table.network, table.clusters.get(&id));
        if listed.closed.is_some() || cluster.is_some_and(|cluster| cluster.closed(access).is_some()) {
            return Err("the cluster refuses the clients of this port");
        }
        let own = if access == Access::ReadWrite { listed.read_write_port } else { listed.read_only_port };
        let port = listed.has_own_ports().then_some(own).or(network.directory.settings.shared_port);
        if port.is_none_or(|port| self.listening.borrow().get(&network.listen_address(port)) != Some(&Ok(()))) {
            return Err("this gateway does not listen on the cluster's port");
        }
        let stays = |node: &DirectoryNode| !node.is_away && !node.is_draining && !node.is_edge;
        if network.own_node().is_some_and(|own| own.is_away) && network.directory.nodes.values().any(stays) {
            return Err("this host is in maintenance, or shuts down");
        }
        let has_daemon = self.shared.addresses.has_daemon();
        match self.shared.addresses.trouble(network) {
            Some(Unfit::Drained) => return Err("this host is being drained"),
            // A leader on this side of the cut answers, but cannot commit.
            Some(Unfit::CutOff) if access == Access::ReadWrite => return Err("this host is cut off from the others"),
            _ => {}
        }
        if listed.sleeps {
            let may_wake = has_daemon && !network.lines.misses_most_voters;
            return if may_wake {
                Ok("the cluster sleeps, and a login wakes it")
            } else {
                Err("this host cannot wake the cluster now")
            };
        }
        if let Some(cluster) = cluster.filter(|cluster| !cluster.needs_detour(access)) {
            let standbys = cluster.staying_standbys().filter(|_| access == Access::ReadOnly);
            let verdict = self.ask_any(cluster, cluster.route.leader.iter().chain(standbys).collect(), Lsn(0)).await;
            return match (verdict.is_ok(), access == Access::ReadWrite) {
                (true, true) => Ok("this gateway serves writes"),
                (true, false) => Ok("this gateway serves reads"),
                (false, true) => Err("this gateway reaches no leader"),
                (false, false) => Err("this gateway reaches no member that serves reads"),
            };
        }
        // This gateway passes the clients to another one, and cannot ask a member itself.
        let serves = |node| {
            network.directory.serves(node, listed)
                && !table.cuts.avoids(network, node)
                && !network.lines.unhealthy_gateways.contains(&node)
        };
        match has_daemon && !calc_goal(listed, access).is_empty() && other_gateways(network).any(serves) {
            true => Ok("another gateway serves the clients"),
            false => Err("this gateway knows no other one that serves the clients"),
        }
    }

    async fn judge_host(
        &self,
        table: &RouteTable,
        id: ClusterId,
        listed: &DirectoryCluster,
        wanted: (bool, bool),
        lag_max: Option<WalBytes>,
    ) -> Verdict {
        let runs = |_: &&Arc<Cluster>| listed.closed.is_none() && !listed.sleeps;
        let cluster = table.clusters.get(&id).filter(runs).ok_or("no member of the cluster serves on this host")?;
        let is_cut_off = self.shared.addresses.trouble(&table.network) == Some(Unfit::CutOff);
        let leader = cluster.route.leader.iter().filter(|_| wanted.0 && !is_cut_off);
        let mut members = Vec::from_iter(leader.chain(cluster.staying_standbys().filter(|_| wanted.1)));
        members.retain(|endpoint| listed.members.get(&endpoint.member) == Some(&table.network.here));
        // As in Patroni, a standby does not lag while the leader's position is unknown.
        let mut least = Lsn(0);
        if let Some(lag_max) = lag_max.filter(|_| !members.is_empty())
            && let Some(leader) = cluster.route.leader.as_ref().and_then(|leader| cluster.target_at(leader))
            && let Ok(Some(end)) =
                tokio::time::timeout(LEADER_PATIENCE, self.roles.confirm(cluster.clone(), leader)).await
        {
            least = Lsn(end.0.saturating_sub(lag_max.0));
        }
        self.ask_any(cluster, members, least).await
    }

    /// A member passes only with the WAL up to `least`.
    async fn ask_any(&self, cluster: &Arc<Cluster>, members: Vec<&Endpoint>, least: Lsn) -> Verdict {
        if members.is_empty() {
            return Err("no member has this role now");
        }
        // The members of a cluster from an early release admit no gateway until its certificates are renewed.
        if cluster.signer_from(TrustStage::BothTrusted).is_none() && self.shared.addresses.has_daemon() {
            return Ok("the daemon lists a member");
        }
        let mut answers = FuturesUnordered::new();
        for member in members {
            answers.extend(cluster.target_at(member).map(|target| self.roles.confirm(cluster.clone(), target)));
        }
        let mut why = "no member answers in this role";
        while let Some(position) = answers.next().await {
            match position {
                Some(position) if position >= least => return Ok("a member answers in this role"),
                Some(_) => why = "the standby lags by more than that",
                None => {}
            }
        }
        Err(why)
    }
}
