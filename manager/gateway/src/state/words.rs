//! Hashes of SQL words, and a set of them. The gateway compares routine names by hash, so it keeps no statement's text.

/// Ignores the case of ASCII letters. A collision only causes a needless probe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WordHash(u64);

/// Marks a word that a parenthesis follows.
const CALL: u64 = 1;

impl WordHash {
    /// For a word in the server's encoding.
    pub fn of(word: &[u8]) -> Self {
        if !word.is_ascii() && std::str::from_utf8(word).is_err() {
            return Self::in_any_encoding(word);
        }
        Self(hash_bytes(word.iter().map(u8::to_ascii_lowercase)) << 1)
    }

    /// All runs of bytes outside ASCII count as equal, so a name has the same hash in every encoding.
    pub fn in_any_encoding(word: &[u8]) -> Self {
        let runs = word.chunk_by(|one, next| !one.is_ascii() && !next.is_ascii());
        Self(hash_bytes(runs.map(|run| run[0].to_ascii_lowercase().min(0x80))) << 1)
    }

    /// The same word before a parenthesis, as in the call of a routine.
    pub fn as_call(self) -> Self {
        Self(self.0 | CALL)
    }

    pub fn as_name(self) -> Self {
        Self(self.0 & !CALL)
    }

    pub fn is_call(self) -> bool {
        self.0 & CALL != 0
    }
}

/// FNV-1a.
pub fn hash_bytes(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

const SLOTS_MIN: usize = 32;
/// That is 64 KiB, for 12,288 words. A session with more counts as having sent every word.
const SLOTS_MAX: usize = 16 * 1024;

/// Every word that a session has sent, in a hash table of 32-bit keys. The catalog is read only at a probe, long after the words have passed.
#[derive(Clone, Default)]
pub struct SeenWords {
    /// A free slot is 0. At least a quarter is free.
    slots: Vec<u32>,
    count: usize,
    has_all: bool,
}

impl SeenWords {
    fn key(word: WordHash) -> u32 {
        ((word.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32).max(1)
    }

    /// The slot that has the key, or the free one where it belongs.
    fn find(slots: &[u32], key: u32) -> usize {
        let mut at = key as usize & (slots.len() - 1);
        while slots[at] != 0 && slots[at] != key {
            at = (at + 1) & (slots.len() - 1);
        }
        at
    }

    pub fn insert(&mut self, word: WordHash) {
        if self.may_contain(word) {
            return;
        }
        if 4 * (self.count + 1) > 3 * self.slots.len() {
            if self.slots.len() == SLOTS_MAX {
                return self.insert_all();
            }
            let larger = vec![0; SLOTS_MIN.max(2 * self.slots.len())];
            for key in std::mem::replace(&mut self.slots, larger).into_iter().filter(|key| *key != 0) {
                self.put(key);
            }
        }
        self.put(Self::key(word));
        self.count += 1;
    }

    fn put(&mut self, key: u32) {
        let at = Self::find(&self.slots, key);
        self.slots[at] = key;
    }

    pub fn insert_all(&mut self) {
        *self = Self { has_all: true, ..Self::default() };
    }

    pub fn may_contain(&self, word: WordHash) -> bool {
        self.has_all || (self.count > 0 && self.slots[Self::find(&self.slots, Self::key(word))] != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_seen_words_are_found_until_the_set_is_full() {
        let word = |number: u32| WordHash::of(format!("column_{number}").as_bytes());
        let mut seen = SeenWords::default();
        (0..12_000).for_each(|number| seen.insert(word(number)));
        assert!((0..15_000).all(|number| seen.may_contain(word(number)) == (number < 12_000)));
        (12_000..13_000).for_each(|number| seen.insert(word(number)));
        assert!(seen.may_contain(word(20_000)));
    }

    #[test]
    fn a_name_has_one_hash_in_every_case_and_encoding() {
        assert_eq!(WordHash::in_any_encoding("Wähle".as_bytes()), WordHash::of(b"w\xe4hle"));
        assert_eq!(WordHash::in_any_encoding(b"Orders"), WordHash::of(b"orders"));
        assert_ne!(WordHash::of("缓存".as_bytes()), WordHash::of("订单".as_bytes()));
    }
}
