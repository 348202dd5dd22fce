//! A connection to the kernel through rtnetlink, for shared addresses and for the daemon's mesh.

use futures::StreamExt;
use rtnetlink::packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::proto::{self, NetlinkProtoError};
use rtnetlink::sys::SocketAddr;
use std::io;
use tokio::task::JoinHandle;

/// The protocol number of rtnetlink(7).
const NETLINK_ROUTE: i32 = 0;

pub struct Netlink {
    handle: rtnetlink::Handle,
    connection: JoinHandle<()>,
}

impl Netlink {
    pub fn connect() -> io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        // Each request reports the error that has ended the connection.
        Ok(Self { handle, connection: tokio::spawn(async { drop(connection.await) }) })
    }

    /// Keeps the kernel's error number.
    pub fn io_error(error: rtnetlink::Error) -> io::Error {
        match error {
            rtnetlink::Error::NetlinkError(message) => message.to_io(),
            other => io::Error::other(other.to_string()),
        }
    }
}

impl std::ops::Deref for Netlink {
    type Target = rtnetlink::Handle;

    fn deref(&self) -> &Self::Target {
        &self.handle
    }
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// Returns the kernel's whole list for a request such as `GetAddress`. An entry may be missing if another one has changed meanwhile.
///
/// rtnetlink's own `dump` fails in that case. On a host with many addresses, each change of one would then cost a shared address a renewal.
pub async fn list(request: RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
    let (connection, handle, _) = proto::new_connection(NETLINK_ROUTE).map_err(io::Error::other)?;
    let mut request = NetlinkMessage::from(request);
    request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let answers = handle.request(request, SocketAddr::new(0, 0)).map_err(io::Error::other)?;
    let answers: Vec<_> = tokio::select! {
        answers = answers.collect() => answers,
        ended = connection => return Err(ended.map_or_else(io::Error::other, |()| io::ErrorKind::UnexpectedEof.into())),
    };
    let mut entries = Vec::new();
    for answer in answers {
        match answer.map(|answer| answer.payload) {
            Ok(NetlinkPayload::InnerMessage(entry)) => entries.push(entry),
            Ok(NetlinkPayload::Error(refusal)) => return Err(refusal.to_io()),
            // One device of a kind that the library cannot parse must not hide the others.
            Ok(_) | Err(NetlinkProtoError::MalformedMessage { .. }) => {}
            Err(why) => return Err(io::Error::other(why)),
        }
    }
    Ok(entries)
}
