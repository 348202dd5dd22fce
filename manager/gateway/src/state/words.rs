//! Hashes of SQL words, and a small set of them. The gateway compares routine names by hash, so it keeps no statement's text.

/// Ignores case and bytes outside ASCII, so a name has one hash in every encoding. A collision only causes a needless probe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WordHash(u64);

impl WordHash {
    pub fn of(word: &[u8]) -> Self {
        Self(hash_bytes(word.iter().filter(|byte| byte.is_ascii()).map(|byte| byte | 0x20)))
    }
}

/// FNV-1a.
pub fn hash_bytes(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// A Bloom filter of every word that a session has sent. The catalog is read only at a probe, long after the words have passed.
/// After 200 different words, 3 % of all other words seem to be in it.
#[derive(Clone, Default)]
pub struct SeenWords([u64; 32]);

impl SeenWords {
    fn bits(word: WordHash) -> [(usize, u64); 2] {
        let mixed = word.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        [mixed >> 53, (mixed >> 42) & 2047].map(|bit| ((bit / 64) as usize, 1 << (bit % 64)))
    }

    pub fn insert(&mut self, word: WordHash) {
        for (slot, bit) in Self::bits(word) {
            self.0[slot] |= bit;
        }
    }

    pub fn insert_all(&mut self) {
        self.0.fill(u64::MAX);
    }

    pub fn may_contain(&self, word: WordHash) -> bool {
        Self::bits(word).iter().all(|(slot, bit)| self.0[*slot] & bit != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seen_word_is_always_found_and_others_rarely() {
        let word = |number: u32| WordHash::of(format!("column_{number}").as_bytes());
        let mut seen = SeenWords::default();
        (0..200).for_each(|number| seen.insert(word(number)));
        assert!((0..200).all(|number| seen.may_contain(word(number))));
        assert!((200..2200).filter(|number| seen.may_contain(word(*number))).count() < 120);
    }

    #[test]
    fn a_name_has_one_hash_in_every_case_and_encoding() {
        assert_eq!(WordHash::of("Wähle".as_bytes()), WordHash::of(b"w\xe4hle"));
    }
}
