//! The UDP message that two nodes exchange on each of their paths. WireGuard authenticates it, and its source address names the path.

use pgstead_types::network::mesh::NODES_MAX;

/// A path is known by its relay's number, or by this value.
pub const DIRECT: u8 = 0;
const MAGIC: [u8; 4] = *b"pgm1";

/// A set of paths, or of nodes' numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Numbers(u64);

impl Numbers {
    pub fn has(self, number: u8) -> bool {
        number <= NODES_MAX && (self.0 >> number) & 1 == 1
    }
}

impl FromIterator<u8> for Numbers {
    fn from_iter<I: IntoIterator<Item = u8>>(numbers: I) -> Self {
        Self(numbers.into_iter().filter(|number| *number <= NODES_MAX).fold(0, |all, number| all | (1 << number)))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Probe {
    /// Differs between the runs of a daemon.
    pub session: u64,
    /// Grows within a session. Paths differ in length, so probes overtake each other.
    pub round: u64,
    /// The paths on which the sender hears the receiver.
    pub hears: Numbers,
    /// The paths on which it also hears probes of full size.
    pub hears_large: Numbers,
    /// The nodes to which the sender's direct path is healthy.
    pub reaches: Numbers,
    /// The path that the sender uses for the pair's traffic.
    pub path: u8,
    pub carries_traffic: bool,
    /// The sender needs no probes of this pair. It is the first byte of the padding, which older builds leave zero.
    pub may_rest: bool,
}

impl Probe {
    /// Pads the probe to `bytes`, if it is shorter.
    pub fn encode(&self, bytes: usize) -> Vec<u8> {
        let mut message = MAGIC.to_vec();
        for word in [self.session, self.round, self.hears.0, self.hears_large.0, self.reaches.0] {
            message.extend(word.to_be_bytes());
        }
        message.extend([self.path, self.carries_traffic.into()]);
        message.extend(self.may_rest.then_some(1u8));
        message.resize(bytes.max(message.len()), 0);
        message
    }

    pub fn decode(message: &[u8]) -> Option<Self> {
        let mut rest = message.strip_prefix(&MAGIC)?;
        let mut words = [0; 5];
        for word in &mut words {
            let (bytes, after) = rest.split_first_chunk()?;
            (*word, rest) = (u64::from_be_bytes(*bytes), after);
        }
        let [session, round, hears, hears_large, reaches] = words;
        let &[path @ 0..=NODES_MAX, carries @ 0..=1] = rest.first_chunk::<2>()? else { return None };
        let (hears, hears_large, reaches) = (Numbers(hears), Numbers(hears_large), Numbers(reaches));
        Some(Self {
            session,
            round,
            hears,
            hears_large,
            reaches,
            path,
            carries_traffic: carries == 1,
            may_rest: rest.get(2) == Some(&1),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of the smallest probe.
    const SMALL_BYTES: usize = 46;

    #[test]
    fn a_probe_survives_padding_and_no_damage_makes_the_parser_panic() {
        let hears: Numbers = [0, 32, 200].into_iter().collect();
        assert!(hears.has(0) && hears.has(32) && !hears.has(1) && !hears.has(200));
        let probe = Probe { session: 7, round: 9, hears, path: 32, carries_traffic: true, ..Probe::default() };
        assert_eq!(Probe::decode(&probe.encode(1252)), Some(probe));
        let resting = Probe { may_rest: true, ..probe };
        assert_eq!([0, 1252].map(|bytes| Probe::decode(&resting.encode(bytes))), [Some(resting); 2]);
        let whole = probe.encode(0);
        assert_eq!(Probe::decode(&whole), Some(probe));
        for at in 0..SMALL_BYTES {
            assert_eq!(Probe::decode(&whole[..at]), None);
            for byte in 0..=u8::MAX {
                let mut damaged = whole.clone();
                damaged[at] = byte;
                assert!(Probe::decode(&damaged).is_none_or(|read| read.encode(0) == damaged && read.path <= NODES_MAX));
            }
        }
    }
}
