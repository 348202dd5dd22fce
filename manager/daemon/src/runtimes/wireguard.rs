//! Finds the UDP ports of the kernel's WireGuard devices, and notices when a device comes or goes. The mesh's device is one of them.

use crate::host::command::{ToolError, network_tool};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub const UNLISTED: &str = "cannot list the ports of its WireGuard devices, so isolated members may lose their traffic there; \
                            install wireguard-tools, and check that `wg show all listen-port` works as root";
const KIND: &str = "wireguard";
/// The kernel's `RTMGRP_LINK`.
const LINK_MESSAGES: u32 = 1;
const MESSAGE_BYTES_MAX: usize = 8192;
/// The kernel's table of sockets can skip a line if a socket closes while it is read.
const READS_MAX: usize = 3;

/// The ports that the devices are configured with. A host without a device does not need `wg`.
pub async fn configured_ports() -> Result<BTreeSet<u16>, ToolError> {
    if !Path::new("/sys/module").join(KIND).exists() {
        return Ok(BTreeSet::new());
    }
    match network_tool("wg", &["show", "all", "listen-port"], "").await {
        Ok(listed) => Ok(listed.lines().filter_map(|line| line.rsplit('\t').next()?.parse().ok()).collect()),
        Err(ToolError::Start { .. }) if !has_device() => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

fn has_device() -> bool {
    let is_wireguard = |facts: String| facts.lines().any(|line| line.strip_prefix("DEVTYPE=") == Some(KIND));
    let mut devices = fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    devices.any(|device| fs::read_to_string(device.path().join("uevent")).is_ok_and(is_wireguard))
}

/// Those of `ports` that no isolated user can bind. A device holds no port here while it is down, or if it comes from another network namespace.
pub fn held_among(ports: &BTreeSet<u16>, is_isolated: impl Fn(u32) -> bool) -> BTreeSet<u16> {
    let mut held = BTreeSet::new();
    for _ in 0..READS_MAX {
        if held == *ports {
            break;
        }
        let table = fs::read_to_string("/proc/self/net/udp").unwrap_or_default();
        let sockets = table.lines().filter_map(parse_wildcard_socket);
        held.extend(sockets.filter(|(port, uid)| ports.contains(port) && !is_isolated(*uid)).map(|(port, _)| port));
    }
    held
}

/// The port and the owner of a socket that is bound to all addresses.
fn parse_wildcard_socket(line: &str) -> Option<(u16, u32)> {
    let mut fields = line.split_whitespace();
    let port = u16::from_str_radix(fields.nth(1)?.strip_prefix("00000000:")?, 16).ok()?;
    Some((port, fields.nth(5)?.parse().ok()?))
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;

    #[test]
    fn a_port_is_held_only_on_all_addresses_and_by_a_user_that_is_not_isolated() {
        let sockets = ["0.0.0.0:0", "127.0.0.1:0"].map(|address| UdpSocket::bind(address).unwrap());
        let ports = sockets.each_ref().map(|socket| socket.local_addr().unwrap().port());
        let own = rustix::process::geteuid().as_raw();
        assert_eq!(held_among(&ports.into(), |uid| uid != own), [ports[0]].into());
        assert_eq!(held_among(&ports.into(), |uid| uid == own), [].into());
    }
}
