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
/// An older answer is not shown while the next one is read.
const SHOWN: Duration = Duration::from_secs(45);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const KEPT_MAX: usize = 512;
/// Open pages must not crowd a repository.
const RUNNING_MAX: usize = 4;

struct Read {
    began: Tick,
    answer: watch::Receiver<Option<Part<Bytes>>>,
    /// The answer before this one, and the time at which its read began.
    earlier: Option<(Tick, Bytes)>,
}

pub(crate) struct SlowReads {
    /// A token gets only the answers that it has asked for.
    kept: Mutex<BTreeMap<(AccessTokenId, String), Read>>,
    running: Arc<Semaphore>,
}

impl Default for SlowReads {
    fn default() -> Self {
        Self { kept: Mutex::default(), running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

impl SlowReads {
    pub async fn read(&self, api: &Api, token: AccessTokenId, path: &str, patience: Duration) -> Part<Bytes> {
        let now = Tick::now();
        let mut answer = {
            let mut kept = self.kept();
            kept.retain(|_, read| now.since(read.began) < SHOWN);
            let key = (token, path.to_string());
            let read = match kept.remove(&key) {
                Some(read) if now.since(read.began) < FRESH || read.answer.borrow().is_none() => read,
                Some(read) => {
                    let earlier = read.answer.borrow().clone().and_then(Result::ok).map(|bytes| (read.began, bytes));
                    Read { earlier, ..self.begin(api, path, now) }
                }
                None if kept.len() >= KEPT_MAX => return Err(Unread::Late(patience)),
                None => self.begin(api, path, now),
            };
            let read = kept.entry(key).or_insert(read);
            let earlier = read.earlier.clone().filter(|(began, _)| now.since(*began) < SHOWN);
            if let Some((_, bytes)) = earlier.filter(|_| read.answer.borrow().is_none()) {
                return Ok(bytes);
            }
            read.answer.clone()
        };
        let _late = tokio::time::timeout(patience, answer.wait_for(Option::is_some)).await.is_err();
        answer.borrow().clone().unwrap_or(Err(Unread::Late(patience)))
    }

    /// A change by this token has made its answers old.
    pub fn forget(&self, token: AccessTokenId) {
        self.kept().retain(|(owner, _), _| *owner != token);
    }

    fn begin(&self, api: &Api, path: &str, now: Tick) -> Read {
        let (sender, answer) = watch::channel(None);
        let (api, path, running) = (api.clone(), path.to_string(), self.running.clone());
        tokio::spawn(async move {
            let read = async {
                let _turn = running.acquire().await;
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
