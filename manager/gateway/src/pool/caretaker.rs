//! The one task of a pool. It ends waits that are over, closes idle backends, audits backends that no client came back to, and reads a
//! large catalog. So a transaction needs no timer of its own. The task sleeps while its pool has no backend, and ends with the pool.

use super::queue::{Idle, Queue};
use super::setup::Setup;
use super::shared_backend::{Audit, SharedBackend};
use super::slots::{Pool, Slot};
use crate::routing_table::{Cluster, RouteTable};
use crate::state::{self, Catalogs, Depth, ProbeError, Probing, Tracker};
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{MemberId, Tick};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

/// `pool_wait` is exact to within this time.
const TICK: Duration = Duration::from_millis(100);
/// An idle backend takes a connection slot.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The limit in a pool without clients. `DROP DATABASE` and a copy of a template wait 5 s for the other backends to exit.
const DESERTED_MAX: Duration = Duration::from_secs(2);
/// Only a backend that was used this recently begins to read the catalog, so a pool at rest runs no query.
const IN_USE: Duration = Duration::from_secs(1);
/// The steps of one reader. They take a pass over some hundred thousand tables.
const READER_STEPS_MAX: usize = 2048;

pub struct Caretaker {
    pub routes: watch::Receiver<Arc<RouteTable>>,
    pub catalogs: Arc<Catalogs>,
    pub reader: Option<JoinHandle<()>>,
}

impl Caretaker {
    /// Keeps the pool alive for as long as it has backends, so that they outlive a short-lived client.
    pub async fn run(mut self, pool: Weak<Pool>, stirred: Arc<Notify>) {
        loop {
            stirred.notified().await;
            let Some(pool) = pool.upgrade() else { return };
            while self.tend(&pool, Tick::now()) {
                if let Ok(Err(_)) = tokio::time::timeout(TICK, self.routes.changed()).await {
                    return;
                }
            }
        }
    }

    /// Returns whether the pool has any backend or waiting client.
    fn tend(&mut self, pool: &Arc<Pool>, now: Tick) -> bool {
        let cluster = self.routes.borrow_and_update().clusters.get(&pool.name.0).cloned();
        let size = cluster.as_ref().map_or(0, |cluster| pool.resize(cluster));
        let idle_max = if pool.has_clients() { IDLE_MAX } else { DESERTED_MAX };
        let is_wanted = |idle: &Idle<Box<SharedBackend>>| {
            let target = &idle.backend.backend.target;
            let serves = |cluster: &Arc<Cluster>| {
                cluster.still_serves(target) && !cluster.is_leaving(target) && !cluster.route.sessions.sleeps
            };
            now.since(idle.since) < idle_max && cluster.as_ref().is_some_and(serves)
        };
        // A probe that the leader's stop interrupts would prove nothing.
        let may_audit = cluster.as_ref().is_some_and(|cluster| cluster.phase(now) != Some(LeaderPhase::Parking));
        let mut taken = Vec::new();
        let has_work = {
            let mut queues = pool.queues();
            for (member, queue) in queues.iter_mut() {
                queue.on_tick(size, now);
                for surplus in queue.take_surplus() {
                    tokio::spawn(surplus.backend.close());
                }
                let picks =
                    |idle: &Idle<Box<SharedBackend>>| !is_wanted(idle) || (may_audit && idle.backend.is_audit_due(now));
                taken.extend(queue.take_idle(picks).into_iter().map(|idle| (*member, idle)));
            }
            queues.retain(|_, queue| !queue.is_empty());
            !queues.is_empty()
        };
        for (member, mut idle) in taken {
            let slot = pool.slot(member);
            match &cluster {
                Some(cluster) if is_wanted(&idle) && idle.backend.is_audit_due(now) && idle.backend.is_quiet() => {
                    tokio::spawn(audit(pool.clone(), slot, idle, cluster.clone()));
                }
                _ => slot.close(idle.backend),
            }
        }
        if has_work && may_audit && self.reader.as_ref().is_none_or(JoinHandle::is_finished) {
            self.reader = self.try_start_reader(pool, now);
        }
        has_work
    }

    fn try_start_reader(&self, pool: &Arc<Pool>, now: Tick) -> Option<JoinHandle<()>> {
        let mut is_due = self.catalogs.has_long_pass((pool.name.0, &pool.name.2));
        let (member, idle) = pool.queues().iter_mut().find_map(|(member, queue)| {
            let picks = |idle: &Idle<Box<SharedBackend>>| now.since(idle.since) < IN_USE && std::mem::take(&mut is_due);
            Some((*member, queue.take_idle(picks).pop()?))
        })?;
        Some(tokio::spawn(read_catalog(pool.clone(), (member, pool.slot(member)), idle, self.catalogs.clone())))
    }
}

/// Takes the steps of a long pass, until a client needs the backend.
async fn read_catalog(
    pool: Arc<Pool>,
    (member, slot): (MemberId, Slot),
    idle: Idle<Box<SharedBackend>>,
    catalogs: Arc<Catalogs>,
) {
    let (Idle { backend: mut shared, since, .. }, database) = (idle, (pool.name.0, pool.name.2.as_str()));
    let is_wanted = || pool.queues().get(&member).is_some_and(Queue::has_waiting);
    for _ in (0..READER_STEPS_MAX).take_while(|_| !is_wanted() && catalogs.has_long_pass(database)) {
        match catalogs.check(&mut shared.backend, database, &mut Vec::new()).await {
            Ok(_) => tokio::task::yield_now().await,
            Err(ProbeError::Unknown | ProbeError::Unread) => break,
            Err(ProbeError::Slow | ProbeError::Lost(_)) => return slot.abandon(shared.backend),
        }
    }
    slot.give_back(shared, since);
}

async fn audit(pool: Arc<Pool>, slot: Slot, idle: Idle<Box<SharedBackend>>, cluster: Arc<Cluster>) {
    let Idle { backend: mut shared, since, .. } = idle;
    let mut tracker = Tracker::pooled(&shared.backend.parameters);
    let probing = Probing { catalogs: None, cluster: &cluster, database: &pool.name.2, depth: Depth::Pool };
    let Ok(state) = state::probe(&mut shared.backend, &mut tracker, probing, &mut Vec::new()).await else {
        return slot.close(shared);
    };
    match shared.audit(&Setup::found(&state, &shared.login_users), &state.pins) {
        Audit::Clean => {
            shared.note_probe(Tick::now());
            slot.give_back(shared, since);
        }
        found => {
            pool.note_hidden_state();
            if let Some(client) = shared.last_client().filter(|_| found == Audit::OfLastClient) {
                client.note_lost_state();
            }
            slot.close(shared);
        }
    }
}
