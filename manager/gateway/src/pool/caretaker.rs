//! The one task of a pool. It ends waits that are over, closes idle backends, and audits backends that no client came back to.
//! So a transaction needs no timer of its own. The task sleeps while its pool has no backend, and ends with the pool.

use super::queue::Idle;
use super::setup::Setup;
use super::shared_backend::{Audit, SharedBackend};
use super::slots::{Pool, Slot};
use crate::routing_table::{Cluster, RouteTable};
use crate::state::{self, Catalogs, Depth, Probing, Tracker};
use pgstead_types::Tick;
use pgstead_types::routes::sessions::LeaderPhase;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// `pool_wait` is exact to within this time.
const TICK: Duration = Duration::from_millis(100);
/// An idle backend takes a connection slot, and prevents `DROP DATABASE`.
const IDLE_MAX: Duration = Duration::from_secs(30);

pub struct Caretaker {
    pub routes: watch::Receiver<Arc<RouteTable>>,
    pub catalogs: Arc<Catalogs>,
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
        let is_wanted = |idle: &Idle<Box<SharedBackend>>| {
            let target = &idle.backend.backend.target;
            let serves = |cluster: &Arc<Cluster>| {
                cluster.still_serves(target) && !cluster.is_leaving(target) && !cluster.route.sessions.sleeps
            };
            now.since(idle.since) < IDLE_MAX && cluster.as_ref().is_some_and(serves)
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
                    tokio::spawn(audit(pool.clone(), slot, idle, self.catalogs.clone(), cluster.clone()));
                }
                _ => slot.close(idle.backend),
            }
        }
        has_work
    }
}

async fn audit(
    pool: Arc<Pool>,
    slot: Slot,
    idle: Idle<Box<SharedBackend>>,
    catalogs: Arc<Catalogs>,
    cluster: Arc<Cluster>,
) {
    let Idle { backend: mut shared, since, .. } = idle;
    let mut tracker = Tracker::pooled(&shared.backend.parameters);
    let probing = Probing { catalogs: &catalogs, cluster: &cluster, database: &pool.name.2, depth: Depth::Pool };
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
