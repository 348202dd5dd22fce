//! The header of the PROXY protocol, in its text form (version 1) and its binary form (version 2). With it, a load balancer names the
//! client of a connection. The format is in `proxy-protocol.txt` of HAProxy's documentation.

use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const TEXT_START: &[u8] = b"PROXY ";
const BINARY_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The protocol's limit, with the end of the line.
const TEXT_BYTES_MAX: usize = 107;
/// The protocol allows 64 KiB of extra fields. Cloud balancers send about 100 bytes.
const BINARY_BYTES_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// The connection does not begin with a header.
    Unstated,
    /// The balancer has connected for itself, as in a health check.
    Balancer,
    Client(SocketAddr),
}

#[derive(PartialEq, Eq, Debug)]
enum Parsed {
    /// The header has at least this many more bytes.
    Lacks(usize),
    Whole(Origin),
}

/// Whether the first four bytes of a connection are those of a header.
pub fn begins(word: [u8; 4]) -> bool {
    TEXT_START.starts_with(&word) || BINARY_START.starts_with(&word)
}

/// Reads no byte beyond the header. The caller sets the deadline. A malformed header is an error of the kind `InvalidData`.
pub async fn read(stream: &mut TcpStream) -> io::Result<Origin> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 || ![TEXT_START[0], BINARY_START[0]].contains(&first[0]) {
        return Ok(Origin::Unstated);
    }
    let mut bytes = Vec::new();
    loop {
        match parse(&bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))? {
            Parsed::Whole(origin) => return Ok(origin),
            Parsed::Lacks(count) => {
                let held = bytes.len();
                bytes.resize(held + count, 0);
                stream.read_exact(&mut bytes[held..]).await?;
            }
        }
    }
}

fn parse(bytes: &[u8]) -> Result<Parsed, &'static str> {
    // The shortest header is `PROXY UNKNOWN` and the end of the line.
    match bytes.len() {
        held @ ..15 => Ok(Parsed::Lacks(15 - held)),
        _ if bytes.starts_with(TEXT_START) => parse_text(bytes),
        _ if bytes.starts_with(BINARY_START) => parse_binary(bytes),
        _ => Err("it has the signature of neither version"),
    }
}

fn parse_text(bytes: &[u8]) -> Result<Parsed, &'static str> {
    let Some(line) = bytes.strip_suffix(b"\r\n") else {
        let lacks = if bytes.ends_with(b"\r") { 1 } else { 2 };
        let may_end = bytes.len() + lacks <= TEXT_BYTES_MAX && !bytes.contains(&b'\n');
        return if may_end {
            Ok(Parsed::Lacks(lacks))
        } else {
            Err("its line does not end with CR LF within 107 bytes")
        };
    };
    let line = String::from_utf8_lossy(line);
    let words: Vec<&str> = line.split(' ').collect();
    let (is_ipv4, ends) = match words[..] {
        [_, "UNKNOWN", ..] => return Ok(Parsed::Whole(Origin::Balancer)),
        [_, family @ ("TCP4" | "TCP6"), source, target, source_port, target_port] => {
            (family == "TCP4", [(source, source_port), (target, target_port)])
        }
        _ => return Err("expected TCP4 or TCP6, two addresses and two ports"),
    };
    let ends = ends.map(|(address, port)| {
        let address = address.parse::<IpAddr>().ok().filter(|address| address.is_ipv4() == is_ipv4)?;
        Some(SocketAddr::new(address, port.parse().ok().filter(|_| !port.starts_with('+'))?))
    });
    match ends {
        [Some(client), Some(_)] => Ok(Parsed::Whole(Origin::Client(client))),
        _ => Err("an address or a port cannot be read"),
    }
}

fn parse_binary(bytes: &[u8]) -> Result<Parsed, &'static str> {
    let Some((head, body)) = bytes.split_first_chunk::<16>() else { return Ok(Parsed::Lacks(16 - bytes.len())) };
    let length = usize::from(u16::from_be_bytes([head[14], head[15]]));
    if length > BINARY_BYTES_MAX {
        return Err("it is longer than 4096 bytes");
    }
    if body.len() < length {
        return Ok(Parsed::Lacks(length - body.len()));
    }
    // The version with the command, and the family with the transport. The two addresses come before the two ports.
    let (address, port_at) = match (head[12], head[13]) {
        (0x20, _) | (0x21, 0x00) => return Ok(Parsed::Whole(Origin::Balancer)),
        (0x21, 0x11) => (body.first_chunk::<4>().map(|octets| IpAddr::from(*octets)), 8),
        (0x21, 0x21) => (body.first_chunk::<16>().map(|octets| IpAddr::from(*octets)), 32),
        _ => return Err("expected version 2, and TCP over IPv4 or IPv6"),
    };
    match (address, body.get(port_at..port_at + 4)) {
        (Some(address), Some(&[high, low, _, _])) => {
            Ok(Parsed::Whole(Origin::Client(SocketAddr::new(address, u16::from_be_bytes([high, low])))))
        }
        _ => Err("it is too short for its addresses"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    /// Takes bytes as `read` does. Returns the origin and the number of bytes taken.
    fn take(sent: &[u8]) -> Result<(Origin, usize), &'static str> {
        let mut taken = 0;
        loop {
            match parse(sent.get(..taken).ok_or("the connection has ended")?)? {
                Parsed::Whole(origin) => return Ok((origin, taken)),
                Parsed::Lacks(count) => {
                    assert!(count > 0 && taken + count <= 16 + BINARY_BYTES_MAX);
                    taken += count;
                }
            }
        }
    }

    fn binary(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        [BINARY_START, &[command, family], &u16::try_from(body.len()).unwrap().to_be_bytes(), body].concat()
    }

    fn both_forms(address: IpAddr, port: u16, extra: &[u8]) -> [Vec<u8>; 2] {
        let (word, family, octets) = match address {
            IpAddr::V4(address) => ("TCP4", 0x11, address.octets().to_vec()),
            IpAddr::V6(address) => ("TCP6", 0x21, address.octets().to_vec()),
        };
        let body = [&octets[..], &vec![9; octets.len()], &port.to_be_bytes(), &[21, 56], extra].concat();
        [format!("PROXY {word} {address} {address} {port} 5432\r\n").into_bytes(), binary(0x21, family, &body)]
    }

    #[test]
    fn a_balancer_may_speak_for_itself_and_anything_else_is_refused() {
        for own in
            [b"PROXY UNKNOWN\r\n".to_vec(), binary(0x20, 0, &[]), binary(0x20, 0x11, &[1; 12]), binary(0x21, 0, &[])]
        {
            assert_eq!(take(&own), Ok((Origin::Balancer, own.len())));
        }
        for mut bad in [
            b"PROXY TCP4 ::1 ::1 1 2\r\n".to_vec(),
            b"PROXY TCP4 10.0.0.1 10.0.0.2 65536 2\r\n".to_vec(),
            b"PROXY TCP4 10.0.0.1 10.0.0.2 1 2\n".to_vec(),
            b"PROXY UNKNOWN ".repeat(9),
            b"POST / HTTP/1.1\r\n".to_vec(),
            binary(0x21, 0x11, &[1; 11]),
            binary(0x21, 0x12, &[1; 12]),
            binary(0x31, 0x11, &[1; 12]),
            binary(0x21, 0x11, &[1; BINARY_BYTES_MAX + 1]),
        ] {
            bad.extend([0; 8]);
            assert!(take(&bad).is_err_and(|why| why != "the connection has ended"), "{}", bad.escape_ascii());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(134), cases: 2000, ..ProptestConfig::default() })]

        #[test]
        fn a_header_names_its_client_and_takes_no_byte_of_the_session(address in any::<IpAddr>(), port in any::<u16>(), rest in any::<Vec<u8>>()) {
            for header in both_forms(address, port, &rest) {
                let client = Origin::Client(SocketAddr::new(address, port));
                prop_assert_eq!(take(&[&header[..], &rest].concat()), Ok((client, header.len())));
            }
        }

        #[test]
        fn a_damaged_header_ends_within_the_limits(address in any::<IpAddr>(), damage in prop::collection::vec(any::<(usize, u8)>(), 1..4), rest in any::<Vec<u8>>()) {
            for mut header in both_forms(address, 1, &[]) {
                for (at, byte) in &damage {
                    let at = at % header.len();
                    header[at] = *byte;
                }
                if let Ok((_, taken)) = take(&[&header[..], &rest].concat()) {
                    let is_text = header.starts_with(TEXT_START) && taken <= TEXT_BYTES_MAX;
                    prop_assert!(is_text || header.starts_with(BINARY_START));
                }
            }
        }
    }
}
