//! Creates TUN devices. The device lives as long as its file, also after it has moved to another network namespace.

use rustix::fs::{Mode, OFlags};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use std::io;
use std::os::fd::OwnedFd;

pub const DEVICE: &str = "/dev/net/tun";
/// These are from `linux/if_tun.h`.
const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
const IFF_TUN: i16 = 0x0001;
const IFF_NO_PI: i16 = 0x1000;

/// `struct ifreq`, of 40 bytes.
#[repr(C, align(8))]
struct Request {
    name: [u8; 16],
    flags: i16,
    unused: [u8; 22],
}

/// Each read or write of the file is one IP packet, and neither blocks. `name` has at most 15 bytes.
#[expect(unsafe_code, reason = "TUNSETIFF has no safe form")]
pub fn create(name: &str) -> io::Result<OwnedFd> {
    let file = rustix::fs::open(DEVICE, OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    let mut request = Request { name: [0; 16], flags: IFF_TUN | IFF_NO_PI, unused: [0; 22] };
    request.name.iter_mut().zip(name.bytes().take(15)).for_each(|(to, byte)| *to = byte);
    // SAFETY: TUNSETIFF reads and writes one `struct ifreq`. `Request` is as large, and is valid with any bytes in it.
    unsafe { ioctl(&file, Updater::<TUNSETIFF, Request>::new(&mut request)) }?;
    Ok(file)
}
