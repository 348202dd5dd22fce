//! Times a small flush beside a member's WAL, and notices one that does not return. Errors and a full disk are `health_watch`'s to report.

use crate::member::periodic::Periodic;
use pgstead_replication::AnyInstance;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::service::STALLED_FLUSH;
use pgstead_types::report::{MemberReport, PostgresSeen};
use pgstead_types::{Lsn, Trouble};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// It is a little below two beats of the probe, so that every second beat begins a flush.
const FLUSH_EVERY: Duration = Duration::from_millis(1900);
/// A disk counts as hung if neither the test flush nor Postgres has flushed anything for six beats. A busy disk needs one.
const HUNG: Duration = Duration::from_millis(5900);
/// The time for an asynchronous cluster, whose failover may lose commits.
const HUNG_IF_ASYNC: Duration = Duration::from_secs(15);
/// The usual time is the median of this many flushes.
const KEPT: usize = 5;
/// A smaller change of the usual time is not worth a new report.
const CHANGE_MIN: Duration = Duration::from_millis(1);

#[derive(Default)]
pub struct FlushWatch {
    flush: Periodic<Option<Duration>>,
    /// How far Postgres had flushed its WAL when it was last seen to advance, and the age of the running test flush at that time.
    advanced: (Option<Lsn>, Duration),
    times: VecDeque<Duration>,
    shown: Option<Duration>,
}

impl FlushWatch {
    /// Returns the time to report. `pause_max` is the longest pause that is expected of this host.
    pub fn look(
        &mut self,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        seen: &MemberReport,
        pause_max: Duration,
        wake: &Arc<Notify>,
    ) -> (Option<Duration>, Option<Trouble>) {
        let spec = &cluster.spec;
        if let Some(Some(time)) = self.flush.take() {
            self.note(time);
        }
        if self.flush.is_due(FLUSH_EVERY) {
            // A WAL receiver reads no message while it flushes, so only a silent one can be waiting for its disk. In a change of leader,
            // the member's loop may itself wait for that receiver, and its report does not show the silence.
            let may_wait = seen.as_standby().and_then(|standby| standby.receiver).is_some_and(|it| {
                it.streaming && (Duration::from_millis(it.silent_ms) >= STALLED_FLUSH || !cluster.is_confirmed())
            });
            // Under a limit of writes, one large flush of Postgres may take seconds on a sound disk.
            let asks_postgres = (seen.as_primary().is_some() || may_wait) && spec.io_limits.is_none();
            let instance = instance.clone();
            self.flush.start(Some(wake), async move {
                let time = instance.time_flush().await.ok();
                if asks_postgres && let Ok(postgres) = instance.on_host() {
                    postgres.await_wal_flush().await;
                }
                time
            });
            self.advanced.1 = Duration::ZERO;
        }
        let running = self.flush.running_for().unwrap_or_default();
        let flushed = match &seen.postgres {
            PostgresSeen::Primary(primary) => Some(primary.flushed),
            _ => seen.as_standby().and_then(|standby| Some(standby.position?.lsn)),
        };
        if flushed.is_some() && flushed != self.advanced.0 {
            // A report is up to a beat old, so the first change may be from before the test flush.
            self.advanced = (flushed, if running > FLUSH_EVERY { running } else { Duration::ZERO });
        }
        let patience = if spec.is_asynchronous() { HUNG_IF_ASYNC } else { HUNG };
        let is_hung = running.saturating_sub(self.advanced.1) >= patience.max(pause_max);
        let why = "a flush does not return; is the device suspended (`dmsetup info`), or does its disk hang?";
        let waited = (running >= STALLED_FLUSH * 3 / 2).then(|| Duration::from_secs(running.as_secs()));
        (self.shown.max(waited), is_hung.then(|| Trouble::Unwritable { why: why.to_string() }))
    }

    /// A running flush stays, so that a hung disk never holds more than one thread.
    pub fn forget_times(&mut self) {
        self.flush.take();
        (self.times, self.shown) = Default::default();
    }

    fn note(&mut self, time: Duration) {
        self.times.push_back(time);
        if self.times.len() > KEPT {
            self.times.pop_front();
        }
        let mut sorted = Vec::from_iter(self.times.iter().copied());
        sorted.sort_unstable();
        let usual = sorted[(sorted.len() - 1) / 2];
        if self.shown.is_none_or(|shown| shown.abs_diff(usual) >= CHANGE_MIN.max(shown.min(usual) / 4)) {
            self.shown = Some(usual);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_slow_flushes_and_a_small_drift_change_no_report_but_a_third_slow_one_does() {
        let mut watch = FlushWatch::default();
        let shown = [20, 21, 22, 23, 900, 900, 900].map(|ms| {
            watch.note(Duration::from_millis(ms));
            watch.shown.unwrap().as_millis()
        });
        assert_eq!(shown, [20, 20, 20, 20, 20, 20, 900]);
    }
}
