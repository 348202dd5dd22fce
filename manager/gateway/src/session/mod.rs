//! A client connection from its first byte to its last: start-up, admission, the wait for a member, the login, the relay.

mod authentication;
mod frames;
mod member_search;
mod relay;

use crate::checks::commit_watch::CommitWatch;
use crate::checks::shared_snapshots::{ExportScan, Reader};
use crate::connections::cancel::{KeyLease, KeySwap};
use crate::connections::client::{self, Arrived, Refused};
use crate::connections::client_stream::ClientStream;
use crate::connections::member::Greeted;
use crate::connections::sockets;
use crate::login::exchange::{Aborted, Side};
use crate::login::visitor::{Cleared, Visitor};
use crate::protocol::wire::Fatal;
use crate::routing_table::{Access, Target};
use crate::shared::{Shared, Stopping};
use member_search::{Found, NoMember};
use pgstead_types::ClusterId;
use relay::{Ended, Relay};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

/// Limits how often a waiting client follows its address to another cluster, as in a rollback.
const MOVES_MAX: usize = 3;
/// The most bytes that a client may send before the server's first answer. Real clients send none.
const EARLY_BYTES_MAX: usize = 1024;
const UNKNOWN_OUTCOME: &str = "If a commit was under way, its outcome is unknown.";

/// Serves one client connection. It returns no error, because no caller waits for the task.
pub async fn serve(
    shared: Arc<Shared>,
    stream: TcpStream,
    from: SocketAddr,
    to: (String, ClusterId, Access),
    starting: OwnedSemaphorePermit,
) {
    let (address, cluster, access) = to;
    if let Err(why) = sockets::ensure_alive_checked(&stream, &sockets::CLIENT) {
        tracing::debug!(%from, %why, "the client disconnected at once");
        return;
    }
    let tls = shared.cluster(cluster).and_then(|cluster| cluster.tls.as_ref().map(|tls| tls.server.clone()));
    let mut stopping = shared.stopping.subscribe();
    let arrived = tokio::select! {
        arrived = client::receive(stream, tls, shared.options.startup_deadline) => arrived,
        _ = stopping.wait_for(|stopping| *stopping != Stopping::No) => return,
    };
    match arrived {
        Ok(Arrived::Session(stream, startup, handshake)) => {
            drop(starting);
            let visitor = Visitor { address: from.ip().to_canonical(), startup, handshake };
            let mut session = Session { shared, stream, from, visitor, address, cluster, access, early: Vec::new() };
            session.run().await;
        }
        Ok(Arrived::Cancel(key, mut stream)) => {
            shared.cancels.forward(key).await;
            client::close(&mut stream).await;
        }
        Err(why @ Refused::Distrusts) => {
            tracing::info!(%from, %cluster, %why, "a connection ended without a session");
            shared.on_distrust(cluster, from.ip().to_canonical());
        }
        Err(Refused::Told(why)) => tracing::info!(%from, %why, "refused a connection"),
        Err(why) => tracing::debug!(%from, %why, "a connection ended without a session"),
    }
}

struct Session {
    shared: Arc<Shared>,
    stream: ClientStream,
    from: SocketAddr,
    visitor: Visitor,
    /// That it has connected to.
    address: String,
    cluster: ClusterId,
    access: Access,
    /// Sent by the client while it waited.
    early: Vec<u8>,
}

impl Session {
    /// A rollback may replace the cluster while a client waits. The client is then served by the cluster that has its address.
    async fn run(&mut self) {
        for _ in 0..MOVES_MAX {
            match self.run_on().await {
                Some(cluster) => self.cluster = cluster,
                None => return,
            }
        }
        client::farewell(&mut self.stream, &member_search::gone()).await;
    }

    /// Serves it as a client of that cluster; the cluster that has its address now, where that is another one.
    async fn run_on(&mut self) -> Option<ClusterId> {
        let Some(cluster) = self.shared.cluster(self.cluster) else {
            client::farewell(&mut self.stream, &member_search::gone()).await;
            return None;
        };
        let (name, from) = (cluster.route.name.clone(), self.from);
        let refusal = match self.visitor.judge(&cluster) {
            Err(why) => Some(Fatal::new("28000", why)),
            Ok(_) => self.visitor.startup.streams_wal.then(|| member_search::no_streaming(&name)),
        };
        // A long session must not keep old routes in memory.
        drop(cluster);
        if let Some(why) = refusal {
            self.refuse(&name, &why).await;
            return None;
        }
        let _admitted = match self.shared.admission.try_admit(self.cluster) {
            Ok(admitted) => admitted,
            Err(why) => {
                tracing::warn!(cluster = %name, %from, %why, "refused a connection");
                let why = Fatal::new("53300", why.to_string()).hint("Close idle connections, or use a pool.");
                client::farewell(&mut self.stream, &why).await;
                return None;
            }
        };
        let mut found = match self.wait_for_member().await {
            Ok(found) => found,
            Err(NoMember::Refused(why)) => {
                self.refuse(&name, &why).await;
                return None;
            }
            Err(NoMember::Told(why)) => {
                tracing::info!(cluster = %name, %from, %why, "no member for a connection");
                client::farewell(&mut self.stream, &why).await;
                return None;
            }
            Err(NoMember::Moved(to)) => return Some(to),
            Err(NoMember::ClientLeft) => return None,
        };
        if let Err(aborted) = self.log_in(&mut found).await {
            match aborted {
                Aborted::Refused(why) => self.refuse(&name, &why).await,
                Aborted::Closed => client::close(&mut self.stream).await,
            }
            // Without a TLS farewell, Postgres would log an error for each client that leaves to ask for its password.
            let _ = tokio::time::timeout(relay::CLOSE_DEADLINE, found.greeted.stream.shutdown()).await;
            return None;
        }
        let Found { cleared, cluster, target, greeted } = found;
        drop(cluster);
        let (user, database) = (&self.visitor.startup.user, &self.visitor.startup.database);
        tracing::debug!(cluster = %name, %from, user, database, member = %target.member.endpoint.member, "relays");
        self.relay(&name, cleared, target, greeted).await;
        None
    }

    async fn refuse(&mut self, name: &str, why: &Fatal) {
        let user = &self.visitor.startup.user;
        // The reason may quote the client's names, so it is logged with escapes.
        tracing::info!(cluster = %name, from = %self.from, user, why = ?why.to_string(), "refused a connection");
        client::farewell(&mut self.stream, why).await;
    }

    /// Set where several members serve: connections that share a snapshot have to find the same one.
    fn reader(&self) -> Option<Reader> {
        let Self { cluster, visitor, access, .. } = self;
        let reader = || Reader { cluster: *cluster, host: visitor.address, database: visitor.startup.database.clone() };
        (*access == Access::ReadOnly).then(reader)
    }

    /// The bounded hold: until a member has answered the start-up packet.
    async fn wait_for_member(&mut self) -> Result<Found, NoMember> {
        let reader = self.reader();
        let Self { shared, stream, visitor, address, cluster, access, early, .. } = self;
        let search = member_search::search(shared, visitor, address, *cluster, *access, reader);
        tokio::pin!(search);
        let mut stopping = shared.stopping.subscribe();
        loop {
            let mut bytes = [0; 256];
            let listen = early.len() + bytes.len() <= EARLY_BYTES_MAX;
            tokio::select! {
                found = &mut search => return found,
                _ = stopping.wait_for(|stopping| *stopping != Stopping::No) => return Err(NoMember::Told(member_search::stopped())),
                // A client that disconnects while waiting frees its connection slot at once.
                read = stream.read(&mut bytes), if listen => match read {
                    Ok(0) | Err(_) => return Err(NoMember::ClientLeft),
                    Ok(length) => early.extend(&bytes[..length]),
                },
            }
        }
    }

    /// Runs the gateway's part of the login, until the routes drop the member or the gateway has to stop.
    async fn log_in(&mut self, found: &mut Found) -> Result<(), Aborted> {
        let Self { shared, stream, visitor, cluster: id, early, .. } = self;
        let Found { cluster, target, greeted, .. } = found;
        let client = Side { stream, unread: early };
        let mut stopping = shared.stopping.subscribe();
        tokio::select! {
            biased;
            result = authentication::mediate(shared, cluster, visitor, client, &target.member, greeted) => result,
            () = member_search::until_not(shared, *id, |cluster| cluster.still_serves(target)) => {
                Err(Aborted::Refused(deposed(&cluster.route.name, target)))
            }
            _ = stopping.wait_for(|stopping| *stopping == Stopping::Now) => Err(Aborted::Refused(member_search::stopped())),
        }
    }

    async fn relay(&mut self, name: &str, cleared: Cleared, target: Target, greeted: Greeted) {
        let watch = Arc::new(CommitWatch::default());
        let lease = KeyLease::default();
        let swap = KeySwap::new(&self.shared.cancels, target.member.clone(), watch.clone(), lease.clone());
        let exports = self.reader().map(|reader| {
            ExportScan::new(&self.shared.snapshots, reader, target.member.endpoint.clone(), watch.clone())
        });
        let Greeted { stream: mut member, answer, .. } = greeted;
        let mut relay = Relay::new(swap, watch.clone(), exports, &self.early, &answer);
        drop(answer);
        if self.access == Access::ReadWrite {
            relay.refuse_standby();
        }
        let mut refusal = None;
        let ended = {
            let (visitor, mut checked) = (&self.visitor, Weak::new());
            let cut = member_search::until_not(&self.shared, self.cluster, |cluster| {
                refusal = visitor.judge_again(cleared, cluster, &mut checked).err();
                refusal.is_none() && cluster.still_serves(&target)
            });
            relay.run(&mut self.stream, &mut member, cut, self.shared.stopping.subscribe()).await
        };
        let busy_backend = lease.end().filter(|_| refusal.is_some() && !watch.is_idle());
        if matches!(ended, Ended::Withheld(_) | Ended::Standby) {
            relay.write_passed(&mut self.stream).await;
        }
        let why = match ended {
            Ended::Client | Ended::Member => None,
            Ended::Deposed => {
                let (from, member) = (self.from, target.member.endpoint.member);
                tracing::info!(cluster = %name, %from, %member, refusal = refusal.as_deref(), "cut a session");
                Some(match refusal {
                    Some(why) => Fatal::new("57P01", format!("the client rules of cluster {name} changed: {why}"))
                        .hint(UNKNOWN_OUTCOME),
                    None => deposed(name, &target),
                })
            }
            Ended::Standby => {
                tracing::warn!(cluster = %name, member = %target.member.endpoint.member, "the leader in the routes is a standby");
                let text = format!("this gateway does not know the new leader of cluster {name} yet; try again");
                Some(Fatal::new("57P03", text).hint("Another host of the connection string may know it already."))
            }
            Ended::Stopped => Some(member_search::stopped()),
            Ended::Withheld(why) => {
                tracing::warn!(cluster = %name, ?why, "withheld a success response: the wait for acknowledgement was cancelled");
                let text = "the wait for acknowledgement may have been cancelled; whether the transaction is durable is \
                     unknown";
                Some(
                    Fatal::new("08007", text)
                        .hint("Reconnect and query the transaction's data to check whether it is there."),
                )
            }
            Ended::Protocol(why) => {
                tracing::warn!(cluster = %name, %why, "ended a session");
                Some(Fatal::new("08P01", why.to_string()))
            }
        };
        // Never into the middle of a message.
        let why = why.filter(|_| relay.is_between_messages());
        let farewell = async {
            match &why {
                Some(why) => client::farewell(&mut self.stream, why).await,
                None => client::close(&mut self.stream).await,
            }
        };
        if let Some(backend) = busy_backend {
            // The relay has ended, so the client cannot see a success that follows a cancelled wait for standbys.
            tokio::join!(backend.stop(member.into_inner().0), farewell);
        } else {
            farewell.await;
            let _ = tokio::time::timeout(relay::CLOSE_DEADLINE, member.shutdown()).await;
        }
    }
}

/// The error for a session whose member the routes have dropped.
fn deposed(name: &str, target: &Target) -> Fatal {
    match target.leads {
        Some(_) => {
            Fatal::new("57P01", format!("the leader of cluster {name} changed; reconnect")).hint(UNKNOWN_OUTCOME)
        }
        None => Fatal::new("57P01", format!("this standby of cluster {name} left; reconnect")),
    }
}
