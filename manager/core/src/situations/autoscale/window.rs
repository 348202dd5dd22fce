//! Remembers the wanted amounts of one resource, so that only a lasting need changes the size.

use pgstead_types::Tick;
use pgstead_types::autoscale::Autoscale;
use std::collections::VecDeque;

/// Each queue is ordered by amount and by time, so it holds an amount at most once, and its front is the extreme.
#[derive(Default)]
pub(super) struct Window {
    since: Option<Tick>,
    lows: VecDeque<(Tick, u64)>,
    highs: VecDeque<(Tick, u64)>,
}

/// A figure is `None` until the window has watched for its whole time.
pub(super) struct Lasting {
    /// The lowest wanted amount during `grow_after`.
    pub at_least: Option<u64>,
    /// The highest wanted amount during `shrink_after`.
    pub at_most: Option<u64>,
}

impl Window {
    pub fn note(&mut self, wanted: u64, now: Tick, table: &Autoscale) -> Lasting {
        let (grow, shrink) = (table.grow_after(), table.shrink_after());
        let watched = now.since(*self.since.get_or_insert(now));
        self.lows.retain(|(at, amount)| *amount < wanted && now.since(*at) <= grow);
        self.highs.retain(|(at, amount)| *amount > wanted && now.since(*at) <= shrink);
        self.lows.push_back((now, wanted));
        self.highs.push_back((now, wanted));
        Lasting {
            at_least: self.lows.front().filter(|_| watched >= grow).map(|(_, amount)| *amount),
            at_most: self.highs.front().filter(|_| watched >= shrink).map(|(_, amount)| *amount),
        }
    }
}
