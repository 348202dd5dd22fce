//! Judges one line from the answers to pings and probes. Pure.
//!
//! A ping is a request on an open connection. TCP retransmits it ever more slowly, so a late ping proves little. When one is late, the node
//! also probes: it opens new TCP connections, ten a second. The line is down only if six probes in a row get no answer.

use pgstead_types::Tick;
use pgstead_types::network::lines::{LineSeen, LineState};
use std::collections::VecDeque;
use std::time::Duration;

pub const PING_EVERY: Duration = Duration::from_millis(500);
const PROBE_EVERY: Duration = Duration::from_millis(100);
const PROBE_WHILE_DOWN_EVERY: Duration = Duration::from_millis(250);
/// If every tenth exchange is lost, six fail in a row once in a million times.
const PROBES_UNTIL_DOWN: u32 = 6;
/// An answer or a note counts for this long. That covers the restart of a daemon.
pub const WORD_LASTS: Duration = Duration::from_secs(3);
/// The round trip of a line that has never answered: the longest that the default timing supports.
const ROUND_TRIP_ASSUMED: Duration = Duration::from_millis(300);
/// The most that a full queue on the line can delay the verdict.
const QUEUE_MAX: Duration = Duration::from_secs(1);
/// TCP retransmits after 200 ms at the earliest. A ping that is this much slower than the round trip counts as lost once.
const LATE_BY: Duration = Duration::from_millis(150);
/// One minute of pings.
const PINGS_KEPT: usize = 120;
/// A ping and its answer are two packets, so this share of the pings means half as many lost packets.
const LOSSY_PERCENT: usize = 3;
const LARGE_LOST_MAX: u8 = 3;
pub const OUTAGES_COUNT_FOR: Duration = Duration::from_secs(300);

pub struct Line {
    /// The last answer of the daemon, or else the start of the measurement.
    answered: Tick,
    /// False until the first answer, and after a refused connection or an outage.
    is_answering: bool,
    /// The last answer of any kind, also from the host's kernel.
    sign_of_life: Tick,
    /// The probes since then, and the time of the last one.
    probes: u32,
    probed: Tick,
    down_since: Option<Tick>,
    outages: VecDeque<Tick>,
    round_trip: Option<Duration>,
    last_took: Duration,
    /// For each recent ping, whether it was lost.
    lost: VecDeque<bool>,
    /// The large pings in a row that got no answer, although the far host gave signs of life.
    large_lost: u8,
}

/// The answer of a host's kernel to a probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probed {
    Accepted,
    Refused,
}

/// A change that the caller must act on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Turn {
    WentDown,
    Healed,
}

impl Line {
    pub fn new(now: Tick) -> Self {
        Self {
            answered: now,
            is_answering: false,
            sign_of_life: now,
            probes: 0,
            probed: now,
            down_since: None,
            outages: VecDeque::new(),
            round_trip: None,
            last_took: Duration::ZERO,
            lost: VecDeque::new(),
            large_lost: 0,
        }
    }

    /// The daemon has answered a ping. `shortest` is the shortest recent round trip.
    pub fn on_answer(&mut self, shortest: Duration, now: Tick) -> Option<Turn> {
        self.round_trip = Some(self.round_trip.map_or(shortest, |held| steadied(held, shortest)));
        // A daemon that was stopped has answered no pings of any size.
        if self.is_gone(now) {
            self.large_lost = 0;
        }
        (self.answered, self.is_answering) = (now, true);
        self.on_sign_of_life(now)
    }

    /// A ping on an open connection has been answered after `took`, or has timed out.
    pub fn on_ping_ended(&mut self, took: Duration) {
        let Some(round_trip) = self.round_trip.filter(|_| self.down_since.is_none()) else { return };
        if self.lost.len() == PINGS_KEPT {
            self.lost.pop_front();
        }
        self.lost.push_back(took > round_trip + LATE_BY);
        self.last_took = took;
    }

    pub fn on_large_ping_ended(&mut self, sent: Tick, is_lost: bool) {
        let was_up = self.down_since.is_none() && self.outages.back().is_none_or(|at| *at < sent);
        self.large_lost = if is_lost && was_up { self.large_lost.saturating_add(1) } else { 0 };
    }

    pub fn on_probed(&mut self, probed: Probed, now: Tick) -> Option<Turn> {
        self.is_answering &= probed == Probed::Accepted;
        self.on_sign_of_life(now)
    }

    fn on_sign_of_life(&mut self, now: Tick) -> Option<Turn> {
        (self.sign_of_life, self.probes) = (now, 0);
        self.down_since.take().map(|_| Turn::Healed)
    }

    pub fn probe_due(&self) -> Tick {
        let round_trip = self.round_trip.unwrap_or(ROUND_TRIP_ASSUMED);
        match self.probes {
            0 => self.sign_of_life + PING_EVERY + round_trip + PROBE_EVERY,
            1..PROBES_UNTIL_DOWN => self.probed + PROBE_EVERY,
            PROBES_UNTIL_DOWN => self.probed + round_trip.max(self.last_took.min(QUEUE_MAX)) + PROBE_EVERY,
            _ => self.probed + PROBE_WHILE_DOWN_EVERY,
        }
    }

    /// Call this at [`Self::probe_due`]. The verdict counts probes and not time, so a pause of this process never makes a line look down.
    pub fn on_probe_sent(&mut self, now: Tick) -> Option<Turn> {
        let has_failed = self.probes == PROBES_UNTIL_DOWN;
        (self.probes, self.probed) = (self.probes.saturating_add(1), now);
        if !has_failed {
            return None;
        }
        (self.down_since, self.is_answering, self.last_took) = (Some(now), false, Duration::ZERO);
        self.outages.retain(|at| now.since(*at) < OUTAGES_COUNT_FOR);
        self.outages.push_back(now);
        Some(Turn::WentDown)
    }

    /// Whether the host is silent, or its daemon has not answered for longer than a restart takes.
    pub fn is_gone(&self, now: Tick) -> bool {
        self.down_since.is_some() || now.since(self.answered) >= WORD_LASTS + self.round_trip.unwrap_or_default()
    }

    pub fn seen(&self, now: Tick) -> LineSeen {
        let state = match self.down_since {
            Some(_) => LineState::Down,
            None if self.is_answering && !self.is_gone(now) => LineState::Up,
            None => LineState::Unknown,
        };
        let lost = self.lost.iter().filter(|lost| **lost).count();
        let outages = self.outages.iter().filter(|at| now.since(**at) < OUTAGES_COUNT_FOR).count();
        LineSeen {
            state,
            stays_down: self.down_since.is_some_and(|since| now.since(since) >= WORD_LASTS),
            round_trip_us: self.round_trip.map(|took| u32::try_from(took.as_micros()).unwrap_or(u32::MAX)),
            loss_percent: u8::try_from((100 * lost).div_ceil(self.lost.len().max(1))).unwrap_or(100),
            outages: u8::try_from(outages).unwrap_or(u8::MAX),
            drops_large_packets: self.large_lost >= LARGE_LOST_MAX,
            // A break costs a ping or two as well.
            is_lossy: self.lost.len() == PINGS_KEPT && outages == 0 && 100 * lost >= LOSSY_PERCENT * PINGS_KEPT,
        }
    }
}

/// Keeps the published round trip unless it is off by a tenth and by a millisecond, or is twice too long. Each change makes new routes.
fn steadied(held: Duration, measured: Duration) -> Duration {
    let is_off = held.abs_diff(measured) > (held / 10).max(Duration::from_millis(1));
    if is_off || measured < held / 2 { measured } else { held }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Dice;
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn answering(round_trip_ms: u32) -> Line {
        let mut line = Line::new(Tick::default());
        line.on_answer(round_trip_ms * MS, Tick::default());
        line
    }

    /// Sends probes that get no answer, and returns the time at which the line goes down.
    fn fall_silent(line: &mut Line) -> Tick {
        loop {
            let now = line.probe_due();
            if line.on_probe_sent(now) == Some(Turn::WentDown) {
                return now;
            }
        }
    }

    #[test]
    fn a_silent_line_is_down_after_1200_ms_and_two_round_trips_and_heals_with_one_probe() {
        let mut line = answering(80);
        let down = fall_silent(&mut line);
        assert_eq!(down, Tick::from_millis(1200 + 2 * 80));
        let seen = line.seen(down);
        assert_eq!((seen.state, seen.stays_down, seen.round_trip_us), (LineState::Down, false, Some(80_000)));
        let later = down + WORD_LASTS;
        assert!(line.on_probe_sent(later).is_none() && line.seen(later).stays_down);
        assert_eq!(line.on_probed(Probed::Accepted, later), Some(Turn::Healed));
        assert_eq!(line.seen(later).state, LineState::Unknown);
        assert_eq!(line.on_answer(80 * MS, later), None);
        assert_eq!((line.seen(later).state, line.seen(later).outages), (LineState::Up, 1));
        assert_eq!(line.seen(down + OUTAGES_COUNT_FOR).outages, 0);
    }

    #[test]
    fn a_host_without_a_working_daemon_is_unknown_and_never_down() {
        for probed in [Probed::Refused, Probed::Accepted] {
            let mut line = answering(30);
            let mut states = Vec::new();
            for _ in 0..20 {
                let now = line.probe_due();
                assert_eq!(line.on_probe_sent(now).or(line.on_probed(probed, now + 30 * MS)), None);
                states.push((line.seen(now).state, line.is_gone(now)));
            }
            let first = if probed == Probed::Refused { LineState::Unknown } else { LineState::Up };
            assert_eq!((states[0], states[19]), ((first, false), (LineState::Unknown, true)));
        }
    }

    #[test]
    fn a_pause_of_this_process_is_no_outage() {
        let mut line = answering(30);
        assert_eq!(line.on_probe_sent(Tick::from_millis(60_000)), None);
    }

    /// Each packet is lost with a chance of 5 %. To be hard on the line, a lost ping is never retransmitted.
    #[test]
    fn hours_with_five_percent_loss_bring_no_outage_and_show_the_loss() {
        for (seed, round_trip_ms) in [(1, 1), (2, 30), (3, 150), (4, 300)] {
            let (mut dice, mut line, round_trip) = (Dice(seed), answering(round_trip_ms), round_trip_ms * MS);
            let mut passes = || dice.below(100) >= 5 && dice.below(100) >= 5;
            let mut now = Tick::default();
            for _ in 0..20_000 {
                now = now + PING_EVERY;
                let is_lost = !passes();
                while is_lost && line.probes < 100 {
                    now = line.probe_due();
                    assert_eq!(line.on_probe_sent(now), None, "seed {seed}");
                    if passes() {
                        break;
                    }
                }
                line.on_ping_ended(if is_lost { round_trip + 200 * MS } else { round_trip });
                line.on_answer(round_trip, now);
            }
            assert!((2..=20).contains(&line.seen(now).loss_percent), "{:?}", line.seen(now));
        }
    }

    #[test]
    fn a_full_queue_delays_the_verdict_and_jitter_changes_no_round_trip() {
        let mut line = answering(100);
        line.on_ping_ended(5000 * MS);
        assert_eq!(fall_silent(&mut line), Tick::from_millis(1200 + 100 + 1000));
        let steady = |held: u32, measured: u32| steadied(held * MS / 10, measured * MS / 10) == held * MS / 10;
        assert!(steady(1000, 1090) && steady(1000, 910) && steady(2, 9));
        assert!(!steady(1000, 1200) && !steady(9, 2));
    }
}
