//! Carries the packets between a test's regions, in a thread. Unlike a drill's lines, these can be thin, and can change at any time.

use anyhow::Context;
use pgstead_types::Tick;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

/// A thin line drops the packets that would wait longer than this, as a router with a full queue does.
const QUEUE_MAX: Duration = Duration::from_millis(200);
/// The thread notices this soon that its test has ended.
const IDLE_WAIT: Duration = Duration::from_millis(200);
/// From one device at a time, so that a bulk copy does not hold up the packets that are due.
const BURST_MAX: usize = 64;

/// The default has no delay, no loss and no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Line {
    pub rtt: Duration,
    pub loss_percent: u8,
    pub bits_per_second: Option<u64>,
    /// Larger packets vanish without an ICMP error.
    pub mtu: Option<usize>,
}

impl Line {
    pub fn of_ms(rtt_ms: u64) -> Self {
        Self { rtt: Duration::from_millis(rtt_ms), ..Self::default() }
    }
}

/// One direction of a line.
#[derive(Default)]
pub(super) struct Way {
    pub line: Line,
    pub is_cut: bool,
    pub carried_bytes: u64,
    /// When a thin line has sent all that it holds.
    free_at: Tick,
    /// State of a linear congruential generator.
    luck: u64,
    held: VecDeque<(Tick, Vec<u8>)>,
}

impl Way {
    fn take(&mut self, packet: &[u8], now: Tick) {
        self.luck = self.luck.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let is_lost = (self.luck >> 33) % 100 < u64::from(self.line.loss_percent);
        let is_too_large = self.line.mtu.is_some_and(|mtu| packet.len() > mtu);
        if self.is_cut || is_lost || is_too_large || self.free_at.since(now) > QUEUE_MAX {
            return;
        }
        let bytes = packet.len() as u64;
        let sending_ns = self.line.bits_per_second.map_or(0, |rate| bytes * 8_000_000_000 / rate);
        self.free_at = self.free_at.max(now) + Duration::from_nanos(sending_ns);
        self.carried_bytes += bytes;
        self.held.push_back((self.free_at + self.line.rtt / 2, packet.to_vec()));
    }
}

/// By the numbers of the sender's and the receiver's regions.
type Ways = BTreeMap<(usize, usize), Way>;

pub(super) struct Lines(Arc<Mutex<Ways>>);

impl Lines {
    /// Creates the devices `line1` and so on in this thread's namespace.
    pub fn start(regions: usize) -> anyhow::Result<Self> {
        let devices: std::io::Result<Vec<_>> =
            (1..=regions).map(|region| pgstead_drills::create_tun(&format!("line{region}"))).collect();
        let (devices, ways) = (devices.context("cannot create a TUN device")?, Arc::default());
        let carried = Arc::downgrade(&ways);
        std::thread::spawn(move || carry(&devices, &carried));
        Ok(Self(ways))
    }

    pub fn with<T>(&self, from: usize, to: usize, change: impl FnOnce(&mut Way) -> T) -> T {
        change(lock(&self.0).entry((from, to)).or_default())
    }

    pub fn heal(&self) {
        lock(&self.0).values_mut().for_each(|way| way.is_cut = false);
    }
}

fn lock(ways: &Mutex<Ways>) -> MutexGuard<'_, Ways> {
    ways.lock().expect("nothing panics while it holds the lines")
}

fn carry(devices: &[OwnedFd], ways: &Weak<Mutex<Ways>>) {
    let mut packet = [0; 2048];
    while let Some(shared) = ways.upgrade() {
        let mut ways = lock(&shared);
        for (device, from) in devices.iter().zip(1..) {
            for _ in 0..BURST_MAX {
                let Ok(length) = rustix::io::read(device, &mut packet) else { break };
                // The second byte of an IPv4 destination is its region.
                if length >= 20 && packet[0] >> 4 == 4 {
                    ways.entry((from, packet[17].into())).or_default().take(&packet[..length], Tick::now());
                }
            }
        }
        let now = Tick::now();
        for ((from, _), way) in ways.iter_mut() {
            while let Some((_, due)) = way.held.pop_front_if(|(at, _)| *at <= now) {
                let _ = rustix::io::write(&devices[from - 1], &due);
            }
        }
        let next = ways.values().filter_map(|way| Some(way.held.front()?.0)).min();
        drop(ways);
        let wait = Timespec::try_from(next.map_or(IDLE_WAIT, |at| at.since(Tick::now()))).ok();
        let mut polled: Vec<_> = devices.iter().map(|device| PollFd::new(device, PollFlags::IN)).collect();
        let _ = poll(&mut polled, wait.as_ref());
    }
}
