//! Counts pgstead's own logins to a Postgres, so that they can be told from those of clients in `pg_stat_database.sessions`.

use crate::instance::InstanceConfig;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The counters by run directory. Logins are made from a configuration alone, so the counter cannot live in the instance.
static WATCHED: Mutex<BTreeMap<PathBuf, Weak<AtomicI64>>> = Mutex::new(BTreeMap::new());

/// Counts for as long as it exists.
pub struct OwnLogins(Arc<AtomicI64>);

impl OwnLogins {
    pub fn watch(config: &InstanceConfig) -> Self {
        let mut watched = WATCHED.lock().unwrap_or_else(PoisonError::into_inner);
        watched.retain(|_, counter| counter.strong_count() > 0);
        let counter = Arc::default();
        watched.insert(config.run_dir.clone(), Arc::downgrade(&counter));
        Self(counter)
    }

    /// Includes the logins under way, which Postgres may have counted already.
    pub fn count(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// Takes an attempt back that has failed or was cancelled.
struct Attempt(Option<Arc<AtomicI64>>);

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(counter) = &self.0 {
            counter.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

pub(crate) async fn counted<T, E>(config: &InstanceConfig, login: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let counter = WATCHED.lock().unwrap_or_else(PoisonError::into_inner).get(&config.run_dir).and_then(Weak::upgrade);
    if let Some(counter) = &counter {
        counter.fetch_add(1, Ordering::SeqCst);
    }
    let mut attempt = Attempt(counter);
    let session = Box::pin(login).await?;
    attempt.0.take();
    Ok(session)
}
