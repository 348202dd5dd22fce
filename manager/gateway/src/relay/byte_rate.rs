//! Counts the bytes of each cluster's sessions, and slows them to the rate that the daemon sets while the network is contended.
//! A slowed session only reads later, so its peers see a slow line. Replication connections have no meter.

use pgstead_types::{Bytes, ClusterId, Tick};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::Duration;
use tokio::time::Sleep;

/// A rate ends unless the daemon repeats it within this time. A dead daemon could not lift it.
const RATE_LASTS: Duration = Duration::from_secs(10);
/// A cluster that has been quiet may move the bytes of this long a time at once.
const BURST: Duration = Duration::from_millis(100);
/// The longest pause of a session. It notices a closed connection or a lifted rate only afterwards.
const PAUSE_MAX: Duration = Duration::from_secs(2);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Default)]
struct Account {
    relayed_bytes: u64,
    rate: Option<Rate>,
}

#[derive(Clone, Copy)]
struct Rate {
    per_second: Bytes,
    ends_at: Tick,
    /// When the bytes that were read so far would have passed at this rate.
    busy_until: Tick,
}

impl Account {
    fn limit(&mut self, per_second: Option<Bytes>, now: Tick) {
        let busy_until = self.rate.map_or(now, |rate| rate.busy_until);
        self.rate = per_second.map(|per_second| Rate { per_second, ends_at: now + RATE_LASTS, busy_until });
    }

    /// Counts bytes, and returns the pause before the session's next read. Without a rate it does not read the clock.
    fn charge(&mut self, bytes: u64, now: impl FnOnce() -> Tick) -> Duration {
        self.relayed_bytes += bytes;
        let Some(rate) = &mut self.rate else { return Duration::ZERO };
        let now = now();
        if now >= rate.ends_at {
            self.rate = None;
            return Duration::ZERO;
        }
        let cost = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate.per_second.0.max(1)).min(PAUSE_MAX);
        rate.busy_until = (rate.busy_until.max(now) + cost).min(now + BURST + PAUSE_MAX);
        rate.busy_until.since(now + BURST)
    }
}

/// The accounts of the clusters that have had a session in this process.
#[derive(Default)]
pub struct ByteRates(Mutex<BTreeMap<ClusterId, Arc<Mutex<Account>>>>);

impl ByteRates {
    pub fn meter(&self, cluster: ClusterId) -> Meter {
        Meter { account: Some(lock(&self.0).entry(cluster).or_default().clone()), pause: None }
    }

    pub fn relayed_bytes(&self, cluster: ClusterId) -> u64 {
        lock(&self.0).get(&cluster).map_or(0, |account| lock(account).relayed_bytes)
    }

    /// Replaces all rates, and returns each cluster's bytes since the start of the process.
    pub fn limit(&self, per_second: &BTreeMap<ClusterId, Bytes>, now: Tick) -> BTreeMap<ClusterId, Bytes> {
        let mut relayed = BTreeMap::new();
        for (cluster, account) in lock(&self.0).iter() {
            let mut account = lock(account);
            account.limit(per_second.get(cluster).copied(), now);
            relayed.insert(*cluster, Bytes(account.relayed_bytes));
        }
        relayed
    }

    pub fn retain_clusters(&self, exists: impl Fn(ClusterId) -> bool) {
        lock(&self.0).retain(|cluster, _| exists(*cluster));
    }
}

/// One session's access to its cluster's account. The default counts nothing and never pauses.
#[derive(Default)]
pub struct Meter {
    account: Option<Arc<Mutex<Account>>>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Meter {
    pub(super) fn on_read(&mut self, bytes: usize) {
        let Some(account) = &self.account else { return };
        let pause = lock(account).charge(bytes as u64, Tick::now);
        self.pause = (!pause.is_zero()).then(|| Box::pin(tokio::time::sleep(pause)));
    }

    /// If this returns true, the task is woken at the end of the pause.
    pub(super) fn is_paused(&mut self, context: &mut Context<'_>) -> bool {
        self.pause.take_if(|pause| pause.as_mut().poll(context).is_ready());
        self.pause.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(now: Tick) -> Account {
        let mut account = Account::default();
        account.limit(Some(Bytes(1_000_000)), now);
        account
    }

    #[test]
    fn many_sessions_together_get_one_rate() {
        let start = Tick::from_millis(1000);
        for count in [1, 16] {
            let (mut account, mut sessions) = (limited(start), vec![start; count]);
            while let Some(next) = sessions.iter_mut().min().filter(|at| at.since(start).as_secs() < 5) {
                let now = *next;
                *next = now + account.charge(10_000, || now);
                account.limit(Some(Bytes(1_000_000)), now);
            }
            assert!((5_000_000..5_300_000).contains(&account.relayed_bytes), "{}", account.relayed_bytes);
        }
    }

    #[test]
    fn a_pause_is_bounded_and_a_rate_ends_without_the_daemon() {
        let now = Tick::from_millis(1000);
        let mut account = limited(now);
        assert_eq!((0..9).map(|_| account.charge(1 << 30, || now)).max(), Some(PAUSE_MAX));
        assert_eq!(account.charge(1 << 30, || now + RATE_LASTS), Duration::ZERO);
    }
}
