//! Reads and changes this host's IP addresses, through rtnetlink.

use super::frames::Mac;
use super::netlink::Netlink;
use futures::TryStreamExt;
use rtnetlink::packet_route::RouteNetlinkMessage::{GetAddress, GetLink, NewAddress, NewLink};
use rtnetlink::packet_route::address::{AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage};
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// The kernel removes an address this long after its last renewal. That allows for two missed renewals.
const LIFETIME_SECONDS: u32 = 3;
/// The index of `lo` in every network namespace.
pub const LOOPBACK: u32 = 1;

/// An IP address on a device of this host.
pub struct Assigned {
    pub address: IpAddr,
    pub prefix_length: u8,
    pub device: u32,
    /// How long a gateway has held it. `None` for an address that another program or the operator has configured.
    pub held_for: Option<Duration>,
    message: AddressMessage,
}

pub struct Device {
    pub name: String,
    /// `None` for a device without ARP.
    pub mac: Option<Mac>,
    pub has_carrier: bool,
}

pub struct Kernel {
    handle: Netlink,
}

impl Kernel {
    pub fn connect() -> io::Result<Self> {
        Ok(Self { handle: Netlink::connect()? })
    }

    pub async fn addresses(&self) -> io::Result<Vec<Assigned>> {
        let keep = |entry| if let NewAddress(message) = entry { assigned(message) } else { None };
        Netlink::list(GetAddress(AddressMessage::default()), keep).await
    }

    pub async fn device(&self, index: u32) -> io::Result<Device> {
        let found: Vec<_> =
            self.handle.link().dump().match_ifindex(index).execute().try_collect().await.map_err(Netlink::io_error)?;
        found.first().map(device).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub async fn macs(&self) -> io::Result<Vec<Mac>> {
        let keep = |entry| if let NewLink(link) = entry { device(&link).mac } else { None };
        Netlink::list(GetLink(LinkMessage::default()), keep).await
    }

    /// Adds the address or renews it. As a /32 or /128 it adds no route, and is not the source of the host's own connections.
    pub async fn renew(&self, device: u32, address: IpAddr) -> io::Result<()> {
        let mut request = self.handle.address().replace_ip(device, address, full_length(address));
        let mut lifetime = AddressCacheInfo::default();
        lifetime.ifa_valid = LIFETIME_SECONDS;
        // IPv6 would choose a preferred address of any device as a source.
        lifetime.ifa_preferred = if address.is_ipv4() { LIFETIME_SECONDS } else { 0 };
        let attributes = &mut request.message_mut().attributes;
        attributes.push(AddressAttribute::CacheInfo(lifetime));
        if address.is_ipv6() {
            attributes.push(AddressAttribute::Flags(AddressFlags::NoDad | AddressFlags::NoPrefixRoute));
        }
        request.execute().await.map_err(Netlink::io_error)
    }

    /// An address that has just expired counts as removed.
    pub async fn remove(&self, assigned: &Assigned) -> io::Result<()> {
        match self.handle.address().del(assigned.message.clone()).execute().await.map_err(Netlink::io_error) {
            Err(why) if why.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
            outcome => outcome,
        }
    }
}

fn full_length(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn assigned(message: AddressMessage) -> Option<Assigned> {
    let (mut local, mut peer, mut lifetime) = (None, None, None);
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => local = Some(*address),
            AddressAttribute::Address(address) => peer = Some(*address),
            AddressAttribute::CacheInfo(info) => lifetime = Some(*info),
            _ => {}
        }
    }
    let (address, prefix_length) = (local.or(peer)?, message.header.prefix_len);
    // The short lifetime marks a gateway's address. The kernel keeps its age, in hundredths of a second, across gateway processes.
    let held_for = lifetime
        .filter(|lifetime| lifetime.ifa_valid <= LIFETIME_SECONDS && prefix_length == full_length(address))
        .map(|lifetime| Duration::from_millis(u64::from(lifetime.tstamp.wrapping_sub(lifetime.cstamp)) * 10));
    Some(Assigned { address, prefix_length, device: message.header.index, held_for, message })
}

fn device(link: &LinkMessage) -> Device {
    let flags = link.header.flags;
    let mut device = Device { name: String::new(), mac: None, has_carrier: flags.contains(LinkFlags::LowerUp) };
    for attribute in &link.attributes {
        match attribute {
            LinkAttribute::IfName(name) => device.name.clone_from(name),
            LinkAttribute::Address(bytes) if !flags.intersects(LinkFlags::NoArp | LinkFlags::Loopback) => {
                device.mac = bytes.as_slice().try_into().ok().map(Mac);
            }
            _ => {}
        }
    }
    device
}
