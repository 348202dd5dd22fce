//! Puts a cluster to sleep on request, and wakes it for a gateway's client or for a request that needs its Postgres.

use super::node_backend::NodeBackend;
use crate::network::calls::Call;
use pgstead_api::backend::{Backend, Rejected};
use pgstead_types::record::{ClusterChange, ClusterRecord, FLEET};
use pgstead_types::report::{ClientAccess, MemberReport, PostgresSeen};
use pgstead_types::sleep::SleepStep;
use pgstead_types::{ClusterId, Tick, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub const WAKE: Call<WakeRequest, ()> = Call::new("/internal/wake", Duration::from_secs(5));

/// A start-up packet wakes a cluster before its password can be checked, so a node asks for at most 20 wakes a second.
const WAKE_PAUSE: Duration = Duration::from_millis(50);
/// A wake is asked for again after this time, while a client still waits. The controller may have changed.
const WAKE_AGAIN: Duration = Duration::from_millis(300);
/// Both waits are shorter than the time limit of an API request.
const SLEEP_TIME_MAX: Duration = Duration::from_secs(55);
const WAKE_TIME_MAX: Duration = Duration::from_secs(30);
/// After the leader is ready, a request waits this long for the other members.
const STANDBYS_TIME_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Waker {
    Client,
    Request,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct WakeRequest {
    cluster: ClusterId,
    by: Waker,
    /// How many nodes have passed the request on. A node without a line to the controller goes through one peer.
    hops: u8,
}

impl NodeBackend {
    /// Asks for the wake of each cluster for which a client waits at this node's gateway.
    pub async fn run_wakes(self, mut stop: watch::Receiver<bool>) {
        let (mut wakes, mut asking) = (self.gateway.wakes(), JoinSet::new());
        let mut due = BTreeMap::<ClusterId, Tick>::new();
        loop {
            let now = Tick::now();
            due = wakes.borrow_and_update().iter().map(|id| (*id, due.get(id).copied().unwrap_or(now))).collect();
            while asking.try_join_next().is_some() {}
            let next = due.iter().map(|(id, at)| (*at, *id)).min();
            if let Some((_, cluster)) = next.filter(|(at, _)| *at <= now) {
                due.insert(cluster, now + WAKE_AGAIN);
                let backend = self.clone();
                asking.spawn(async move {
                    if let Err(why) = backend.ask_wake(WakeRequest { cluster, by: Waker::Client, hops: 0 }).await {
                        tracing::debug!(%cluster, %why, "the wake is not recorded yet");
                    }
                });
                tokio::time::sleep(WAKE_PAUSE).await;
            }
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                Ok(()) = wakes.changed() => {}
                () = tokio::time::sleep(next.map_or(Duration::ZERO, |(at, _)| at.since(now))), if next.is_some() => {}
            }
        }
    }

    /// Records the wake, or takes the request towards the controller. A cluster that is awake needs nothing.
    pub(crate) async fn ask_wake(&self, request: WakeRequest) -> Result<(), Rejected> {
        let raft = self.consensus.leadership();
        if !raft.am_leader {
            let relay = Backend::network(self).relay_to_controller().filter(|_| request.hops == 0);
            let next = relay.or(raft.leader).filter(|_| request.hops < 2).ok_or(Rejected::NotController)?;
            return self.ask_node(next, WAKE, &WakeRequest { hops: request.hops + 1, ..request }).await.map(drop);
        }
        let why = match request.by {
            Waker::Client => "a client has connected",
            Waker::Request => "a request needs it",
        };
        if !self.sleeps(request.cluster) {
            return Ok(());
        }
        let step = SleepStep::Wake { at: WallTime::now(), why: why.into() };
        match self.change(request.cluster, None, ClusterChange::Sleep { step }).await {
            Err(Rejected::Refused(_)) if !self.sleeps(request.cluster) => Ok(()),
            result => result,
        }
    }

    fn sleeps(&self, cluster: ClusterId) -> bool {
        self.consensus.record().clusters.get(&cluster).is_some_and(ClusterRecord::sleeps)
    }

    /// Returns whether the cluster came to meet the condition in time.
    pub(super) async fn await_cluster(
        &self,
        id: ClusterId,
        time: Duration,
        holds: impl Fn(&ClusterRecord) -> bool,
    ) -> bool {
        let until = Tick::now() + time;
        loop {
            match self.consensus.record().clusters.get(&id).map(&holds) {
                Some(false) if Tick::now() < until => {}
                found => return found == Some(true),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Counts the members that have reported so at the cluster's present revision. Only the controller has reports; elsewhere all count.
    fn count_members(&self, cluster: &ClusterRecord, holds: impl Fn(&MemberReport) -> bool) -> usize {
        let Some(view) = self.controller.view() else { return cluster.members.len() };
        let reports = cluster.members.values().filter_map(|member| {
            view.observed.nodes.get(&member.node)?.report.members.iter().find(|report| report.member == member.id)
        });
        reports.filter(|report| report.revision >= cluster.revision && holds(report)).count()
    }

    /// Wakes the cluster if it sleeps, and waits until it takes clients.
    pub(crate) async fn wake_and_wait(&self, id: ClusterId) -> Result<(), Rejected> {
        let held = self.cluster(id)?;
        held.check_active()?;
        if held.has_stable_roles() && !held.sleeps() {
            return Ok(());
        }
        self.ask_wake(WakeRequest { cluster: id, by: Waker::Request, hops: 0 }).await?;
        let serves = |cluster: &ClusterRecord| {
            let is_open = |report: &MemberReport| {
                report
                    .as_primary()
                    .is_some_and(|primary| primary.access == ClientAccess::Open || cluster.aside.is_some())
            };
            cluster.is_confirmed() && !cluster.sleeps() && self.count_members(cluster, is_open) > 0
        };
        if !self.await_cluster(id, WAKE_TIME_MAX, serves).await {
            let why = format!(
                "cluster {0} is awake, but takes no clients yet; `pgstead cluster show {0}` says why",
                held.spec.name
            );
            return Err(Rejected::Conflict { why });
        }
        let is_whole = |cluster: &ClusterRecord| {
            let is_ready = |report: &MemberReport| match &report.postgres {
                PostgresSeen::Primary(primary) => {
                    primary.senders.iter().filter(|sender| sender.streaming).count() >= primary.admitted.len()
                }
                PostgresSeen::Standby(standby) => standby.receiver.is_some_and(|receiver| receiver.streaming),
                _ => false,
            };
            self.count_members(cluster, is_ready) == cluster.members.len()
        };
        self.await_cluster(id, STANDBYS_TIME_MAX, is_whole).await;
        Ok(())
    }

    /// Wakes a sleeping cluster for a change of its spec. Returns the revision that stands for `revision` after the wake's own entries.
    pub(crate) async fn wake_for_update(&self, id: ClusterId, revision: Option<u64>) -> Result<Option<u64>, Rejected> {
        let before = self.cluster(id)?;
        if !before.sleeps() || revision.is_some_and(|asked| asked != before.revision) {
            return Ok(revision);
        }
        self.wake_and_wait(id).await?;
        let after = self.cluster(id)?;
        Ok(revision.map(|asked| if after.spec == before.spec { after.revision } else { asked }))
    }

    /// Begins the sleep, and waits until the cluster is asleep or has a reason to stay awake.
    pub(crate) async fn sleep_and_wait(&self, id: ClusterId) -> Result<(), Rejected> {
        self.ensure_format(FLEET, "sleep").await?;
        // An older gateway would never ask for the wake.
        self.check_gateways_know(FLEET, "sleep")?;
        if !self.sleeps(id) {
            self.change(id, None, ClusterChange::Sleep { step: SleepStep::Close }).await?;
        }
        self.await_cluster(id, SLEEP_TIME_MAX, |cluster| cluster.is_asleep() || !cluster.sleeps()).await;
        let cluster = self.cluster(id)?;
        let name = &cluster.spec.name;
        if cluster.is_asleep() {
            let is_down = |report: &MemberReport| matches!(report.postgres, PostgresSeen::Down { .. });
            let is_over = |cluster: &ClusterRecord| {
                !cluster.is_asleep() || self.count_members(cluster, is_down) == cluster.members.len()
            };
            self.await_cluster(id, STANDBYS_TIME_MAX, is_over).await;
            return Ok(());
        }
        let why = match (cluster.sleeps(), cluster.sleep.ended_because.as_deref()) {
            (true, _) => format!("cluster {name} is still falling asleep; `pgstead cluster wake {name}` ends that"),
            (false, why) => {
                format!("cluster {name} stays awake, because {}", why.unwrap_or("another change came first"))
            }
        };
        Err(Rejected::Conflict { why })
    }
}
