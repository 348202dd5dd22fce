//! The packet socket on which a gateway hears and sends the ARP frames about one floating address.

use super::frames::{self, FRAME_BYTES, Mac, SENDER_IP_AT, TARGET_IP_AT, Word};
use socket2::{Domain, Protocol, SockAddr, SockFilter, SockRef, Socket, Type};
use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV6};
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
        socket.attach_filter(&filter(device, address))?;
        Ok(Self { socket: UdpSocket::from_std(socket.into())?, device, address })
    }

    pub fn say(&self, word: Word, from: Mac) -> io::Result<()> {
        // Safe Rust cannot build a `sockaddr_ll`. To send a whole frame, Linux reads only its protocol and its device, and a
        // `sockaddr_in6` has its port and its flow label at those two offsets.
        let to = SockAddr::from(SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, ETH_P_ARP, self.device, 0));
        SockRef::from(&self.socket).send_to(&frames::encode(word, from, self.address), &to).map(drop)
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

/// A classic BPF program. It accepts the device's frames from `address`, and probes for it. The subnet's other ARP traffic then never
/// wakes the thread that relays sessions.
fn filter(device: u32, address: Ipv4Addr) -> [SockFilter; 9] {
    /// `SKF_AD_OFF + SKF_AD_IFINDEX`: the pseudo-offset of the receiving device.
    const DEVICE_AT: u32 = 0xffff_f008;
    let load = |offset: u32| SockFilter::new(0x20, 0, 0, offset);
    let skip_by_equality = |value: u32, equal: u8, unequal: u8| SockFilter::new(0x15, equal, unequal, value);
    let accept = |bytes: usize| SockFilter::new(0x06, 0, 0, bytes as u32);
    [
        load(DEVICE_AT),
        skip_by_equality(device, 0, 6),
        load(SENDER_IP_AT as u32),
        skip_by_equality(address.to_bits(), 3, 0),
        skip_by_equality(0, 0, 3),
        load(TARGET_IP_AT as u32),
        skip_by_equality(address.to_bits(), 0, 1),
        accept(FRAME_BYTES),
        accept(0),
    ]
}
