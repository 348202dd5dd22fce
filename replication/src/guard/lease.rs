//! The guard's lease timer. When the lease expires, the guard kills Postgres, even if the daemon is frozen or dead.
//!
//! The lease ends at a point on `CLOCK_BOOTTIME`, which daemon and guard share and which advances while the host is suspended. It stands
//! still while a virtual machine is paused. The only sign of such a pause is that the wall clock is set forward afterwards, so that jump
//! kills a leader that commits without a standby.

use pgstead_types::Tick;
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

/// If the wall clock gains more than this on the boot clock during a lease, it was set: by an administrator, or after the host was paused.
/// NTP's gradual adjustment gains far less.
const WALL_JUMP_MAX: Duration = Duration::from_millis(1000);

pub struct LeaseTimer {
    /// A timerfd that becomes readable when the lease expires.
    end: OwnedFd,
    /// A timerfd that becomes readable when the wall clock is set.
    wall: OwnedFd,
    lease: Option<Lease>,
}

#[derive(Clone, Copy)]
struct Lease {
    end: Tick,
    /// If true, a forward jump of the wall clock also ends the lease.
    strict: bool,
    wall_ahead: Duration,
}

impl LeaseTimer {
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        Ok(Self {
            end: timerfd_create(TimerfdClockId::Boottime, flags)?,
            wall: timerfd_create(TimerfdClockId::Realtime, flags)?,
            lease: None,
        })
    }

    /// Replaces the current lease with one that lasts until `end`. Returns false if the current lease has expired: another member may have
    /// been promoted since, so Postgres must be killed even if the guard notices the expiry late.
    pub fn try_set(&mut self, end: Tick, strict: bool, now: Tick) -> io::Result<bool> {
        if self.over(now)?.is_some() {
            return Ok(false);
        }
        timerfd_settime(&self.end, TimerfdTimerFlags::ABSTIME, &at(end.as_nanos()))?;
        let lease = Lease { end, strict, wall_ahead: Tick::wall_ahead() };
        self.lease = Some(lease);
        self.watch_wall()?;
        Ok(true)
    }

    /// Cancels the lease.
    pub fn forget(&mut self) -> io::Result<()> {
        if self.lease.take().is_some() {
            timerfd_settime(&self.end, TimerfdTimerFlags::empty(), &at(0))?;
            timerfd_settime(&self.wall, TimerfdTimerFlags::empty(), &at(0))?;
        }
        Ok(())
    }

    pub fn end(&self) -> Option<Tick> {
        self.lease.map(|lease| lease.end)
    }

    /// Returns the reason why Postgres must be killed now, or `None` while the lease is valid.
    pub fn over(&mut self, now: Tick) -> io::Result<Option<&'static str>> {
        let Some(lease) = self.lease else { return Ok(None) };
        if now >= lease.end {
            return Ok(Some("its lease is over"));
        }
        if Tick::wall_ahead() > lease.wall_ahead + WALL_JUMP_MAX && lease.strict {
            return Ok(Some("the wall clock jumped forward, as if this host had been paused without noticing"));
        }
        let mut set = [0u8; 8];
        if rustix::io::read(&self.wall, &mut set) == Err(Errno::CANCELED) {
            // The wall clock was set without ending the lease. Measure future jumps from its new offset.
            self.lease = Some(Lease { wall_ahead: Tick::wall_ahead(), ..lease });
            self.watch_wall()?;
        }
        Ok(None)
    }

    fn watch_wall(&self) -> io::Result<()> {
        // The wall-clock timer never expires. The kernel cancels it when the wall clock is set, which tells the guard about the jump.
        let never = at(u64::MAX / 2);
        let flags = TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET;
        Ok(timerfd_settime(&self.wall, flags, &never).map(drop)?)
    }

    /// The file descriptors that the guard polls for the lease.
    pub fn fds(&self) -> [BorrowedFd<'_>; 2] {
        [self.end.as_fd(), self.wall.as_fd()]
    }
}

fn at(nanos: u64) -> Itimerspec {
    let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
    let value = Timespec { tv_sec: (nanos / 1_000_000_000) as i64, tv_nsec: (nanos % 1_000_000_000) as i64 };
    Itimerspec { it_interval: zero, it_value: value }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::event::{PollFd, PollFlags, poll};

    #[test]
    fn wakes_at_its_end_and_is_then_over() {
        let mut timer = LeaseTimer::new().unwrap();
        assert_eq!(timer.over(Tick::now()).unwrap(), None);
        let end = Tick::now() + Duration::from_millis(30);
        assert!(timer.try_set(end, true, Tick::now()).unwrap());
        assert_eq!(timer.over(end_before(end)).unwrap(), None);
        let mut fds = [PollFd::from_borrowed_fd(timer.fds()[0], PollFlags::IN)];
        let patience = Timespec { tv_sec: 60, tv_nsec: 0 };
        assert_eq!(poll(&mut fds, Some(&patience)).unwrap(), 1);
        assert!(timer.over(Tick::now()).unwrap().is_some());
        timer.forget().unwrap();
        assert_eq!((timer.end(), timer.over(Tick::now()).unwrap()), (None, None));
    }

    #[test]
    fn a_lease_that_is_over_is_not_prolonged() {
        let mut timer = LeaseTimer::new().unwrap();
        let end = Tick::now() + Duration::from_secs(3600);
        let later = end + Duration::from_secs(3600);
        assert!(timer.try_set(end, true, end_before(end)).unwrap());
        // The guard refuses a renewal that it reads only after the lease has expired.
        assert!(!timer.try_set(later, true, end).unwrap());
        assert_eq!((timer.end(), timer.over(end).unwrap()), (Some(end), Some("its lease is over")));
        // The guard also refuses to renew a lease that a jump of the wall clock has ended. A renewal would reset the saved clock offset and
        // hide the jump.
        let lease = timer.lease.as_mut().unwrap();
        lease.wall_ahead = lease.wall_ahead.saturating_sub(Duration::from_secs(5));
        assert!(!timer.try_set(later, true, end_before(end)).unwrap());
    }

    fn end_before(end: Tick) -> Tick {
        Tick::from_nanos(end.as_nanos() - 1)
    }

    #[test]
    fn a_wall_clock_jump_ends_only_a_strict_lease() {
        let mut timer = LeaseTimer::new().unwrap();
        let end = Tick::now() + Duration::from_secs(3600);
        for strict in [true, false] {
            assert!(timer.try_set(end, strict, Tick::now()).unwrap());
            let lease = timer.lease.as_mut().unwrap();
            // Simulate a forward jump of the wall clock by 5 s since the lease began.
            lease.wall_ahead = lease.wall_ahead.saturating_sub(Duration::from_secs(5));
            assert_eq!(timer.over(Tick::now()).unwrap().is_some(), strict);
            timer.forget().unwrap();
        }
    }
}
