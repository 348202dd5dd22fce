//! Takes a connection from its first byte to the end of its login: start-up, the cluster's rules and limits, and the cancel key.

use super::authentication::{self, Admitted, Entry};
use super::client::{Login, Session, reader};
use super::entrance::{Entered, Entrance, Outcome, Port};
use super::member_search::{self, NoMember};
use crate::backend::Backend;
use crate::connections::admission;
use crate::connections::cancel::KeyLease;
use crate::connections::client::{self, Deadline, Refused};
use crate::connections::client_stream::ClientStream;
use crate::login::choices::Choices;
use crate::login::visitor::Visitor;
use crate::protocol::messages::{Parameters, READY_IDLE};
use crate::protocol::wire::Fatal;
use crate::relay::{Relay, Signals};
use crate::routing_table::{Access, Cluster};
use crate::shared::{Shared, Stopping};
use crate::tunnel::handshake;
use crate::tunnel::passage::Passage;
use pgstead_types::ClusterId;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

/// Limits how often a waiting client follows its address to another cluster, as in a rollback.
const MOVES_MAX: usize = 3;

/// A session whose greeting is queued for the client.
pub struct Opened {
    pub session: Session,
    /// `None` for a pooled session.
    pub backend: Option<Box<Backend>>,
    /// The settings that the greeting reports.
    pub parameters: Parameters,
    _key: KeyLease,
    _slot: admission::Admitted,
}

/// A connection that goes on after its start-up.
pub enum Open {
    Session(Box<Opened>),
    Passed(Box<Passage>),
    Follower(Box<Entered>),
}

/// Returns `None` for a cancel request, and for a connection that has ended.
pub async fn open(
    shared: Arc<Shared>,
    stream: TcpStream,
    from: SocketAddr,
    (address, port): (String, Port),
    starting: OwnedSemaphorePermit,
) -> Option<Open> {
    let deadline = Deadline::after(shared.options.startup_deadline);
    let mut entrance = Entrance { shared: &shared, address, port, from, deadline };
    let mut stopping = shared.stopping.subscribe();
    let outcome = tokio::select! {
        outcome = entrance.enter(stream) => outcome,
        _ = stopping.wait_for(|stopping| *stopping != Stopping::No) => return None,
    };
    // A tunnel or a PROXY header has replaced the address by its client's.
    let from = entrance.from;
    match outcome {
        Ok(Outcome::Session(entered)) if entered.visitor.is_follower() => {
            return Some(Open::Follower(Box::new(entered)));
        }
        Ok(Outcome::Session(Entered { stream, visitor, address, cluster, access })) => {
            drop(starting);
            let arrival = Arrival { shared: shared.clone(), stream, from, visitor, address, access, early: Vec::new() };
            return arrival.open(cluster).await.map(Open::Session);
        }
        Ok(Outcome::Passed(passage)) => return Some(Open::Passed(passage)),
        Ok(Outcome::Cancel(key, mut stream)) => {
            Box::pin(entrance.cancel(key)).await;
            client::close(&mut stream).await;
        }
        Ok(Outcome::ForwardedCancel(key, mut tunnel)) => {
            shared.cancels.forward(key).await;
            let _ = handshake::confirm(&mut tunnel).await;
            client::close(&mut tunnel).await;
        }
        Ok(Outcome::Done) => {}
        Err(why @ (Refused::Distrusts | Refused::Nameless | Refused::Tunnel(_))) => {
            tracing::info!(%from, cluster = ?port.map(|(id, _)| id), %why, "a connection ended without a session");
        }
        // The reason may quote the client's options, so it is logged with escapes.
        Err(Refused::Told(why)) => tracing::info!(%from, why = ?why.to_string(), "refused a connection"),
        Err(why) => tracing::debug!(%from, %why, "a connection ended without a session"),
    }
    None
}

/// A client that has sent its start-up packet.
struct Arrival {
    shared: Arc<Shared>,
    stream: ClientStream,
    from: SocketAddr,
    visitor: Visitor,
    /// The address that the client has connected to.
    address: String,
    access: Access,
    /// Sent by the client while it waited.
    early: Vec<u8>,
}

impl Arrival {
    /// A rollback may replace the cluster while a client waits. The client is then served by the cluster that has its address.
    async fn open(mut self, mut id: ClusterId) -> Option<Box<Opened>> {
        for _ in 0..MOVES_MAX {
            let Some(cluster) = self.shared.cluster(id) else { break };
            let (name, from) = (&cluster.route.name, self.from);
            let why = match self.admit(&cluster).await {
                Ok((admitted, choices, slot)) => return Some(self.greet(cluster, admitted, choices, slot)),
                Err(NoMember::Moved(to)) => {
                    id = to;
                    continue;
                }
                Err(NoMember::ClientLeft) => return None,
                Err(NoMember::Refused(why)) => {
                    // The reason may quote the client's names, so it is logged with escapes.
                    let user = &self.visitor.startup.user;
                    tracing::info!(cluster = %name, %from, user, why = ?why.to_string(), "refused a connection");
                    why
                }
                Err(NoMember::Told(why)) => {
                    tracing::info!(cluster = %name, %from, %why, "no member for a connection");
                    why
                }
            };
            client::farewell(&mut self.stream, &why).await;
            return None;
        }
        client::farewell(&mut self.stream, &member_search::gone()).await;
        None
    }

    async fn admit(&mut self, cluster: &Cluster) -> Result<(Admitted, Choices, admission::Admitted), NoMember> {
        let Self { shared, stream, from, visitor, address, access, early } = self;
        let (id, name, access) = (cluster.route.cluster, &cluster.route.name, *access);
        visitor.judge(cluster).map_err(|why| NoMember::Refused(Fatal::new("28000", why)))?;
        if visitor.startup.streams_wal {
            return Err(NoMember::Refused(member_search::no_streaming(name)));
        }
        let choices = visitor.choose(cluster, access).map_err(NoMember::Refused)?;
        let slot = match shared.admission.try_admit(id, cluster.route.sessions.spec.clients_max) {
            Ok(slot) => slot,
            Err(why) => {
                tracing::warn!(cluster = %name, %from, %why, "refused a connection");
                let why = Fatal::new("53300", why.to_string()).hint("Close idle connections, or use a pool.");
                client::farewell(stream, &why).await;
                return Err(NoMember::ClientLeft);
            }
        };
        let reader = reader(id, access, visitor);
        let entry = Entry { shared, stream, early, visitor, address, cluster: id, access, reader, choices };
        Ok((authentication::admit(entry).await?, choices, slot))
    }

    fn greet(
        self,
        cluster: Arc<Cluster>,
        admitted: Admitted,
        choices: Choices,
        slot: admission::Admitted,
    ) -> Box<Opened> {
        let Self { shared, stream, from, visitor, address, access, early } = self;
        let Admitted { cleared, credential, oids, backend, parameters, greeting, secret_bytes } = admitted;
        let (user, database) = (&visitor.startup.user, &visitor.startup.database);
        tracing::debug!(cluster = %cluster.route.name, %from, user, database, "a session begins");
        let signals = Arc::new(Signals::default());
        let key = shared.cancels.issue(cluster.network().here, secret_bytes, signals.clone());
        let mut relay = Relay::new(signals.clone(), &early);
        if !visitor.startup.is_replication {
            relay.set_meter(shared.byte_rates.meter(cluster.route.cluster));
        }
        relay.say(&[&greeting[..], &key.message(), READY_IDLE].concat());
        let login =
            Login { shared, cluster: cluster.route.cluster, address, access, from, visitor, cleared, credential, oids };
        let session = Session::new(login, (stream, relay, signals), key.key().pid, cluster, choices);
        Box::new(Opened { session, backend: backend.map(Box::new), parameters, _key: key, _slot: slot })
    }
}
