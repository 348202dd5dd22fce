//! The events that this node has yet to bring into the record, such as password reads. A file keeps them across restarts.

use crate::host::files::{ensure_dir, read_json, write_json};
use pgstead_types::access::audit::{DeferredEvent, QUIET_MS};
use pgstead_types::{EventKind, Tick};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// Further events are dropped and counted. The file is rewritten for each event, and has about 1.5 MB at this length.
const WAITING_MAX: usize = 5000;
/// One token's refusals get an event for this many routes in a minute, for each cluster. Further ones are counted with the last.
const ROUTES_MAX: usize = 10;

pub(super) struct Outbox {
    path: PathBuf,
    state: Mutex<State>,
    /// Held while the file is written, so that an older list cannot replace a newer one.
    saving: Mutex<()>,
    /// Is notified when an event was added.
    pub(super) added: Notify,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<DeferredEvent>,
    /// The events of the last minute, delivered or not.
    recent: VecDeque<Recent>,
    dropped: u64,
}

struct Recent {
    at: Tick,
    event: DeferredEvent,
    /// The later refusals that got no event of their own.
    more: u64,
}

impl State {
    /// Forgets the events that are a minute old. One that was followed by more refusals leaves an event with their number.
    fn expire(&mut self, now: Tick) {
        while let Some(old) = self.recent.pop_front_if(|old| now.since(old.at).as_millis() >= u128::from(QUIET_MS)) {
            if old.more > 0 && self.waiting.len() < WAITING_MAX {
                let message = format!(
                    "{} was refused again; further refusals in that minute: {}",
                    old.event.request_line(),
                    old.more
                );
                let at = old.event.at.plus(Duration::from_millis(QUIET_MS));
                self.waiting.push_back(DeferredEvent { at, message, ..old.event });
            }
        }
    }
}

impl Outbox {
    pub(super) fn open(path: PathBuf) -> Self {
        let waiting: Option<VecDeque<DeferredEvent>> = read_json(&path).unwrap_or_else(|error| {
            tracing::error!(%error, "the audit's events in {} cannot be read, and are lost", path.display());
            None
        });
        let state = State { waiting: waiting.unwrap_or_default(), ..State::default() };
        Self { path, state: Mutex::new(state), saving: Mutex::default(), added: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event in memory. Returns false if it repeats a recent event, or if there is no room.
    pub(super) fn add(&self, event: DeferredEvent, now: Tick) -> bool {
        let mut state = self.state();
        state.expire(now);
        // The password may have changed since the last read, and the new one needs its own mark.
        let says_it = |held: &DeferredEvent| {
            (event.exposes.is_none() || event.exposes == held.exposes)
                && event.repeats(held.at, &held.kind, &held.message, held.cluster, &held.by)
        };
        let mut alike: Vec<&mut Recent> = state.recent.iter_mut().filter(|held| says_it(&held.event)).collect();
        if event.kind == EventKind::RequestRefused {
            let of_route = alike.iter().position(|held| held.event.request_line() == event.request_line());
            if let Some(place) = of_route.or((alike.len() >= ROUTES_MAX).then(|| alike.len() - 1)) {
                alike[place].more += 1;
                return false;
            }
        } else if !alike.is_empty() {
            return false;
        }
        if state.recent.len() >= WAITING_MAX {
            state.recent.pop_front();
        }
        state.recent.push_back(Recent { at: now, event: event.clone(), more: 0 });
        if state.waiting.len() >= WAITING_MAX {
            state.dropped += 1;
            tracing::warn!(token = %event.by.name, "too many events wait for a quorum, so this one is only logged: {}", event.message);
            return false;
        }
        state.waiting.push_back(event);
        self.added.notify_one();
        true
    }

    /// Adds the counts of refusals that are due. Returns the time after which it must be called again, if at all.
    pub(super) fn add_counts(&self, now: Tick) -> Option<Duration> {
        let mut state = self.state();
        state.expire(now);
        state.recent.front().map(|oldest| (oldest.at + Duration::from_millis(QUIET_MS)).since(now))
    }

    pub(super) fn oldest(&self, count: usize) -> Vec<DeferredEvent> {
        self.state().waiting.iter().take(count).cloned().collect()
    }

    /// Forgets the oldest events, which the record has now.
    pub(super) fn remove_oldest(&self, count: usize) {
        let mut state = self.state();
        let count = count.min(state.waiting.len());
        state.waiting.drain(..count);
    }

    /// The numbers of waiting events and of dropped events.
    pub(super) fn counts(&self) -> (u64, u64) {
        let state = self.state();
        (state.waiting.len() as u64, state.dropped)
    }

    /// Writes the file. It blocks. After a failure, the events are still delivered from memory.
    pub(super) fn save(&self) {
        let _saving = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = self.oldest(WAITING_MAX);
        let directory = self.path.parent().map_or(Ok(()), |directory| ensure_dir(directory, 0o700));
        if let Err(error) = directory.and_then(|()| write_json(&self.path, &waiting)) {
            tracing::warn!(%error, "cannot write {}; the audit's events wait in memory only", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::access::audit::{Action, Requester};
    use pgstead_types::{ClusterId, WallTime};

    fn add(outbox: &Outbox, second: u32, role: &str) -> bool {
        let by = Requester { name: "ci".into(), token: None, address: None, request_id: second.to_string() };
        let event = DeferredEvent::password_read(WallTime(i64::from(second) * 1000), ClusterId::from_u128(1), role, by);
        outbox.add(event, Tick::from_millis(u64::from(second) * 1000))
    }

    #[test]
    fn one_read_a_minute_waits_across_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal/waiting.json");
        let outbox = Outbox::open(path.clone());
        let added =
            [(0, "app"), (59, "app"), (59, "etl"), (60, "app")].map(|(second, role)| add(&outbox, second, role));
        assert_eq!(added, [true, false, true, true]);
        outbox.remove_oldest(1);
        outbox.save();
        let waiting = Outbox::open(path.clone()).oldest(10);
        assert_eq!(waiting.iter().map(|event| event.at.0).collect::<Vec<_>>(), [59_000, 60_000]);
        std::fs::write(&path, "[{").unwrap();
        assert_eq!(Outbox::open(path).counts(), (0, 0), "a damaged file does not stop the daemon");
    }

    #[test]
    fn refusals_are_merged_by_their_route_and_counted() {
        let dir = tempfile::tempdir().unwrap();
        let outbox = Outbox::open(dir.path().join("waiting.json"));
        let by = Requester { name: "ci".into(), token: None, address: None, request_id: String::new() };
        let read = DeferredEvent::password_read(WallTime(0), ClusterId::from_u128(1), "app", by);
        let refuse = |line: &str| {
            let (kind, message) = (EventKind::RequestRefused, "it needs an owner".to_string());
            let action = Some(Action::refused(line.to_string()));
            outbox.add(DeferredEvent { kind, message, action, ..read.clone() }, Tick::default())
        };
        assert_eq!(["GET /logs", "DELETE /cart", "GET /logs", "GET /logs"].map(refuse), [true, true, false, false]);
        assert_eq!((0..50).filter(|number| refuse(&format!("GET /{number}"))).count(), ROUTES_MAX - 2);
        outbox.remove_oldest(ROUTES_MAX);
        assert_eq!(outbox.add_counts(Tick::from_millis(1000)), Some(Duration::from_secs(59)));
        assert_eq!(outbox.add_counts(Tick::from_millis(QUIET_MS)), None);
        let counts = Vec::from_iter(outbox.oldest(9).into_iter().map(|event| event.message));
        assert_eq!(counts[0], "GET /logs was refused again; further refusals in that minute: 2");
        assert!(counts.len() == 2 && counts[1].ends_with(": 42"), "{counts:?}");
    }

    #[test]
    fn events_beyond_the_limit_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let outbox = Outbox::open(dir.path().join("waiting.json"));
        for minute in 0..5002 {
            add(&outbox, minute * 60, "app");
        }
        assert_eq!(outbox.counts(), (5000, 2));
    }

    #[test]
    fn a_read_that_exposes_another_password_is_no_repetition() {
        let dir = tempfile::tempdir().unwrap();
        let outbox = Outbox::open(dir.path().join("waiting.json"));
        assert!(add(&outbox, 0, "app"));
        let first = outbox.oldest(1).remove(0);
        let read = |password: &str| {
            let exposes = Some(pgstead_types::trust::lock_out::Fingerprint::of(password));
            outbox.add(DeferredEvent { exposes, ..first.clone() }, Tick::from_millis(1))
        };
        assert_eq!(["one", "one", "two"].map(read), [true, false, true]);
    }
}
