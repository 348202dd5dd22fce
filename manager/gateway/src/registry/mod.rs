//! The open sessions of a gateway, by cluster. The registry wakes a session when its routes change, its alarm is due or an operator
//! asks about it. It also sums up the sessions' standings for the daemon. Each session decides for itself what to do.

mod alarms;
mod entry;
mod gates;
mod returns;
mod roster;
mod rosters;
mod standing;

pub use entry::Entry;
pub use gates::{LoginTurn, Urgency};
pub use returns::Returns;
pub use standing::{Place, Standing};

use crate::relay::{Signal, Signals};
use crate::routing_table::RouteTable;
use entry::Presence;
use pgstead_types::routes::session_list::{SessionCounters, SessionSeen};
use pgstead_types::routes::sessions::ParkReport;
use pgstead_types::{ClusterId, MemberId, Tick};
use roster::{Asked, Listed};
use rosters::Rosters;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// How long a list waits for the sessions' answers. A probe may take 1 s.
const LIST_DEADLINE: Duration = Duration::from_secs(2);

/// With more clusters than this, those whose counters are all zero get no series in the metrics.
const ZEROS_UP_TO: usize = 500;

pub struct LoginUnderWay {
    under_way: oneshot::Sender<()>,
}

impl LoginUnderWay {
    /// No planned change waits for this login any more.
    pub fn is_overdue(&self) -> bool {
        self.under_way.is_closed()
    }
}

#[derive(Clone)]
pub struct Registry(Arc<Rosters>);

impl Registry {
    /// Starts the task that rings alarms, and that signals every change of `stopping`. The task ends when that channel closes.
    pub fn start<T: Send + Sync + 'static>(mut stopping: watch::Receiver<T>) -> Self {
        let rosters = Arc::new(Rosters::default());
        let registry = Self(rosters.clone());
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = rosters.alarms.ring() => {}
                    changed = stopping.changed() => match changed {
                        Ok(()) => rosters.lock().values().for_each(|roster| roster.raise(Signal::Stop)),
                        Err(_) => return,
                    },
                }
            }
        });
        registry
    }

    /// Adds a session. `seen` describes it until it answers a list. The session must read the routes only after this call.
    pub fn enter(&self, cluster: ClusterId, signals: Arc<Signals>, seen: SessionSeen) -> Entry {
        Entry::new(&self.0, cluster, Listed { signals, seen, began: Tick::now(), asked: Vec::new() })
    }

    /// Makes a planned change wait for a login that is under way, until the result is dropped or `patience` ends.
    pub fn note_login(
        &self,
        cluster: ClusterId,
        place: Place,
        patience: impl Future<Output = ()> + Send + 'static,
    ) -> LoginUnderWay {
        let standing = Standing { place: Some(place), is_logging_in: true, ..Standing::default() };
        let presence = Presence::new(&self.0, cluster, standing, None);
        let (under_way, ended) = oneshot::channel();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = ended => {}
                () = patience => {}
            }
            drop(presence);
        });
        LoginUnderWay { under_way }
    }

    /// Signals the sessions of every cluster whose route differs between the two tables. `next` must be in force already.
    pub fn on_routes(&self, before: &RouteTable, next: &RouteTable) {
        let mut rosters = self.0.lock();
        let changed = next.changed_since(before);
        for id in &changed {
            let roster = rosters.entry(*id).or_default();
            roster.on_route(next.source.clusters.get(id));
            self.0.publish(*id, roster);
            roster.raise(Signal::Routes);
        }
        if !next.keeps_hosts_of(before) {
            rosters.values().for_each(|roster| roster.raise(Signal::Routes));
        }
        // A removed cluster's roster that still has sessions goes with the next removal.
        if changed.iter().any(|id| !next.clusters.contains_key(id)) {
            rosters.retain(|id, roster| next.clusters.contains_key(id) || !roster.is_empty());
        }
    }

    /// The report of each cluster that has a planned change. It changes only with the step, or when a count reaches or leaves zero.
    pub fn reports(&self) -> watch::Receiver<BTreeMap<ClusterId, ParkReport>> {
        self.0.reports.subscribe()
    }

    /// Describes a cluster's sessions, oldest first. With `probe`, sessions between two transactions ask their backend first.
    pub async fn list(&self, cluster: ClusterId, probe: bool) -> Vec<SessionSeen> {
        // Each session answers once, which bounds the channel.
        let (answers, mut answered) = mpsc::unbounded_channel();
        let mut sessions = match self.0.lock().get_mut(&cluster) {
            Some(roster) => roster.ask(&Asked { probe, answers }, Tick::now()),
            None => return Vec::new(),
        };
        let collect = async {
            while let Some((serial, seen)) = answered.recv().await {
                sessions.insert(serial, seen);
            }
        };
        let _ = tokio::time::timeout(LIST_DEADLINE, collect).await;
        let rosters = self.0.lock();
        sessions.retain(|serial, _| rosters.get(&cluster).is_some_and(|roster| roster.has(*serial)));
        sessions.into_values().collect()
    }

    /// Tells a session to end. Returns false if the cluster has no session with this id here.
    pub fn end(&self, cluster: ClusterId, id: u32) -> bool {
        let rosters = self.0.lock();
        rosters
            .get(&cluster)
            .and_then(|roster| roster.signals_of(id))
            .map(|signals| signals.raise(Signal::End))
            .is_some()
    }

    /// Asks the session that has this backend to cancel its request, and waits until it has. Returns false if no session here has it.
    pub async fn cancel_backend(&self, cluster: ClusterId, member: MemberId, pid: u32) -> bool {
        let sessions = self.list(cluster, false).await;
        let Some(seen) = sessions.iter().find(|seen| seen.backend == Some((member, pid))) else { return false };
        let asked = self.0.lock().get(&cluster).and_then(|roster| roster.signals_of(seen.id)).map(Signals::ask_cancel);
        let Some(done) = asked else { return false };
        // The session drops the receipt when it is done.
        let _ = done.await;
        true
    }

    pub fn counters(&self) -> BTreeMap<ClusterId, SessionCounters> {
        let rosters = self.0.lock();
        let all = rosters.iter().map(|(id, roster)| (*id, roster.counters()));
        all.filter(|(_, counters)| rosters.len() <= ZEROS_UP_TO || *counters != SessionCounters::default()).collect()
    }

    /// Changes a cluster's counters. The registry itself counts only `clients`.
    pub fn count(&self, cluster: ClusterId, change: impl FnOnce(&mut SessionCounters)) {
        if let Some(roster) = self.0.lock().get_mut(&cluster) {
            change(&mut roster.counted);
        }
    }

    pub fn returns(&self, cluster: ClusterId) -> Returns {
        self.0.lock().get(&cluster).map(|roster| roster.gates.returns.clone()).unwrap_or_default()
    }

    /// Waits until one more login may go to this member.
    pub async fn login_turn(&self, cluster: ClusterId, member: MemberId, urgency: Urgency) -> LoginTurn {
        let gate = self.0.lock().get_mut(&cluster).map(|roster| roster.gates.of_member(member)).unwrap_or_default();
        gate.turn(urgency).await
    }
}

#[cfg(test)]
mod tests;
