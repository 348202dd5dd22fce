//! The packet socket on which a gateway hears and sends the ARP frames about one floating address.

use super::frames::{self, FRAME_BYTES, Mac, SENDER_IP_AT, TARGET_IP_AT, Word};
use nix::sys::socket::LinkAddr;
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use tokio::io::Interest;
use tokio::net::UdpSocket;

const ETH_P_ARP: u16 = 0x0806;
/// A flood of frames must not delay the renewal of the address.
const FRAMES_AT_ONCE_MAX: usize = 64;

pub struct Arp {
    /// A packet socket. Tokio has no type for one, and only waits for it.
    socket: UdpSocket,
    pub device: u32,
    address: Ipv4Addr,
}

impl Arp {
    /// Needs `CAP_NET_RAW`.
    pub fn open(device: u32, address: Ipv4Addr) -> io::Result<Self> {
        let protocol = Protocol::from(i32::from(ETH_P_ARP.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;
        socket.attach_filter(&filter(address))?;
        // The link address has the protocol 0, which keeps the socket's own.
        nix::sys::socket::bind(socket.as_raw_fd(), &link_address(device)?)?;
        Ok(Self { socket: UdpSocket::from_std(socket.into())?, device, address })
    }

    pub fn say(&self, word: Word, from: Mac) -> io::Result<()> {
        SockRef::from(&self.socket).send(&frames::encode(word, from, self.address)).map(drop)
    }

    /// Returns when [`Self::take_heard`] has a frame.
    pub async fn stirred(&self) {
        let peek = || SockRef::from(&self.socket).peek(&mut [MaybeUninit::uninit()]);
        let _ = self.socket.async_io(Interest::READABLE, peek).await;
    }

    /// The frames that have arrived, without waiting.
    pub fn take_heard(&self) -> Vec<(Mac, Word)> {
        let mut frame = [0; FRAME_BYTES];
        let next = || {
            let length = (&*SockRef::from(&self.socket)).read(&mut frame).ok()?;
            Some(frames::decode(&frame[..length], self.address))
        };
        std::iter::from_fn(next).take(FRAMES_AT_ONCE_MAX).flatten().collect()
    }
}

fn link_address(device: u32) -> io::Result<LinkAddr> {
    let mut links = nix::ifaddrs::getifaddrs()?.filter_map(|entry| entry.address?.as_link_addr().copied());
    links.find(|link| link.ifindex() == device as usize).ok_or_else(|| nix::errno::Errno::ENODEV.into())
}

/// A classic BPF program. It accepts the frames from `address`, and probes for it. The subnet's other ARP traffic then never
/// wakes the thread that relays sessions.
fn filter(address: Ipv4Addr) -> [SockFilter; 7] {
    let load = |offset: u32| SockFilter::new(0x20, 0, 0, offset);
    let skip_by_equality = |value: u32, equal: u8, unequal: u8| SockFilter::new(0x15, equal, unequal, value);
    let accept = |bytes: usize| SockFilter::new(0x06, 0, 0, bytes as u32);
    [
        load(SENDER_IP_AT as u32),
        skip_by_equality(address.to_bits(), 3, 0),
        skip_by_equality(0, 0, 3),
        load(TARGET_IP_AT as u32),
        skip_by_equality(address.to_bits(), 0, 1),
        accept(FRAME_BYTES),
        accept(0),
    ]
}
