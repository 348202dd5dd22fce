//! The ARP frames about a floating address. All are ordinary ARP requests (RFC 826, RFC 5227).
//!
//! A holder's claim and its release are probes with a mark in the target hardware address. Other hosts ignore that field of a request.

use std::fmt;
use std::net::Ipv4Addr;
use std::time::Duration;

/// An Ethernet header and an ARP packet for IPv4.
pub const FRAME_BYTES: usize = 42;
pub const SENDER_IP_AT: usize = 28;
pub const TARGET_IP_AT: usize = 38;

/// The EtherType of ARP, then: Ethernet, IPv4, and the lengths of their addresses.
const KINDS: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
const CLAIM: [u8; 2] = *b"ph";
const RELEASE: [u8; 2] = *b"pr";
/// The unit of a claim's age. 32 bits of it last 497 days, and older claims are equal.
const AGE_UNIT_MS: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Mac(pub [u8; 6]);

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Word {
    /// Asks whether a host has the address. It changes no ARP cache.
    Probe,
    /// A gateway has held the address for this long. Another holder's kernel answers it like a probe.
    Claim(Duration),
    /// A gateway has given the address up.
    Release,
    /// The sender has the address. Gateways send it as gratuitous ARP, and any kernel's reply reads as this too.
    Have,
}

pub fn encode(word: Word, from: Mac, address: Ipv4Addr) -> Vec<u8> {
    let sender = if word == Word::Have { address } else { Ipv4Addr::UNSPECIFIED };
    let (mark, age) = match word {
        Word::Claim(age) => (CLAIM, u32::try_from(age.as_millis() / u128::from(AGE_UNIT_MS)).unwrap_or(u32::MAX)),
        Word::Release => (RELEASE, 0),
        Word::Probe | Word::Have => ([0; 2], 0),
    };
    let parts: [&[u8]; 9] = [
        &[0xff; 6],
        &from.0,
        &KINDS,
        &REQUEST,
        &from.0,
        &sender.octets(),
        &mark,
        &age.to_be_bytes(),
        &address.octets(),
    ];
    parts.concat()
}

/// `None` for a frame that says nothing about `address`.
pub fn decode(frame: &[u8], address: Ipv4Addr) -> Option<(Mac, Word)> {
    let frame = frame.get(..FRAME_BYTES).filter(|frame| frame[12..20] == KINDS)?;
    let from = Mac(frame[22..SENDER_IP_AT].try_into().ok()?);
    let (sender, target) = (&frame[SENDER_IP_AT..32], &frame[TARGET_IP_AT..]);
    if sender == address.octets() {
        return Some((from, Word::Have));
    }
    if sender != [0; 4] || target != address.octets() || frame[20..22] != REQUEST {
        return None;
    }
    let age = u32::from_be_bytes(frame[34..TARGET_IP_AT].try_into().ok()?);
    let word = match [frame[32], frame[33]] {
        CLAIM => Word::Claim(Duration::from_millis(u64::from(age) * AGE_UNIT_MS)),
        RELEASE => Word::Release,
        _ => Word::Probe,
    };
    Some((from, word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 10);
    const FROM: Mac = Mac([2, 0, 0, 0, 0, 7]);

    #[test]
    fn each_word_reads_back_and_concerns_only_its_address() {
        for word in [Word::Probe, Word::Claim(Duration::from_millis(86_400_010)), Word::Release, Word::Have] {
            let mut frame = encode(word, FROM, ADDRESS);
            assert_eq!(frame.len(), FRAME_BYTES);
            // Ethernet pads short frames.
            frame.resize(60, 0);
            assert_eq!(decode(&frame, ADDRESS), Some((FROM, word)));
            assert_eq!(decode(&frame, Ipv4Addr::new(192, 0, 2, 11)), None);
        }
        assert_eq!(FROM.to_string(), "02:00:00:00:00:07");
    }

    #[test]
    fn a_client_that_asks_for_the_address_is_no_holder() {
        let mut frame = encode(Word::Probe, FROM, ADDRESS);
        frame[SENDER_IP_AT..32].copy_from_slice(&[192, 0, 2, 99]);
        assert_eq!(decode(&frame, ADDRESS), None);
    }

    proptest! {
        #[test]
        fn a_damaged_frame_is_read_only_if_it_names_the_address(at in 0..FRAME_BYTES, byte: u8, length in 0..64usize) {
            let mut frame = encode(Word::Claim(Duration::MAX), FROM, ADDRESS);
            frame[at] = byte;
            frame.resize(length, 0);
            if decode(&frame, ADDRESS).is_some() {
                prop_assert_eq!(&frame[TARGET_IP_AT..FRAME_BYTES], &ADDRESS.octets()[..]);
            }
        }
    }
}
