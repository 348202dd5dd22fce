//! Gives the guest its address and its route, through rtnetlink(7).

use crate::vm::wire::{GUEST, NETWORK, ROUTER};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType};
use std::io;
use std::net::Ipv4Addr;

const RTM_NEWLINK: u16 = 16;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_NEWROUTE: u16 = 24;
/// `NLM_F_REQUEST | NLM_F_ACK`.
const ACKNOWLEDGED: u16 = 0x5;
const NLM_F_CREATE: u16 = 0x400;
const IFA_LOCAL: u16 = 2;
const RTA_GATEWAY: u16 = 5;
const AF_INET: u8 = 2;
const IFF_UP: u32 = 1;
const LOOPBACK: u32 = 1;

/// Loopback addresses lead to the host, as they do in a container. A deployment on one machine has its nodes there.
pub fn configure() -> io::Result<()> {
    let index: u32 =
        std::fs::read_to_string("/sys/class/net/eth0/ifindex")?.trim().parse().map_err(io::Error::other)?;
    std::fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1")?;
    let up = |index: u32| [0, index, IFF_UP, IFF_UP].map(u32::to_ne_bytes).concat();
    let address = |index: u32, address, prefix| {
        [&[AF_INET, prefix, 0, 0], &index.to_ne_bytes()[..], &attribute(IFA_LOCAL, address)].concat()
    };
    // The main table, the protocol `boot`, the scope `universe` and the type `unicast`.
    let route = [&[AF_INET, 0, 0, 0, 254, 3, 0, 1, 0, 0, 0, 0][..], &attribute(RTA_GATEWAY, ROUTER)].concat();
    request(RTM_NEWLINK, 0, &up(LOOPBACK))?;
    request(RTM_DELADDR, 0, &address(LOOPBACK, Ipv4Addr::LOCALHOST, 8))?;
    request(RTM_NEWLINK, 0, &up(index))?;
    request(RTM_NEWADDR, NLM_F_CREATE, &address(index, GUEST, NETWORK.1))?;
    request(RTM_NEWROUTE, NLM_F_CREATE, &route)
}

fn attribute(kind: u16, address: Ipv4Addr) -> Vec<u8> {
    [&8_u16.to_ne_bytes()[..], &kind.to_ne_bytes(), &address.octets()].concat()
}

fn request(kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
    let socket = rustix::net::socket(AddressFamily::NETLINK, SocketType::RAW, None)?;
    let length = (16 + body.len() as u32).to_ne_bytes();
    let message = [&length[..], &kind.to_ne_bytes(), &(flags | ACKNOWLEDGED).to_ne_bytes(), &[0; 8], body].concat();
    rustix::net::send(&socket, &message, SendFlags::empty())?;
    let mut answer = [0; 256];
    rustix::net::recv(&socket, &mut answer, RecvFlags::empty())?;
    match i32::from_ne_bytes([answer[16], answer[17], answer[18], answer[19]]) {
        0 => Ok(()),
        negative => Err(io::Error::from_raw_os_error(-negative)),
    }
}
