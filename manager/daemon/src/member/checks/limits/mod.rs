//! Warns in time of the limits at which a leader's Postgres refuses writes. This file says when the two checks run.
//! Their logins are pgstead's own, so they keep no cluster awake.

mod ages;
mod catalogs;
mod names;

use crate::member::periodic::Turn;
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_types::report::limits::LimitsSeen;
use pgstead_types::{Finding, Tick};
use std::time::Duration;

/// The first reading waits this long, so that it does not compete with the clients that return after a failover or a wake.
const SETTLING: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct LimitWatch {
    leads_since: Option<Tick>,
    ages: ages::AgeWatch,
    catalogs: catalogs::CatalogWatch,
}

impl LimitWatch {
    pub fn look(&mut self, turn: &Turn) -> Option<Box<LimitsSeen>> {
        let (cluster, now) = (turn.cluster, Tick::now());
        if cluster.sleeps() {
            // Nothing ages during a sleep, so the last results stay true.
            self.leads_since = None;
        } else if cluster.leadership.leader() != Some(turn.seen.member) {
            *self = Self::default();
        } else if cluster.is_confirmed() && turn.seen.as_primary().is_some() {
            let is_settled = now.since(*self.leads_since.get_or_insert(now)) >= SETTLING;
            let turn = Turn { may_start: turn.may_start && is_settled, ..*turn };
            self.ages.look(&turn);
            if let Some(next_xid) = self.ages.next_xid() {
                self.catalogs.look(&turn, next_xid);
            }
        }
        let (sequence_percent, invalid_indexes) = self.catalogs.totals.unzip();
        Some(Box::new(LimitsSeen { sequence_percent, invalid_indexes, ..self.ages.seen? }))
    }

    /// They concern the cluster, whichever member leads it.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        self.ages.findings.iter().chain(&self.catalogs.findings).cloned()
    }

    pub fn read_ages_now(&mut self, ended: RunEnded) {
        self.ages.run_now(ended);
    }
}
