//! The messages of a witness, and the seal that keeps their contents from it.
//!
//! A witness reads only positions and votes. Each entry is bound to its own position and to the one before it. So a witness can hand on
//! only a log that some leader has written: it cannot add, change or reorder an entry.

use crate::store::envelope::{Ballot, Envelope, LogPosition, StoredEntry, StoredSnapshot};
use crate::store::snapshot_bytes;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgstead_types::NodeId;
use pgstead_types::record::Record;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::io;

/// A log entry, or the snapshot that ends with the entry at this position.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sealed {
    pub at: LogPosition,
    pub base64: String,
}

/// Everything that a witness is ever sent by Raft. No variant has room for a readable entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WitnessCall {
    Append {
        ballot: Ballot,
        previous: Option<LogPosition>,
        entries: Vec<Sealed>,
    },
    Snapshot {
        ballot: Ballot,
        snapshot: Sealed,
    },
    Vote {
        ballot: Ballot,
        last: Option<LogPosition>,
        leadership_transfer: bool,
    },
    PreVote {
        ballot: Ballot,
        last: Option<LogPosition>,
    },
    /// Asks for the witness's log after `committed`, if it has no leader and its log goes beyond `last`.
    HandOn {
        last: Option<LogPosition>,
        committed: Option<LogPosition>,
    },
}

/// The end of a witness's log. The entries follow the snapshot if there is one, and otherwise the caller's committed position.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HandedOn {
    /// The term of the witness's vote.
    pub term: u64,
    pub snapshot: Option<Sealed>,
    pub entries: Vec<Sealed>,
}

/// The keys for one witness.
pub(crate) struct Seal {
    cipher: LessSafeKey,
    /// A nonce is a hash of the text and its position. Two leaders therefore never use one nonce for different texts.
    nonces: hmac::Key,
}

impl Seal {
    /// `None` unless `node` is the record's witness.
    pub fn of(record: &Record, node: NodeId) -> Option<Self> {
        let witness = record.witness.as_ref().filter(|witness| witness.id == node)?;
        Some(Self::new(witness.key.expose()))
    }

    fn new(secret: &str) -> Self {
        let root = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(&root, b"cipher").as_ref());
        let nonces = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&root, b"nonces").as_ref());
        Self { cipher: LessSafeKey::new(cipher.expect("SHA-256 has the length of a ChaCha20 key")), nonces }
    }

    pub fn entries(&self, mut previous: Option<LogPosition>, entries: &[StoredEntry]) -> Vec<Sealed> {
        let seal = |entry: &StoredEntry| {
            let text = serde_json::to_vec(&entry.envelope).expect("an envelope is plain JSON");
            self.close(entry.at, &entry_label(previous.replace(entry.at), entry.at), text)
        };
        entries.iter().map(seal).collect()
    }

    pub fn open_entries(&self, mut previous: Option<LogPosition>, entries: &[Sealed]) -> io::Result<Vec<StoredEntry>> {
        let open = |entry: &Sealed| -> io::Result<StoredEntry> {
            let text = self.open(entry, &entry_label(previous.replace(entry.at), entry.at))?;
            Ok(StoredEntry { at: entry.at, envelope: serde_json::from_slice::<Envelope>(&text)? })
        };
        entries.iter().map(open).collect()
    }

    pub fn snapshot(&self, snapshot: &StoredSnapshot) -> io::Result<Sealed> {
        let at = snapshot.last.ok_or_else(|| io::Error::other("the snapshot has no entry"))?;
        let text = zstd::encode_all(snapshot_bytes::encode(snapshot)?.as_slice(), 1)?;
        Ok(self.close(at, &snapshot_label(at), text))
    }

    pub fn open_snapshot(&self, sealed: &Sealed) -> io::Result<StoredSnapshot> {
        let text = self.open(sealed, &snapshot_label(sealed.at))?;
        snapshot_bytes::decode(&zstd::decode_all(text.as_slice())?)
    }

    fn close(&self, at: LogPosition, label: &str, mut text: Vec<u8>) -> Sealed {
        let mut hash = hmac::Context::with_key(&self.nonces);
        hash.update(label.as_bytes());
        hash.update(&text);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&hash.sign().as_ref()[..NONCE_LEN]);
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(label.as_bytes()), &mut text)
            .expect("no snapshot is as long as ChaCha20's limit of 256 GiB");
        text.extend(nonce);
        Sealed { at, base64: STANDARD.encode(text) }
    }

    fn open(&self, sealed: &Sealed, label: &str) -> io::Result<Vec<u8>> {
        let broken = || io::Error::other(format!("the seal of entry {} is broken", sealed.at.index));
        let mut bytes = STANDARD.decode(&sealed.base64).map_err(|_| broken())?;
        let nonce = bytes.split_off(bytes.len().saturating_sub(NONCE_LEN));
        let nonce = Nonce::try_assume_unique_for_key(&nonce).map_err(|_| broken())?;
        let text = self.cipher.open_in_place(nonce, Aad::from(label.as_bytes()), &mut bytes).map_err(|_| broken())?;
        Ok(text.to_vec())
    }
}

/// The labels are part of the stored form. Each ends with a semicolon, so that none is the start of another.
fn entry_label(previous: Option<LogPosition>, at: LogPosition) -> String {
    let previous = previous.map_or_else(String::new, |previous| format!("{}/{}", previous.term, previous.index));
    format!("entry {}/{} after {previous};", at.term, at.index)
}

fn snapshot_label(at: LogPosition) -> String {
    format!("snapshot {}/{};", at.term, at.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(term: u64, index: u64) -> StoredEntry {
        let envelope = Envelope { version: 1, kind: "password".into(), body: "hunter2".into() };
        StoredEntry { at: LogPosition { term, index }, envelope }
    }

    #[test]
    fn entries_open_only_with_their_key_and_in_the_order_of_one_log() {
        let (seal, log) = (Seal::new("key"), [entry(1, 0), entry(1, 1), entry(3, 2)]);
        let sealed = seal.entries(None, &log);
        assert_eq!(seal.open_entries(None, &sealed).unwrap(), log);
        assert_eq!(seal.open_entries(Some(log[0].at), &sealed[1..]).unwrap(), log[1..]);
        assert!(Seal::new("another").open_entries(None, &sealed).is_err());

        let overwritten = seal.entries(Some(log[0].at), &[entry(2, 1)]).remove(0);
        let moved = Sealed { at: LogPosition { term: 9, index: 1 }, ..sealed[1].clone() };
        let cut = Sealed { base64: "AAAA".into(), ..sealed[1].clone() };
        for second in [overwritten, moved, cut] {
            assert!(seal.open_entries(None, &[sealed[0].clone(), second, sealed[2].clone()]).is_err());
        }
        assert!(seal.open_snapshot(&sealed[0]).is_err());
    }
}
