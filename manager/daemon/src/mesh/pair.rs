//! Decides for one peer which path the traffic takes, and whether it goes through the mesh at all. Pure.
//!
//! WireGuard accepts a source address only from the peer that it would send to, so both ends must use the same path. The end with the
//! lower number chooses, and every probe on every path repeats the choice. Silence on all paths changes no path: the peer's daemon may be
//! down while its device, its gateway and its Postgres work on.
//!
//! A pair that no cluster needs *rests* once it is proven: it sends no probes, and only the checks over TCP watch it.

use super::probe::{DIRECT, Numbers, Probe};
use pgstead_types::Tick;
use pgstead_types::network::mesh::PathHealth;
use std::collections::BTreeMap;
use std::time::Duration;

/// Six probes in a row. At 5 % loss they are all lost about once a month.
const SILENT_AFTER: Duration = Duration::from_millis(600);
/// Six probes of full size in a row.
const LARGE_SILENT_AFTER: Duration = Duration::from_secs(3);
/// A change of path stalls TCP for a moment, so a flapping line must not attract the traffic.
const RETURN_AFTER: Duration = Duration::from_secs(5);
/// A path has failed only if the peer has sent this many later rounds. When a daemon stops, its last probes arrive later on longer paths.
const ROUNDS_MISSED: u64 = 3;
/// Both ends say for this long that they may rest, so that each has heard the other.
const REST_AFTER: Duration = Duration::from_secs(1);
const CHECK_PROVEN_EVERY: Duration = Duration::from_secs(5);
const CHECK_UNPROVEN_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Chooses,
    Follows,
}

/// Where a TCP connection to the peer's daemon succeeded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reached {
    Inside,
    OnlyOutside,
    Nowhere,
}

#[derive(Default)]
struct Path {
    heard_at: Option<Tick>,
    /// The session and round of the last probe.
    heard: (u64, u64),
    large_heard_at: Option<Tick>,
    /// Since when probes get through in both directions.
    passes_since: Option<Tick>,
    /// Since when those of full size do too.
    healthy_since: Option<Tick>,
    health: PathHealth,
}

pub struct Pair {
    end: End,
    pub path: u8,
    pub carries_traffic: bool,
    /// The result of the last check.
    pub reached: Option<Reached>,
    checked_at: Option<Tick>,
    is_checking: bool,
    paths: BTreeMap<u8, Path>,
    newest: Option<(Tick, Probe)>,
    pub is_needed: bool,
    /// Since when both ends have said that they may rest.
    agreed_since: Option<Tick>,
}

fn is_within(at: Option<Tick>, time: Duration, now: Tick) -> bool {
    at.is_some_and(|at| now.since(at) < time)
}

impl Pair {
    pub fn new(end: End, path: u8, carries_traffic: bool) -> Self {
        let paths = BTreeMap::new();
        Self {
            end,
            path,
            carries_traffic,
            reached: None,
            checked_at: None,
            is_checking: false,
            paths,
            newest: None,
            is_needed: true,
            agreed_since: None,
        }
    }

    pub fn on_probe(&mut self, path: u8, probe: Probe, has_full_size: bool, now: Tick) {
        let path = self.paths.entry(path).or_default();
        (path.heard_at, path.heard) = (Some(now), (probe.session, probe.round));
        if has_full_size {
            path.large_heard_at = Some(now);
        }
        if self.said(now).is_none_or(|said| said.session != probe.session || said.round <= probe.round) {
            self.newest = Some((now, probe));
        }
    }

    /// The peer's newest probe, unless the peer is silent.
    pub fn said(&self, now: Tick) -> Option<Probe> {
        self.newest.filter(|(at, _)| now.since(*at) < SILENT_AFTER).map(|(_, probe)| probe)
    }

    pub fn health(&self, path: u8) -> PathHealth {
        self.paths.get(&path).map_or(PathHealth::Silent, |path| path.health)
    }

    pub fn is_proven(&self) -> bool {
        self.reached == Some(Reached::Inside) && self.health(self.path) == PathHealth::Healthy
    }

    /// `may_carry` says that the record has both nodes as changed over.
    pub fn decide(&mut self, relays: &[u8], may_carry: bool, now: Tick) {
        if self.rests(now) {
            return;
        }
        self.judge_paths(now);
        let said = self.said(now);
        self.path = match self.end {
            End::Chooses => self.choose_path(relays, now),
            End::Follows => said.map_or(self.path, |said| said.path),
        };
        // The peer may have a newer record. A strict reverse-path filter drops packets for as long as only one end has changed over.
        self.carries_traffic |= self.is_proven() && (may_carry || said.is_some_and(|said| said.carries_traffic));
        let agree = self.may_rest() && said.is_some_and(|said| said.may_rest);
        self.agreed_since = agree.then(|| self.agreed_since.unwrap_or(now));
    }

    fn may_rest(&self) -> bool {
        !self.is_needed && self.carries_traffic && self.path == DIRECT && self.is_proven()
    }

    /// The rest ends when a cluster needs the pair, a check fails, or the peer probes again.
    pub fn rests(&self, now: Tick) -> bool {
        self.may_rest()
            && self.newest.is_some_and(|(_, probe)| probe.may_rest)
            && self.agreed_since.is_some_and(|since| now.since(since) >= REST_AFTER)
    }

    fn judge_paths(&mut self, now: Tick) {
        let said = self.said(now).unwrap_or_default();
        for (number, path) in &mut self.paths {
            let passes = is_within(path.heard_at, SILENT_AFTER, now) && said.hears.has(*number);
            let is_healthy =
                passes && is_within(path.large_heard_at, LARGE_SILENT_AFTER, now) && said.hears_large.has(*number);
            path.passes_since = passes.then(|| path.passes_since.unwrap_or(now));
            path.healthy_since = is_healthy.then(|| path.healthy_since.unwrap_or(now));
            path.health = match path.passes_since {
                Some(_) if is_healthy => PathHealth::Healthy,
                Some(since) if now.since(since) >= LARGE_SILENT_AFTER => PathHealth::DropsLargePackets,
                _ => PathHealth::Silent,
            };
        }
    }

    fn choose_path(&self, relays: &[u8], now: Tick) -> u8 {
        let Some((_, newest)) = self.newest else { return self.path };
        if self.said(now).is_none() {
            // A stopped daemon cannot follow a new choice, and its device still uses this path.
            return newest.path;
        }
        let healthy_for = |path: u8| Some(now.since(self.paths.get(&path)?.healthy_since?));
        if healthy_for(DIRECT) >= Some(RETURN_AFTER) {
            return DIRECT;
        }
        let may_have_stopped = self.paths.get(&self.path).is_some_and(|path| {
            let (session, round) = path.heard;
            let is_last_word = session == newest.session && newest.round.saturating_sub(round) < ROUNDS_MISSED;
            is_last_word && !is_within(path.heard_at, SILENT_AFTER, now)
        });
        if healthy_for(self.path).is_some() || may_have_stopped {
            return self.path;
        }
        // After a restart, some path is heard first. It must not win by those milliseconds.
        let others = relays.iter().copied().chain([DIRECT]).filter(|path| healthy_for(*path) >= Some(SILENT_AFTER));
        others.max_by_key(|path| healthy_for(*path)).unwrap_or(self.path)
    }

    /// This end's part of the next probe.
    pub fn probe(&self, now: Tick) -> Probe {
        let heard = |at: fn(&Path) -> Option<Tick>, time: Duration| -> Numbers {
            self.paths.iter().filter(|(_, path)| is_within(at(path), time, now)).map(|(number, _)| *number).collect()
        };
        Probe {
            hears: heard(|path| path.heard_at, SILENT_AFTER),
            hears_large: heard(|path| path.large_heard_at, LARGE_SILENT_AFTER),
            path: self.path,
            carries_traffic: self.carries_traffic,
            may_rest: self.may_rest(),
            ..Probe::default()
        }
    }

    /// Whether a check over TCP is due. The caller must answer a yes with [`Self::on_checked`].
    pub fn try_begin_check(&mut self, now: Tick) -> bool {
        let every = if self.is_proven() { CHECK_PROVEN_EVERY } else { CHECK_UNPROVEN_EVERY };
        let is_due = !self.is_checking && !is_within(self.checked_at, every, now);
        self.is_checking |= is_due;
        is_due
    }

    pub fn on_checked(&mut self, reached: Reached, now: Tick) {
        (self.reached, self.checked_at, self.is_checking) = (Some(reached), Some(now), false);
        // Otherwise a closed UDP port would cut this node off, and so would a `mesh disable` that it has missed.
        if reached == Reached::OnlyOutside {
            self.carries_traffic = false;
        }
    }
}

#[cfg(test)]
mod tests;
