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

    /// Returns what `keep` takes from the kernel's list for a request such as `GetAddress`. An entry may be missing if another one has changed meanwhile.
    ///
    /// rtnetlink's own `dump` fails in that case. On a host with many addresses, each change of one would then cost a shared address a renewal.
    pub async fn list<T>(
        request: RouteNetlinkMessage,
        keep: impl Fn(RouteNetlinkMessage) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let (connection, handle, _) = proto::new_connection(NETLINK_ROUTE).map_err(io::Error::other)?;
        let mut request = NetlinkMessage::from(request);
        request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        let mut answers = handle.request(request, SocketAddr::new(0, 0)).map_err(io::Error::other)?;
        let read = async {
            let mut entries = Vec::new();
            while let Some(answer) = answers.next().await {
                match answer.map(|answer| answer.payload) {
                    Ok(NetlinkPayload::InnerMessage(entry)) => entries.extend(keep(entry)),
                    Ok(NetlinkPayload::Error(refusal)) => return Err(refusal.to_io()),
                    Ok(NetlinkPayload::Done(done)) if let Some(code @ ..0) = done.code => {
                        return Err(io::Error::from_raw_os_error(-code));
                    }
                    // One entry of a kind that the library cannot parse must not hide the others.
                    Ok(_) | Err(NetlinkProtoError::MalformedMessage { .. }) => {}
                    Err(why) => return Err(io::Error::other(why)),
                }
            }
            Ok(entries)
        };
        tokio::select! {
            entries = read => entries,
            ended = connection => Err(ended.map_or_else(io::Error::other, |()| io::ErrorKind::UnexpectedEof.into())),
        }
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
