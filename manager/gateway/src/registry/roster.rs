//! The sessions of one cluster, with the running sum of their standings.

use super::gates::Gates;
use super::standing::Standing;
use crate::relay::{Signal, Signals};
use pgstead_types::Tick;
use pgstead_types::routes::ClusterRoute;
use pgstead_types::routes::session_list::{SessionCounters, SessionSeen};
use pgstead_types::routes::sessions::{ParkReport, PlannedChange};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;

/// A session that has logged in.
pub struct Listed {
    pub signals: Arc<Signals>,
    /// The description for a list that the session does not answer in time.
    pub seen: SessionSeen,
    pub began: Tick,
    pub asked: Vec<Asked>,
}

impl Listed {
    pub fn describe(&self, now: Tick) -> SessionSeen {
        let age_ms = u64::try_from(now.since(self.began).as_millis()).unwrap_or(u64::MAX);
        SessionSeen { age_ms, ..self.seen.clone() }
    }
}

/// A list that waits for a session's description.
#[derive(Clone)]
pub struct Asked {
    pub probe: bool,
    pub answers: mpsc::UnboundedSender<(u64, SessionSeen)>,
}

struct Row {
    standing: Standing,
    /// `None` for a login that is under way.
    listed: Option<Box<Listed>>,
}

#[derive(Default)]
pub struct Roster {
    /// By serial number, so the oldest comes first.
    rows: BTreeMap<u64, Row>,
    change: Option<(PlannedChange, ParkReport)>,
    pub counted: SessionCounters,
    pub gates: Gates,
}

impl Roster {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn has(&self, serial: u64) -> bool {
        self.rows.contains_key(&serial)
    }

    pub fn insert(&mut self, serial: u64, standing: Standing, listed: Option<Listed>) {
        self.rows.insert(serial, Row { standing: Standing::default(), listed: listed.map(Box::new) });
        self.set_standing(serial, standing);
    }

    pub fn remove(&mut self, serial: u64) {
        self.set_standing(serial, Standing::default());
        self.rows.remove(&serial);
    }

    pub fn set_standing(&mut self, serial: u64, standing: Standing) {
        let Some(row) = self.rows.get_mut(&serial) else { return };
        let before = std::mem::replace(&mut row.standing, standing);
        if let Some((change, sum)) = &mut self.change {
            combine(sum, standing.calc_share(change), u32::saturating_add);
            combine(sum, before.calc_share(change), u32::saturating_sub);
        }
    }

    /// `None` means that the cluster is gone.
    pub fn on_route(&mut self, route: Option<&ClusterRoute>) {
        self.set_change(route.and_then(|route| route.sessions.change.clone()));
        let members = route.into_iter().flat_map(|route| route.leader.iter().chain(&route.replicas));
        self.gates.retain_members(&members.map(|endpoint| endpoint.member).collect::<Vec<_>>());
    }

    pub fn set_change(&mut self, change: Option<PlannedChange>) {
        self.change = change.map(|change| {
            let mut sum = ParkReport { step: change.step, ..ParkReport::default() };
            for row in self.rows.values() {
                combine(&mut sum, row.standing.calc_share(&change), u32::saturating_add);
            }
            (change, sum)
        });
    }

    pub fn report(&self) -> Option<ParkReport> {
        self.change.as_ref().map(|(_, sum)| *sum)
    }

    fn sessions(&self) -> impl Iterator<Item = &Listed> {
        self.rows.values().filter_map(|row| row.listed.as_deref())
    }

    pub fn listed(&mut self, serial: u64) -> Option<&mut Listed> {
        self.rows.get_mut(&serial)?.listed.as_deref_mut()
    }

    pub fn raise(&self, signal: Signal) {
        self.sessions().for_each(|listed| listed.signals.raise(signal));
    }

    pub fn signals_of(&self, id: u32) -> Option<&Signals> {
        self.sessions().find(|listed| listed.seen.id == id).map(|listed| &*listed.signals)
    }

    /// Asks every session for its description. Returns the descriptions that hold without an answer.
    pub fn ask(&mut self, asked: &Asked, now: Tick) -> BTreeMap<u64, SessionSeen> {
        let mut sessions = BTreeMap::new();
        for (serial, row) in &mut self.rows {
            let Some(listed) = &mut row.listed else { continue };
            listed.asked.retain(|earlier| !earlier.answers.is_closed());
            listed.asked.push(asked.clone());
            listed.signals.raise(Signal::List);
            sessions.insert(*serial, listed.describe(now));
        }
        sessions
    }

    pub fn counters(&self) -> SessionCounters {
        SessionCounters { clients: self.sessions().count() as u64, ..self.counted.clone() }
    }
}

fn combine(sum: &mut ParkReport, share: ParkReport, by: fn(u32, u32) -> u32) {
    sum.long_transactions = by(sum.long_transactions, share.long_transactions);
    sum.unparked = by(sum.unparked, share.unparked);
    sum.listeners = by(sum.listeners, share.listeners);
    sum.on_leaving = by(sum.on_leaving, share.on_leaving);
}
