//! Slows down the guessing of passwords. After ten wrong ones in a minute, an address logs in as that role one client at a time, and a
//! second passes after each further failure. The wait comes before the attempt, so that hanging up early gains nothing.

use crate::protocol::wire::Fatal;
use pgstead_types::{ClusterId, Tick};
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

const FAILURES_MAX: usize = 10;
const WINDOW: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);
/// A waiting client takes one of the cluster's connection slots, so it is refused after this time.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// An entry takes about 300 bytes.
const ENTRIES_MAX: usize = 10_000;

/// A cluster, a client's address, and a role.
pub type Guesser = (ClusterId, IpAddr, String);

#[derive(Default)]
pub struct WrongPasswords(Mutex<HashMap<Guesser, Failures>>);

#[derive(Default)]
struct Failures {
    /// The last ten, the newest last.
    times: VecDeque<Tick>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Failures {
    fn count(&self, now: Tick) -> usize {
        self.times.iter().filter(|at| now.since(**at) < WINDOW).count()
    }

    /// The rest of the pause before the next attempt. `None` if attempts are not limited.
    fn pause(&self, now: Tick) -> Option<Duration> {
        let last = self.times.back().filter(|_| self.count(now) >= FAILURES_MAX)?;
        Some(PAUSE.saturating_sub(now.since(*last)))
    }
}

impl WrongPasswords {
    fn entries(&self) -> MutexGuard<'_, HashMap<Guesser, Failures>> {
        self.0.lock().expect("no code panics while it holds this lock")
    }

    fn limit(&self, guesser: &Guesser, now: Tick) -> Option<(Duration, Arc<tokio::sync::Mutex<()>>)> {
        let entries = self.entries();
        let failures = entries.get(guesser)?;
        Some((failures.pause(now)?, failures.turn.clone()))
    }

    /// Waits until this client may try its password. The caller keeps the result until it has noted a failure.
    pub async fn turn(&self, guesser: &Guesser) -> Result<Option<OwnedMutexGuard<()>>, Fatal> {
        let Some((_, turn)) = self.limit(guesser, Tick::now()) else { return Ok(None) };
        let Ok(turn) = tokio::time::timeout(WAIT_MAX, turn.lock_owned()).await else {
            let (_, address, role) = guesser;
            let text = format!("too many wrong passwords for role \"{role}\" came from {address} in the last minute");
            return Err(
                Fatal::new("53300", text).hint("Correct the password of every client on that host, and try again.")
            );
        };
        if let Some((pause, _)) = self.limit(guesser, Tick::now()).filter(|(pause, _)| !pause.is_zero()) {
            tokio::time::sleep(pause).await;
        }
        Ok(Some(turn))
    }

    pub fn note(&self, guesser: Guesser, now: Tick) {
        let mut entries = self.entries();
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&guesser) {
            // The entries with the fewest failures go first, so that made-up names do not push a guesser out.
            let mut counts: Vec<usize> = entries.values().map(|failures| failures.count(now)).collect();
            let (mut excess, limit) = (ENTRIES_MAX / 10, *counts.select_nth_unstable(ENTRIES_MAX / 10).1);
            entries.retain(|_, failures| {
                let goes = excess > 0 && failures.count(now) <= limit;
                excess -= usize::from(goes);
                !goes
            });
        }
        let (address, role) = (guesser.1, guesser.2.clone());
        let failures = entries.entry(guesser).or_default();
        let was_limited = failures.pause(now).is_some();
        if failures.times.len() >= FAILURES_MAX {
            failures.times.pop_front();
        }
        failures.times.push_back(now);
        if !was_limited && failures.pause(now).is_some() {
            tracing::warn!(from = %address, user = ?role, "delays logins after ten wrong passwords in a minute");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guesser(host: u8, role: impl ToString) -> Guesser {
        (ClusterId::from_u128(1), IpAddr::from([10, 0, 0, host]), role.to_string())
    }

    fn pause_ms(wrong: &WrongPasswords, guesser: &Guesser, now_ms: u64) -> Option<u128> {
        wrong.limit(guesser, Tick::from_millis(now_ms)).map(|(pause, _)| pause.as_millis())
    }

    #[test]
    fn the_tenth_failure_in_a_minute_delays_only_that_address_and_role() {
        let (wrong, ann) = (WrongPasswords::default(), guesser(1, "ann"));
        for second in 0..10 {
            assert_eq!(pause_ms(&wrong, &ann, second * 1000), None);
            wrong.note(ann.clone(), Tick::from_millis(second * 1000));
        }
        assert_eq!(pause_ms(&wrong, &ann, 9250), Some(750));
        assert_eq!(pause_ms(&wrong, &ann, 59_999), Some(0));
        assert_eq!(pause_ms(&wrong, &ann, 60_000), None);
        assert_eq!(pause_ms(&wrong, &guesser(2, "ann"), 9250), None);
        assert_eq!(pause_ms(&wrong, &guesser(1, "bob"), 9250), None);
    }

    #[test]
    fn made_up_names_neither_fill_the_memory_nor_push_a_guesser_out() {
        let (wrong, ann) = (WrongPasswords::default(), guesser(1, "ann"));
        (0..FAILURES_MAX).for_each(|_| wrong.note(ann.clone(), Tick::default()));
        (0..2 * ENTRIES_MAX).for_each(|name| wrong.note(guesser(1, name), Tick::from_millis(1)));
        assert!(wrong.entries().len() <= ENTRIES_MAX);
        assert_eq!(pause_ms(&wrong, &ann, 1), Some(999));
    }
}
