//! Takes the samples, in one task and one connection per member. A task ends when no session needs it, or when the routes take its
//! member's role away. So a leader that is about to stop has no such connection.

use super::choice::keeps_sampling;
use super::demand::Due;
use super::ledger::{Ledger, Routes, Sampler, target_of};
use super::need::Need;
use super::sample_query::{SampleError, SampleSession};
use crate::routing_table::Cluster;
use pgstead_types::routes::Endpoint;
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{Epoch, Tick};
use std::sync::Arc;
use std::time::Duration;

/// For one sample, including a login on another continent.
const SAMPLE_DEADLINE: Duration = Duration::from_secs(3);
/// The pause after a failed sample doubles. The first is short, because a new leader may need a moment to finish its promotion.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// Counting the leader's connections costs more than a sample, so it is done less often.
const SLOTS_PERIOD: Duration = Duration::from_secs(1);

/// Notes a session's need, and starts the samplers that it takes. Returns false if this gateway cannot take samples in the cluster.
pub fn ensure_running(
    ledger: &Arc<Ledger>,
    routes: &Routes,
    cluster: &Cluster,
    need: Need,
    waits_until: Option<Tick>,
) -> bool {
    let route = &cluster.route;
    if need == Need::ANY || route.replicas.is_empty() || cluster.signer_from(TrustStage::BothTrusted).is_none() {
        return false;
    }
    let mut state = ledger.state();
    if state.demand.note(need, waits_until, Tick::now()) {
        ledger.wanted.notify_waiters();
    }
    let leader = route.leader.iter().filter(|_| need.since.is_some()).map(|leader| (leader, Some(route.epoch)));
    for (endpoint, leads) in leader.chain(route.replicas.iter().map(|standby| (standby, None))) {
        let sampler = &mut state.member(endpoint.member).sampler;
        if *sampler == Sampler::Off {
            *sampler = Sampler::Running;
            let task = Task {
                ledger: ledger.clone(),
                routes: routes.clone(),
                endpoint: endpoint.clone(),
                leads,
                session: None,
                slots_due: Tick::default(),
            };
            tokio::spawn(task.run());
        }
    }
    true
}

struct Task {
    ledger: Arc<Ledger>,
    routes: Routes,
    endpoint: Endpoint,
    leads: Option<Epoch>,
    session: Option<SampleSession>,
    slots_due: Tick,
}

impl Task {
    async fn run(mut self) {
        let (mut routes, id, endpoint, leads) =
            (self.routes.clone(), self.ledger.cluster, self.endpoint.clone(), self.leads);
        let has_role = |cluster: &Arc<Cluster>| match leads {
            Some(epoch) => cluster.route.epoch == epoch && cluster.route.leader.as_ref() == Some(&endpoint),
            None => cluster.route.replicas.contains(&endpoint),
        };
        let until_unlisted = async {
            let _ = routes.wait_for(|table| !table.clusters.get(&id).is_some_and(has_role)).await;
        };
        tokio::select! {
            biased;
            () = until_unlisted => {}
            () = self.sample_while_needed() => {}
        }
        self.disconnect(Sampler::Off).await;
    }

    async fn sample_while_needed(&mut self) {
        let ledger = self.ledger.clone();
        let (mut asked_at, mut retry) = (None, RETRY_FIRST);
        loop {
            let wanted = ledger.wanted.notified();
            let sampled = match self.due(asked_at) {
                Due::Never => return,
                Due::Now => {
                    tokio::time::timeout(SAMPLE_DEADLINE, self.sample()).await.unwrap_or(Err(SampleError::Lost))
                }
                Due::After(pause) => tokio::select! {
                    () = wanted => continue,
                    () = tokio::time::sleep(pause) => continue,
                    () = until_lost(self.session.as_mut()) => Err(SampleError::Lost),
                },
            };
            match sampled {
                Ok(at) => (asked_at, retry) = (Some(at), RETRY_FIRST),
                Err(why) => {
                    if retry == RETRY_FIRST {
                        let (cluster, member) = (ledger.cluster, self.endpoint.member);
                        tracing::info!(%cluster, %member, %why, "cannot read a member's WAL position");
                    }
                    self.disconnect(Sampler::Failing).await;
                    tokio::time::sleep(retry).await;
                    (asked_at, retry) = (None, (retry * 2).min(RETRY_MAX));
                }
            }
        }
    }

    fn due(&self, asked_at: Option<Tick>) -> Due {
        let is_kept = self.ledger.routed(&self.routes).is_some_and(|cluster| keeps_sampling(&cluster.route));
        let (mut state, now) = (self.ledger.state(), Tick::now());
        if is_kept {
            state.demand.prolong(now);
        }
        if self.leads.is_some() {
            state.demand.of_leader(asked_at, now)
        } else if state.freshness.is_behind(self.endpoint.member, state.demand.awaited_lsn(now)) {
            state.demand.of_standby_behind(asked_at, now)
        } else {
            state.demand.of_standby(asked_at, now)
        }
    }

    /// Takes one sample, and returns the moment before it was asked for.
    async fn sample(&mut self) -> Result<Tick, SampleError> {
        let session = match &mut self.session {
            Some(session) => session,
            absent @ None => {
                // Certificates may have changed since the task began.
                let cluster = self.ledger.routed(&self.routes).ok_or(SampleError::Lost)?;
                let target = target_of(&cluster, &self.endpoint, self.leads).ok_or(SampleError::Lost)?;
                let signer = cluster.signer_from(TrustStage::BothTrusted).ok_or(SampleError::Lost)?;
                absent.insert(SampleSession::open(&target.member, signer).await?)
            }
        };
        if self.leads.is_some() && Tick::now() >= self.slots_due {
            session.check_free_slots().await?;
            self.slots_due = Tick::now() + SLOTS_PERIOD;
        }
        let asked_at = Tick::now();
        if self.leads.is_some() {
            let sample = session.sample_leader().await?;
            self.ledger.state().freshness.on_leader(sample, asked_at, Tick::now());
            // A standby may be behind now.
            self.ledger.wanted.notify_waiters();
        } else {
            let sample = session.sample_standby().await?;
            self.ledger.state().freshness.on_standby(self.endpoint.member, sample, asked_at);
        }
        self.ledger.state().member(self.endpoint.member).sampler = Sampler::Running;
        self.ledger.learned.notify_waiters();
        Ok(asked_at)
    }

    async fn disconnect(&mut self, next: Sampler) {
        {
            let mut state = self.ledger.state();
            match self.leads {
                Some(_) => state.freshness.forget_leader(),
                None => state.freshness.forget_standby(self.endpoint.member),
            }
            state.member(self.endpoint.member).sampler = next;
        }
        self.ledger.learned.notify_waiters();
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }
}

async fn until_lost(session: Option<&mut SampleSession>) {
    match session {
        Some(session) => session.until_lost().await,
        None => std::future::pending().await,
    }
}
