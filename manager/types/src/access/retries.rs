//! The recent requests that had an `Idempotency-Key`, with their answers. They make a request safe to repeat.

use crate::ids::AccessTokenId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::sync::Arc;
use uuid::Uuid;

/// The record keeps this many keys. With a typical answer, they take 400 kB.
pub const RETRIES_MAX: usize = 1000;
/// A longer answer is not kept, so that the keys cannot make the record large.
pub const ANSWER_BYTES_MAX: usize = 4096;

/// A request's `Idempotency-Key`, with a hash that tells a repetition from another request under the same key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetryKey {
    pub key: String,
    pub request_sha256: String,
    /// Identifies the run of the request. One run may propose several entries. The record refuses the entries of a second run.
    pub attempt: Uuid,
    pub progress: Progress,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Progress {
    /// An action outside the record has begun, and its result is not recorded. A repeated request continues this run.
    Begun,
    /// The request has taken effect. `answer` is `None` if the answer has a secret, is too long, or was never recorded.
    Done { answer: Option<KeptAnswer> },
    /// An action outside the record has failed. The record forgets the key, so that a repeated request tries again.
    Failed,
}

/// The HTTP status and the JSON body of an answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeptAnswer {
    pub status: u16,
    pub body: String,
}

/// Hashes the parts of a request. The length of each part is included, so that bytes cannot move from one part to the next.
pub fn request_sha256(parts: &[&[u8]]) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Kept {
    token: Option<AccessTokenId>,
    retry: RetryKey,
}

/// The last [`RETRIES_MAX`] keys, oldest first. Each token has its own keys. Copies of the record share the list until a key is added.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Kept>", into = "Vec<Kept>")]
pub struct Retries(Arc<VecDeque<(u64, Arc<Kept>)>>);

/// Stands beside each entry, so that a search follows no pointer to the entries with other keys. It is not stored.
fn calc_tag(key: &str) -> u64 {
    key.bytes().fold(0, |tag: u64, byte| tag.wrapping_mul(257).wrapping_add(u64::from(byte)))
}

impl From<Vec<Kept>> for Retries {
    fn from(all: Vec<Kept>) -> Self {
        Self(Arc::new(all.into_iter().map(|kept| (calc_tag(&kept.retry.key), Arc::new(kept))).collect()))
    }
}

impl From<Retries> for Vec<Kept> {
    fn from(all: Retries) -> Self {
        all.0.iter().map(|(_, kept)| Kept::clone(kept)).collect()
    }
}

impl Retries {
    pub fn get(&self, token: Option<AccessTokenId>, key: &str) -> Option<&RetryKey> {
        let wanted = calc_tag(key);
        let found = self.0.iter().rfind(|(tag, kept)| *tag == wanted && kept.token == token && kept.retry.key == key);
        found.map(|(_, kept)| &kept.retry)
    }

    /// Records the progress of a request. Returns whether that changed anything.
    pub(crate) fn keep(&mut self, token: Option<AccessTokenId>, retry: &RetryKey) -> bool {
        let is_news = match (self.get(token, &retry.key).map(|held| &held.progress), &retry.progress) {
            (None, progress) => *progress != Progress::Failed,
            // A later entry of the same run may know less than an earlier one.
            (Some(Progress::Done { .. }), Progress::Done { answer: None } | Progress::Begun | Progress::Failed) => {
                false
            }
            (Some(held), progress) => held != progress,
        };
        if is_news {
            let (all, own) = (Arc::make_mut(&mut self.0), calc_tag(&retry.key));
            all.retain(|(tag, kept)| *tag != own || kept.token != token || kept.retry.key != retry.key);
            if retry.progress != Progress::Failed {
                all.push_back((own, Arc::new(Kept { token, retry: retry.clone() })));
            }
            if all.len() > RETRIES_MAX {
                all.pop_front();
            }
        }
        is_news
    }
}
