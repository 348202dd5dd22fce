//! Reserves TCP ports for a test, so that no other test uses them until this test's process exits.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// Start of the port range: above the ports of the cluster tests, and below the kernel's ephemeral ports.
const FIRST: u16 = 30_000;
const COUNT: u32 = 2_700;

pub fn reserved() -> u16 {
    // Start the search at an offset derived from the pid, so that tests that start together try different ports.
    let begin = std::process::id().wrapping_mul(41);
    for place in 0..COUNT {
        let port = FIRST + (begin.wrapping_add(place) % COUNT) as u16;
        let name = SocketAddr::from_abstract_name(format!("pgstead-test-port-{port}"));
        let Ok(held) = name.and_then(|name| UnixListener::bind_addr(&name)) else { continue };
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            // The abstract socket is the port's lock. The kernel releases it when the process exits, however that happens.
            std::mem::forget(held);
            return port;
        }
    }
    panic!("none of {COUNT} ports from {FIRST} on is free");
}
