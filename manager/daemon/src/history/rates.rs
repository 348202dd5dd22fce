//! Turns two readings of a member into the figures of a sample. Pure.

use pgstead_api::history::figures::{FIGURE_COUNT, FIGURES};
use pgstead_replication::instance::Statistics;
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::time::Duration;

/// A rate over a longer time would pass for the rate of the last step.
const INTERVAL_MAX: Duration = Duration::from_secs(35);

#[derive(Clone, Debug, Default)]
pub struct Reading {
    pub at: Tick,
    pub postgres: Statistics,
    pub disk: Disk,
    pub size_bytes: Option<f64>,
    pub waiting_clients: f64,
}

/// The file system of a member's data, and its block device.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disk {
    pub free_bytes: Option<f64>,
    /// The time with I/O in flight, since the boot.
    pub busy_ms: Option<f64>,
    /// The reads and writes that have ended since the boot, and the sum of their times.
    pub requests: Option<f64>,
    pub requests_ms: Option<f64>,
}

impl Reading {
    /// Whether the growth of the counters since `before` belongs to the last step.
    pub fn follows(&self, before: &Self) -> bool {
        before.postgres.started == self.postgres.started
            && before.at < self.at
            && self.at.since(before.at) <= INTERVAL_MAX
    }
}

/// Rates are unknown after a restart, a long pause, or a reset of the statistics.
pub fn calc_figures(before: Option<&Reading>, now: &Reading) -> [Option<f64>; FIGURE_COUNT] {
    let before = before.filter(|before| now.follows(before));
    let rate = |counter: fn(&Reading) -> Option<f64>| {
        let before = before?;
        let growth = counter(now)? - counter(before)?;
        (growth >= 0.0).then(|| growth / now.at.since(before.at).as_secs_f64())
    };
    let (hit, read) = (rate(|one| one.postgres.blocks_hit), rate(|one| one.postgres.blocks_read));
    let postgres = &now.postgres;
    let lag_bytes = if postgres.is_primary { postgres.standbys_lag_bytes } else { postgres.own_lag_bytes };
    let figure = |name: &str| match name {
        "commits_per_second" => rate(|one| one.postgres.commits),
        "rollbacks_per_second" => rate(|one| one.postgres.rollbacks),
        "rows_read_per_second" => rate(|one| one.postgres.rows_read),
        "rows_written_per_second" => rate(|one| one.postgres.rows_written),
        "blocks_read_per_second" => read,
        "deadlocks_per_second" => rate(|one| one.postgres.deadlocks),
        "temp_bytes_per_second" => rate(|one| one.postgres.temp_bytes),
        "wal_bytes_per_second" => rate(|one| one.postgres.wal_bytes),
        "cache_hit_percent" => {
            hit.zip(read).filter(|(hit, read)| hit + read > 0.0).map(|(hit, read)| 100.0 * hit / (hit + read))
        }
        "disk_busy_percent" => rate(|one| one.disk.busy_ms).map(|ms| (ms / 10.0).min(100.0)),
        "sessions" => Some(postgres.sessions),
        "sessions_active" => Some(postgres.active),
        "sessions_idle_in_transaction" => Some(postgres.idle_in_transaction),
        "sessions_waiting_lock" => Some(postgres.waiting_lock),
        "sessions_waiting_io" => Some(postgres.waiting_io),
        "sessions_waiting_standby" => Some(postgres.waiting_standby),
        "waiting_clients" => Some(now.waiting_clients),
        "oldest_transaction_seconds" => {
            Some(postgres.oldest.first().map_or(0.0, |session| session.transaction_age_ms as f64 / 1000.0))
        }
        "standbys" => Some(postgres.standbys),
        // The two positions are not read at the same instant.
        "lag_bytes" => lag_bytes.map(|bytes| bytes.max(0.0)),
        "lag_seconds" => postgres.standbys_lag_seconds.filter(|_| postgres.is_primary),
        "slot_wal_bytes" => Some(postgres.slot_wal_bytes.max(0.0)),
        "size_bytes" => now.size_bytes,
        "disk_free_bytes" => now.disk.free_bytes,
        _ => None,
    };
    FIGURES.map(|one| figure(one.name))
}

/// Updates `counters`, and returns those that have grown with their growth. A counter that is missing from `now` keeps its value, so it is
/// not counted twice when its process answers again. A smaller value is that of a new process.
pub fn take_growth<K: Ord + Copy>(counters: &mut BTreeMap<K, u64>, now: BTreeMap<K, u64>) -> Vec<(K, u64)> {
    let growth = |(key, count): (K, u64)| {
        let before = counters.insert(key, count).unwrap_or(0);
        (key, count.checked_sub(before).unwrap_or(count))
    };
    now.into_iter().map(growth).filter(|(_, growth)| *growth > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::history::figures::position;

    fn reading(second: u64, counter: f64) -> Reading {
        let counter = Some(counter);
        let postgres = Statistics {
            is_primary: true,
            wal_bytes: counter,
            commits: counter,
            rollbacks: counter,
            rows_read: counter,
            rows_written: counter,
            blocks_read: counter,
            blocks_hit: counter,
            deadlocks: counter,
            temp_bytes: counter,
            standbys_lag_bytes: Some(-8.0),
            standbys_lag_seconds: Some(0.1),
            ..Statistics::default()
        };
        let disk = Disk { free_bytes: counter, busy_ms: counter, ..Disk::default() };
        Reading { at: Tick::from_millis(second * 1000), postgres, disk, size_bytes: counter, waiting_clients: 0.0 }
    }

    #[test]
    fn a_gateways_waits_are_counted_once() {
        let mut counters = BTreeMap::from([('a', 5), ('b', 7)]);
        assert_eq!(take_growth(&mut counters, [('a', 6), ('c', 2)].into()), [('a', 1), ('c', 2)]);
        assert_eq!(take_growth(&mut counters, [('a', 3), ('b', 7), ('c', 2)].into()), [('a', 3)]);
    }

    #[test]
    fn two_readings_give_every_figure() {
        let all = calc_figures(Some(&reading(10, 1000.0)), &reading(20, 3000.0));
        assert!(all.iter().all(Option::is_some), "{all:?}");
        let some = ["commits_per_second", "cache_hit_percent", "disk_busy_percent", "lag_bytes"];
        assert_eq!(some.map(|name| all[position(name).unwrap()].unwrap()), [200.0, 50.0, 20.0, 0.0]);
    }

    #[test]
    fn a_rate_is_unknown_at_first_and_after_a_reset_a_restart_or_a_pause() {
        let mut restarted = reading(90, 0.0);
        restarted.postgres.started = "earlier".into();
        for before in [None, Some(reading(90, 500.0)), Some(restarted), Some(reading(10, 0.0)), Some(reading(100, 0.0))]
        {
            let all = calc_figures(before.as_ref(), &reading(100, 100.0));
            assert_eq!((all[0], all[position("sessions").unwrap()]), (None, Some(0.0)), "{before:?}");
        }
    }
}
