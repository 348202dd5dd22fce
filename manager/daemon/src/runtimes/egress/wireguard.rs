//! Finds the UDP ports of the kernel's WireGuard devices, and notices when a device comes or goes. The mesh's device is one of them.

use crate::host::command::{ToolError, network_tool};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub const UNLISTED: &str = "cannot list the ports of this host's WireGuard devices, which isolated members need to use those devices; \
     install iproute2 and wireguard-tools";
const KIND: &str = "wireguard";
/// The kernel's `RTMGRP_LINK`.
const LINK_MESSAGES: u32 = 1;
const MESSAGE_BYTES_MAX: usize = 8192;

/// Only a device that is up holds its port, so that no user can bind it.
pub async fn held_ports() -> Result<BTreeSet<u16>, ToolError> {
    let mut ports = BTreeSet::new();
    if !Path::new("/sys/module").join(KIND).exists() {
        return Ok(ports);
    }
    let devices = network_tool("ip", &["-brief", "link", "show", "up", "type", KIND], "").await?;
    for device in devices.lines().filter_map(|line| line.split_whitespace().next()) {
        let port = network_tool("wg", &["show", device, "listen-port"], "").await?;
        ports.extend(port.trim().parse::<u16>().ok().filter(|port| *port != 0));
    }
    Ok(ports)
}

pub struct DeviceChanges(AsyncFd<OwnedFd>);

impl DeviceChanges {
    pub fn subscribe() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, LINK_MESSAGES))?;
        #[expect(deprecated, reason = "its replacement is unsafe for other types; an owned descriptor stays open")]
        AsyncFd::with_interest(socket, Interest::READABLE).map(Self)
    }

    /// Waits until a WireGuard device may have changed. An error means that the kernel has dropped messages.
    pub async fn changed(&self) {
        let mut message = vec![0; MESSAGE_BYTES_MAX];
        loop {
            let receive = |socket: &OwnedFd| Ok(rustix::net::recv(socket, &mut message[..], RecvFlags::empty())?.0);
            let Ok(bytes) = self.0.async_io(Interest::READABLE, receive).await else { return };
            // Each message names its device's kind. A match in another field only loads the filter once more.
            if message[..bytes].windows(KIND.len()).any(|word| word == KIND.as_bytes()) {
                return;
            }
        }
    }
}
