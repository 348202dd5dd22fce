//! The first steps of every connection, up to its start-up packet. It is a client, a cancel request, or another gateway's tunnel.
//! A client is passed to another gateway here or never, because its TLS must end where it logs in.

use crate::connections::client::{self, Arrived, Begun, Deadline, First, Offer, Refused};
use crate::connections::client_stream::ClientStream;
use crate::connections::sockets;
use crate::connections::transport::Transport;
use crate::login::door::Door;
use crate::login::visitor::Visitor;
use crate::protocol::proxy_header::{self, Origin};
use crate::protocol::startup::CancelKey;
use crate::protocol::wire::Fatal;
use crate::routing_table::{Access, RouteTable};
use crate::shared::Shared;
use crate::shared_port::{NAMELESS, Named, Offered, check_options};
use crate::tls::stream::TlsStream;
use crate::tunnel::choice::{calc_goal, rank_detours, rank_for_edge, rank_serving};
use crate::tunnel::handshake::{self, Hop};
use crate::tunnel::header::Header;
use crate::tunnel::passage::{Passage, dial_first};
use crate::tunnel::probes::host_answers;
use pgstead_types::network::directory::DirectoryCluster;
use pgstead_types::{ClusterId, NodeId};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;

/// The cluster whose port was dialled. `None` for the shared port.
pub type Port = Option<(ClusterId, Access)>;

/// A client that this gateway serves, and that has sent its start-up packet.
pub struct Entered {
    pub stream: ClientStream,
    pub visitor: Visitor,
    /// The cluster's address that the client has dialled, or stands for.
    pub address: String,
    pub cluster: ClusterId,
    pub access: Access,
}

pub enum Outcome {
    Session(Entered),
    Passed(Box<Passage>),
    /// The key, and the connection that stays open until the cancel is delivered.
    Cancel(CancelKey, ClientStream),
    /// A cancel from another gateway.
    ForwardedCancel(CancelKey, Box<TlsStream>),
    Done,
}

pub struct Entrance<'a> {
    pub shared: &'a Shared,
    /// The listening address.
    pub address: String,
    pub port: Port,
    pub from: SocketAddr,
    pub deadline: Deadline,
}

impl Entrance<'_> {
    fn table(&self) -> Arc<RouteTable> {
        self.shared.routes.borrow().clone()
    }

    pub async fn enter(&mut self, mut stream: TcpStream) -> Result<Outcome, Refused> {
        sockets::ensure_alive_checked(&stream, &sockets::SESSION)?;
        let is_proxy = self.shared.routes.borrow().is_proxy(self.from.ip());
        let lacks_header = is_proxy && Box::pin(self.take_proxy_header(&mut stream)).await? == Origin::Unstated;
        let cluster = self.port.and_then(|(id, _)| self.shared.cluster(id));
        let offer = if cluster.is_some_and(|cluster| cluster.tls.is_none()) { Offer::NoTls } else { Offer::Tls };
        match client::begin(stream, offer, &self.deadline).await? {
            // A tunnel and a cancel request need no header, because a certificate or a key proves them.
            First::Client(begun) if lacks_header => Box::pin(self.refuse_without_header(begun)).await,
            First::Client(begun) => self.place(begun).await,
            First::Cancel(key, stream) => Ok(Outcome::Cancel(key, ClientStream::Plain(Transport::Tcp(stream)))),
            // The rare steps are boxed, so that each login's future stays small.
            First::Tunnel(caller, stream) => Box::pin(self.take_tunnel(caller, stream)).await,
        }
    }

    /// Replaces a balancer's address by that of its client.
    async fn take_proxy_header(&mut self, stream: &mut TcpStream) -> Result<Origin, Refused> {
        let read = tokio::time::timeout(self.deadline.left(), proxy_header::read(stream)).await;
        let origin = match read.map_err(std::io::Error::from)? {
            Err(why) if why.kind() == std::io::ErrorKind::InvalidData => {
                return Err(client::tell(stream, Fatal::new("08P01", format!("invalid PROXY header: {why}"))).await);
            }
            other => other?,
        };
        if let Origin::Client(client) = origin {
            self.from = client;
        }
        Ok(origin)
    }

    /// The header is not optional: behind a balancer that sends none, a client could send its own. The client hears why after TLS.
    async fn refuse_without_header(&mut self, begun: Begun<TcpStream>) -> Result<Outcome, Refused> {
        let door = Door { is_shared_port: self.port.is_none(), via: None };
        let text = format!("{} is listed as a balancer, and has sent no PROXY header", self.from.ip().to_canonical());
        let why = Fatal::new("08P01", text)
            .hint("Turn the PROXY protocol on in the balancer, or connect from another address.");
        match self.receive(begun.over(Transport::Tcp), door).await? {
            Outcome::Session(mut entered) => Err(client::tell(&mut entered.stream, why).await),
            cancel => Ok(cancel),
        }
    }

    /// Serves the client here, unless this gateway lacks its cluster or a line is down.
    async fn place(&mut self, mut begun: Begun<TcpStream>) -> Result<Outcome, Refused> {
        let door = Door { is_shared_port: self.port.is_none(), via: None };
        let may_pass = |table: &RouteTable| {
            table.relays() || table.network.lines.peers.keys().any(|node| table.network.lines.is_down(*node))
        };
        if may_pass(&self.table()) {
            begun = match Box::pin(self.try_pass(begun)).await? {
                Ok(passage) => return Ok(Outcome::Passed(passage)),
                Err(begun) => begun,
            };
        }
        self.receive(begun.over(Transport::Tcp), door).await
    }

    /// Gives the client back if this gateway should serve it.
    async fn try_pass(&self, mut begun: Begun<TcpStream>) -> Result<Result<Box<Passage>, Begun<TcpStream>>, Refused> {
        let server_name = begun.read_server_name(&self.deadline).await?;
        let table = self.table();
        let (wanted, is_named) = self.find_wanted(&table, &begun, server_name.as_deref());
        let Some(&(id, first, access)) = wanted.first() else { return Ok(Err(begun)) };
        let directory = &table.network.directory;
        let must_pass = table.must_relay(is_named.then_some(id));
        let gateways = if directory.has_workers() {
            let goal = calc_goal(first, access);
            let is_cut =
                is_named && !goal.is_empty() && goal.iter().all(|node| table.cuts.avoids(&table.network, *node));
            if !must_pass && !is_cut {
                return Ok(Err(begun));
            }
            let mut serving = rank_serving(&table.network, &table.cuts, is_named.then_some((first, access)));
            serving.retain(|node| must_pass || !table.cuts.avoids(&table.network, *node));
            serving
        } else if table.is_edge() {
            // The leader stays a good guess while it is being replaced.
            let mut goal = calc_goal(first, access);
            if goal.is_empty() {
                goal.extend(first.last_leader.and_then(|last| first.members.get(&last)));
            }
            rank_for_edge(&table.network, &table.cuts, &goal, access)
        } else {
            let goals = wanted.iter().map(|(_, cluster, access)| calc_goal(cluster, *access));
            rank_detours(&table.network, &table.cuts, goals.collect())
        };
        let port = if access == Access::ReadWrite { first.read_write_port } else { first.read_only_port };
        let port = directory.settings.shared_port.filter(|_| !first.has_own_ports()).unwrap_or(port);
        let hops: Vec<Hop> = gateways.into_iter().map(|node| Hop { node, port }).collect();
        // A relaying gateway does not know the spec. The last gateway applies its limit.
        let clients_max = table
            .clusters
            .get(&id)
            .filter(|_| !must_pass)
            .map_or(u32::MAX, |cluster| cluster.route.sessions.spec.clients_max);
        let why = match self.shared.admission.try_admit(id, clients_max) {
            Ok(slot) => {
                let (encryption, on_shared_port) = (begun.encryption(), self.port.is_none());
                let cluster = (is_named && directory.has_workers()).then_some(id);
                let header = Header::Client { address: self.from, encryption, on_shared_port, cluster };
                if let Some((last_gateway, tunnel)) = dial_first(&table, &hops, &header, begun.first_bytes()).await {
                    tracing::debug!(from = %self.from, node = %last_gateway, "passed a client to another gateway");
                    return Ok(Ok(Box::new(Passage {
                        client: begun.into_socket(),
                        tunnel,
                        last_gateway,
                        _slot: slot,
                    })));
                }
                let host = if table.is_edge() { "edge" } else { "node" };
                Fatal::new(
                    "57P03",
                    format!("this {host} reaches no gateway of the cluster; try again, or use another host"),
                )
            }
            Err(why) => Fatal::new("53300", why.to_string()),
        };
        if must_pass { Err(begun.refuse(why).await) } else { Ok(Err(begun)) }
    }

    /// The clusters that the client may want, and whether it has named one. On the shared port, an option inside TLS can still name any of them.
    fn find_wanted<'t>(
        &self,
        table: &'t RouteTable,
        begun: &Begun<TcpStream>,
        server_name: Option<&str>,
    ) -> (Vec<(ClusterId, &'t DirectoryCluster, Access)>, bool) {
        let directory = &table.network.directory;
        let offered = Offered { directory, through_edge: table.is_edge() };
        let known = self.port.or_else(|| match begun.startup() {
            Some(startup) => offered.choose(None, &startup.options).ok(),
            None => offered.by_server_name(server_name?).map(|Named { cluster, access }| (cluster, access)),
        });
        // With workers, such a client goes to a keeper, and one cluster is enough to name a port there.
        let count = if directory.has_workers() { 1 } else { usize::MAX };
        let wanted = match known {
            Some((id, access)) => {
                directory.clusters.get(&id).map(|cluster| (id, cluster, access)).into_iter().collect()
            }
            None if begun.startup().is_some() => Vec::new(),
            None => offered.clusters().map(|(id, cluster)| (id, cluster, Access::ReadWrite)).take(count).collect(),
        };
        (wanted, known.is_some())
    }

    async fn take_tunnel(&mut self, caller: NodeId, stream: TcpStream) -> Result<Outcome, Refused> {
        let table = self.table();
        let answered = tokio::time::timeout(self.deadline.left(), handshake::answer(&table, stream, caller)).await;
        let (mut tunnel, header) = answered.map_err(|_| Refused::SlowHandshake)?.map_err(Refused::Tunnel)?;
        match header {
            Header::Client { address, encryption, on_shared_port, cluster } => {
                let wanted = self.port.filter(|_| !on_shared_port).map(|(id, _)| id).or(cluster);
                if table.must_relay(wanted) {
                    return Err(Refused::Tunnel(std::io::Error::other("this worker has no member of the cluster")));
                }
                drop(table);
                handshake::confirm(&mut tunnel).await?;
                (self.from, self.port) = (address, self.port.filter(|_| !on_shared_port));
                let begun = client::resume(Transport::Tunnel(Box::new(tunnel)), encryption, &self.deadline).await?;
                let door = Door { is_shared_port: self.port.is_none(), via: Some(Box::new(caller)) };
                self.receive(begun, door).await
            }
            Header::Cancel { id, secret } => {
                Ok(Outcome::ForwardedCancel(CancelKey { pid: id, secret }, Box::new(tunnel)))
            }
            Header::Probe { node } => {
                let is_node = table.network.directory.nodes.get(&caller).is_some_and(|caller| !caller.is_edge);
                if is_node && host_answers(&table, node).await {
                    handshake::confirm(&mut tunnel).await?;
                }
                client::close(&mut tunnel).await;
                Ok(Outcome::Done)
            }
        }
    }

    /// Delivers a client's cancel on this node, and at the other nodes that may have issued its key.
    pub async fn cancel(&self, key: CancelKey) {
        let table = self.table();
        let dialled = self.port.and_then(|(id, _)| table.network.directory.clusters.get(&id));
        let elsewhere = self.shared.foreign_cancels.forward(&table, dialled, &key);
        if self.shared.cancels.has(&key) {
            self.shared.cancels.forward(key.clone()).await;
        } else {
            // An older process on this node may have the session, whatever the key's tag says.
            tokio::join!(self.shared.cancels.forward(key.clone()), elsewhere);
        }
    }

    /// Ends the client's TLS here, and reads its start-up packet.
    async fn receive(&mut self, mut begun: Begun<Transport>, door: Door) -> Result<Outcome, Refused> {
        let server_name = if door.is_shared_port { begun.read_server_name(&self.deadline).await? } else { None };
        let table = self.table();
        let directory = &table.network.directory;
        let offered = Offered { directory, through_edge: table.is_edge() || door.is_edge(directory) };
        let named = server_name.and_then(|name| offered.by_server_name(&name));
        let certified = self.port.map(|(id, _)| id).or(named.map(|named| named.cluster));
        let tls = match certified {
            Some(id) => table.clusters.get(&id).and_then(|cluster| Some(cluster.tls.as_ref()?.server.clone())),
            None => NAMELESS.clone(),
        };
        let (mut stream, startup, handshake) = match (begun.finish(tls, &self.deadline).await, certified) {
            (Ok(Arrived::Session(stream, startup, handshake)), _) => (stream, startup, handshake),
            (Ok(Arrived::Cancel(key, stream)), _) => return Ok(Outcome::Cancel(key, stream)),
            (Err(Refused::Distrusts), None) => return Err(Refused::Nameless),
            (Err(Refused::Distrusts), Some(id)) => {
                self.shared.on_distrust(id, self.from.ip().to_canonical());
                return Err(Refused::Distrusts);
            }
            (Err(why), _) => return Err(why),
        };
        let chosen = match self.port {
            Some((id, access)) => {
                let cluster = table.clusters.get(&id);
                let check =
                    cluster.map(|cluster| check_options(&startup.options, &cluster.route.name, access, "the port"));
                check.unwrap_or(Ok(())).map(|()| (id, access))
            }
            None => offered.choose(named, &startup.options),
        };
        let (cluster, access) = match chosen {
            Ok(chosen) => chosen,
            Err(why) => return Err(client::tell(&mut stream, why).await),
        };
        let address = match table.clusters.get(&cluster).filter(|_| door.is_shared_port) {
            Some(cluster) => cluster.address(access).to_string(),
            None => std::mem::take(&mut self.address),
        };
        let visitor = Visitor { address: self.from.ip().to_canonical(), startup, handshake, door };
        Ok(Outcome::Session(Entered { stream, visitor, address, cluster, access }))
    }
}
