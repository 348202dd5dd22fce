//! A session's handle on the registry. Dropping it removes the session.

use super::roster::{Listed, Roster};
use super::rosters::Rosters;
use super::standing::Standing;
use crate::relay::Signals;
use pgstead_types::routes::session_list::SessionSeen;
use pgstead_types::{ClusterId, Tick};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::OwnedSemaphorePermit;

/// A row in a cluster's roster.
pub struct Presence {
    rosters: Arc<Rosters>,
    cluster: ClusterId,
    serial: u64,
}

impl Presence {
    pub(super) fn new(rosters: &Arc<Rosters>, cluster: ClusterId, standing: Standing, listed: Option<Listed>) -> Self {
        let serial = rosters.next_serial.fetch_add(1, Ordering::Relaxed);
        let presence = Self { rosters: rosters.clone(), cluster, serial };
        presence.change(|roster| roster.insert(serial, standing, listed));
        presence
    }

    /// The roster exists for as long as it has a row.
    fn with<T>(&self, work: impl FnOnce(&mut Roster) -> T) -> T {
        work(self.rosters.lock().entry(self.cluster).or_default())
    }

    fn change(&self, change: impl FnOnce(&mut Roster)) {
        self.with(|roster| {
            change(roster);
            if roster.report().is_some() {
                self.rosters.publish(self.cluster, roster);
            }
        });
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.change(|roster| roster.remove(self.serial));
    }
}

pub struct Entry {
    presence: Presence,
    signals: Arc<Signals>,
    standing: Standing,
    alarm: Option<Tick>,
}

impl Entry {
    pub(super) fn new(rosters: &Arc<Rosters>, cluster: ClusterId, listed: Listed) -> Self {
        let (signals, standing) = (listed.signals.clone(), Standing::default());
        Self { presence: Presence::new(rosters, cluster, standing, Some(listed)), signals, standing, alarm: None }
    }

    /// Takes no lock if the standing is unchanged.
    pub fn report(&mut self, standing: Standing) {
        if std::mem::replace(&mut self.standing, standing) != standing {
            self.presence.change(|roster| roster.set_standing(self.presence.serial, standing));
        }
    }

    /// Raises `Signal::Alarm` at `at` or earlier. A session has one alarm, so it must set a later one again after each alarm.
    /// Takes no lock if an alarm between `now` and `at` is set already.
    pub fn set_alarm(&mut self, now: Tick, at: Tick) {
        if !self.alarm.is_some_and(|set| now < set && set <= at) {
            self.presence.rosters.alarms.set(self.presence.serial, self.alarm.replace(at), at, self.signals.clone());
        }
    }

    /// Reserves the cluster's next free time for the probe of an idle session.
    pub fn reserve_idle_probe(&self, now: Tick) -> Tick {
        self.presence.with(|roster| roster.gates.reserve_idle_probe(now))
    }

    /// Waits until one more probe may run. The future does not borrow the entry.
    pub fn probe_turn(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let probes = self.presence.with(|roster| roster.gates.probes.clone());
        async move { probes.acquire_owned().await.ok() }
    }

    pub fn has_free_probe_turn(&self) -> bool {
        self.presence.with(|roster| roster.gates.probes.available_permits() > 0)
    }

    /// The cluster's sessions and logins at this gateway.
    pub fn count_sessions(&self) -> usize {
        self.presence.with(|roster| roster.len())
    }

    /// Whether a waiting list has asked for a probe.
    pub fn is_probe_asked(&self) -> bool {
        let serial = self.presence.serial;
        self.presence
            .with(|roster| roster.listed(serial).is_some_and(|listed| listed.asked.iter().any(|asked| asked.probe)))
    }

    /// Answers the waiting lists. `describe` gets the description from [`super::Registry::enter`], with the session's age.
    pub fn answer(&self, describe: impl FnOnce(&mut SessionSeen)) {
        let serial = self.presence.serial;
        let take = |listed: &mut Listed| (listed.describe(Tick::now()), std::mem::take(&mut listed.asked));
        let Some((mut seen, lists)) = self.presence.with(|roster| roster.listed(serial).map(take)) else { return };
        describe(&mut seen);
        for list in lists {
            let _ = list.answers.send((serial, seen.clone()));
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some(at) = self.alarm {
            self.presence.rosters.alarms.clear(self.presence.serial, at);
        }
    }
}
