//! A connection to the kernel through rtnetlink, for shared addresses and for the daemon's mesh.

use std::io;
use tokio::task::JoinHandle;

pub struct Netlink {
    handle: rtnetlink::Handle,
    connection: JoinHandle<()>,
}

impl Netlink {
    pub fn connect() -> io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        Ok(Self { handle, connection: tokio::spawn(connection) })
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
