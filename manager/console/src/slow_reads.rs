//! Keeps slow reads running between the refreshes of a page, and reuses their answers. A list of backups comes from a bucket, and a page
//! refreshes each second.

use crate::api::{Api, Part, Unread};
use axum::body::Bytes;
use pgstead_types::{AccessTokenId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// An older answer is read again.
const FRESH: Duration = Duration::from_secs(15);
/// A failure is read again sooner, because most come from a change of leader or of controller.
const FAILURE_FRESH: Duration = Duration::from_secs(2);
/// An older answer is not shown while the next one is read.
const SHOWN: Duration = Duration::from_secs(45);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const KEPT_MAX: usize = 512;
/// Open pages must not crowd a repository or a disk.
const RUNNING_MAX: usize = 4;

struct Read {
    began: Tick,
    answer: watch::Receiver<Option<Part<Bytes>>>,
    /// The answer before this one, and the time at which its read began.
    earlier: Option<(Tick, Part<Bytes>)>,
}

impl Read {
    fn is_due_again(&self, age: Duration) -> bool {
        self.answer.borrow().as_ref().is_some_and(|answer| age >= if answer.is_ok() { FRESH } else { FAILURE_FRESH })
    }
}

pub(crate) struct SlowReads {
    /// A token gets only the answers that it has asked for.
    kept: Mutex<BTreeMap<(AccessTokenId, String), Read>>,
    /// Listings of backups have their own turns, so that a repository that hangs delays no other read.
    listings: Arc<Semaphore>,
    others: Arc<Semaphore>,
}

impl Default for SlowReads {
    fn default() -> Self {
        let turns = || Arc::new(Semaphore::new(RUNNING_MAX));
        Self { kept: Mutex::default(), listings: turns(), others: turns() }
    }
}

impl SlowReads {
    /// `patience` counts from the start of the read, so a read that hangs does not slow every refresh.
    pub async fn read(&self, api: &Api, token: AccessTokenId, path: &str, patience: Duration) -> Part<Bytes> {
        let now = Tick::now();
        let (mut answer, left) = {
            let mut kept = self.kept();
            kept.retain(|_, read| now.since(read.began) < SHOWN);
            let key = (token, path.to_string());
            let read = match kept.remove(&key) {
                Some(read) if !read.is_due_again(now.since(read.began)) => read,
                Some(read) => {
                    let earlier = read.answer.borrow().clone().map(|answer| (read.began, answer));
                    Read { earlier, ..self.begin(api, path, now) }
                }
                None if kept.len() >= KEPT_MAX => return Err(Unread::Late(patience)),
                None => self.begin(api, path, now),
            };
            let read = kept.entry(key).or_insert(read);
            let earlier = read.earlier.clone().filter(|(began, _)| now.since(*began) < SHOWN);
            if let Some((_, answer)) = earlier.filter(|_| read.answer.borrow().is_none()) {
                return answer;
            }
            (read.answer.clone(), patience.saturating_sub(now.since(read.began)))
        };
        if !left.is_zero() {
            let _late = tokio::time::timeout(left, answer.wait_for(Option::is_some)).await.is_err();
        }
        answer.borrow().clone().unwrap_or(Err(Unread::Late(patience)))
    }

    /// A change by this token has made its answers old.
    pub fn forget(&self, token: AccessTokenId) {
        self.kept().retain(|(owner, _), _| *owner != token);
    }

    fn begin(&self, api: &Api, path: &str, now: Tick) -> Read {
        let (sender, answer) = watch::channel(None);
        let turns = if path.ends_with("/backups") { &self.listings } else { &self.others };
        let (api, path, turns) = (api.clone(), path.to_string(), turns.clone());
        tokio::spawn(async move {
            let read = async {
                let _turn = turns.acquire().await;
                api.read(&path, READ_TIMEOUT).await
            };
            let read = tokio::time::timeout(READ_TIMEOUT, read).await;
            sender.send_replace(Some(read.unwrap_or(Err(Unread::Late(READ_TIMEOUT)))));
        });
        Read { began: now, answer, earlier: None }
    }

    fn kept(&self) -> MutexGuard<'_, BTreeMap<(AccessTokenId, String), Read>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use futures::FutureExt;
    use pgstead_types::Secret;

    #[tokio::test]
    async fn listings_that_hang_delay_neither_the_next_refresh_nor_other_reads() {
        let router = axum::Router::new()
            .route("/{cluster}/backups", get(std::future::pending::<()>))
            .route("/series", get(async || "[]"));
        let api = Api { router, token: Secret::new("token"), origin: None, is_counted: true };
        let (reads, token, patience) = (SlowReads::default(), AccessTokenId::from_u128(1), Duration::from_millis(5));
        for cluster in 0..RUNNING_MAX {
            let path = format!("/{cluster}/backups");
            assert!(reads.read(&api, token, &path, patience).await.is_err());
            assert!(reads.read(&api, token, &path, patience).now_or_never().is_some(), "the refresh waits again");
        }
        assert_eq!(reads.read(&api, token, "/series", FRESH).await.unwrap(), "[]");
    }

    #[test]
    fn a_failure_is_read_again_sooner_than_an_answer() {
        let read = |answer| Read { began: Tick::now(), answer: watch::channel(answer).1, earlier: None };
        let reads = [None, Some(Ok(Bytes::new())), Some(Err(Unread::Late(FRESH)))].map(read);
        assert_eq!(reads.each_ref().map(|read| read.is_due_again(FAILURE_FRESH)), [false, false, true]);
        assert_eq!(reads.each_ref().map(|read| read.is_due_again(FRESH)), [false, true, true]);
    }
}
