//! Backups and verifications leave the processors to others. A nice value would not do that: Linux shares processors between control
//! groups and sessions first, and Postgres has its own.

use crate::work::Progress;
use pgstead_types::Tick;
use rustix::time::{ClockId, clock_gettime};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The kernel counts in steps of 10 ms, so a shorter time cannot be measured.
const WORK_TIME: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Shares of the host's processors: others count as idle below the first, and a backup always gets the second.
const IDLE_BELOW: f64 = 0.25;
const SHARE_MIN: f64 = 0.05;

/// Processor time so far, in seconds.
#[derive(Clone, Copy)]
struct Used {
    at: Tick,
    by_all: f64,
    by_us: f64,
    processors: f64,
}

impl Used {
    fn read() -> Option<Self> {
        let stat = std::fs::read_to_string("/proc/stat").ok()?;
        // User, nice and system, in hundredths.
        let ticks: f64 = stat.split_whitespace().skip(1).take(3).filter_map(|count| count.parse::<f64>().ok()).sum();
        let own = clock_gettime(ClockId::ProcessCPUTime);
        let processors = stat.lines().skip(1).take_while(|line| line.starts_with("cpu")).count().max(1) as f64;
        Some(Self {
            at: Tick::now(),
            by_all: ticks / 100.0,
            by_us: own.tv_sec as f64 + own.tv_nsec as f64 / 1e9,
            processors,
        })
    }
}

/// `others` and `own` are shares of the host. Others get room for twice what they use, because we may be what holds them back.
fn calc_pause(others: f64, own: f64, worked: Duration) -> Duration {
    if others < IDLE_BELOW {
        return Duration::ZERO;
    }
    let allowed = (1.0 - 2.0 * others).max(SHARE_MIN);
    worked.mul_f64((own / allowed - 1.0).max(0.0)).min(PAUSE_MAX)
}

/// Before and after the last pause; `None` where the kernel does not say.
pub struct Pace(Mutex<Option<(Used, Used)>>);

impl Pace {
    pub fn new() -> Self {
        Self(Mutex::new(Used::read().map(|now| (now, now))))
    }

    /// Call it between small steps. One thread pauses with the lock, and so all do.
    pub fn give_way(&self, progress: &Progress) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((paused, resumed)) = last.filter(|(_, resumed)| Tick::now().since(resumed.at) >= WORK_TIME) else {
            return;
        };
        let Some(now) = Used::read() else { return };
        let share = |seconds: f64, since: Used| seconds / now.at.since(since.at).as_secs_f64() / now.processors;
        let others = share((now.by_all - paused.by_all) - (now.by_us - paused.by_us), paused);
        progress.pause(calc_pause(others, share(now.by_us - resumed.by_us, resumed), now.at.since(resumed.at)));
        *last = Used::read().map(|resumed| (now, resumed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_host_is_used_whole_and_a_busy_one_a_little() {
        let pause_ms = |others, own| (calc_pause(others, own, WORK_TIME).as_secs_f64() * 1e3).round() as u64;
        assert_eq!([pause_ms(0.1, 0.9), pause_ms(0.3, 0.3), pause_ms(0.3, 0.6), pause_ms(0.9, 0.7)], [0, 0, 50, 1300]);
    }
}
