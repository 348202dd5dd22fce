//! Finds out whether a member is idle, and prepares it for its cluster's sleep. The queries run in the background, so they delay no step.

use crate::error_chain::chain;
use crate::member::context::NodeContext;
use pgstead_replication::instance::OwnLogins;
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::record::{ClusterRecord, Leadership, NodeService};
use pgstead_types::report::{ClientAccess, MemberReport, PostgresSeen};
use pgstead_types::sleep::{AwakeReason, RestSeen, SleepStage};
use pgstead_types::{ClusterId, Epoch, Lsn, Tick, WallTime};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

/// A member is sampled ten times within `sleep_after`, and at least this often.
const SAMPLE_EVERY_MAX: Duration = Duration::from_secs(10);
/// The search for unlogged rows logs in to every database, so it waits for this many samples without a session.
const SAMPLES_PER_SEARCH: u64 = 6;
/// How long a closed member waits for sessions and short jobs to end. Pools close their idle backends in this time.
const CLOSING_PATIENCE: Duration = Duration::from_secs(2);
const CLOSING_AGAIN: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Job {
    AwaitIdle(Duration),
    Close,
}

#[derive(Default)]
pub struct RestWatch {
    /// The running job, with the epoch and the attempt that it belongs to. Any change starts the idle time again.
    running: Option<(Job, Epoch, u64)>,
    task: JoinSet<()>,
    found: watch::Sender<RestSeen>,
}

impl RestWatch {
    pub async fn look(
        &mut self,
        context: &Arc<NodeContext>,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        seen: &MemberReport,
        changed: Arc<Notify>,
    ) -> Option<RestSeen> {
        let access =
            seen.as_primary().map(|primary| primary.access).or(seen.as_standby().map(|standby| standby.access));
        // One unanswered probe does not start the idle time again.
        let runs = cluster.is_confirmed() && !matches!(seen.postgres, PostgresSeen::Down { .. });
        let job = match cluster.sleep.stage {
            None => cluster.spec.sleep_after.0.map(Job::AwaitIdle),
            Some(SleepStage::Closing) => (access == Some(ClientAccess::Holding)).then_some(Job::Close),
            Some(SleepStage::Stopping) => None,
        };
        let wanted = job.filter(|_| runs).map(|job| (job, cluster.epoch, cluster.sleep.attempts));
        if self.running != wanted {
            *self = Self { running: wanted, ..Self::default() };
            if let Some((job, ..)) = wanted {
                let leads = cluster.leadership.leader() == Some(seen.member);
                let (context, instance, found) = (context.clone(), instance.clone(), self.found.clone());
                self.task.spawn(Sampler { context, instance, cluster: cluster.id, leads, found, changed }.run(job));
            }
        }
        if let Err(error) = ensure_no_process(instance, cluster, seen).await {
            tracing::warn!(cluster = %cluster.spec.name, error = %chain(&error), "cannot clean up after a stopped member");
        }
        if cluster.spec.sleep_after.is_off() && !cluster.sleeps() {
            return None;
        }
        let mut rest = RestSeen { attempts: cluster.sleep.attempts, ..self.found.borrow().clone() };
        rest.reasons.extend(recorded_reason(context, cluster.id));
        Some(rest)
    }
}

/// Ends the guard of a member that has stopped for sleep, or whose cluster is deleted and kept. The next start makes a new one.
async fn ensure_no_process(
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    seen: &MemberReport,
) -> Result<(), InstanceError> {
    if let (Leadership::Asleep { checkpoint, .. }, PostgresSeen::Down { .. }) = (&cluster.leadership, &seen.postgres)
        && seen.promised == cluster.epoch
        && seen.identity().is_some()
        && instance.guard_if_any().await.is_some()
    {
        // In this order, because a microVM boots for the removal.
        let removed = instance.remove_old_histories(checkpoint.timeline).await;
        instance.release_guard().await.and(removed)?;
    } else if cluster.deleted().is_some()
        && matches!(seen.postgres, PostgresSeen::Down { .. })
        && instance.guard_if_any().await.is_some()
    {
        instance.release_guard().await?;
    }
    Ok(())
}

/// A reason from the record outside the cluster's own entry. Each node looks for its own members, so the controller needs no search.
fn recorded_reason(context: &NodeContext, cluster: ClusterId) -> Option<AwakeReason> {
    let record = context.consensus.record();
    let is_draining =
        record.nodes.get(&context.consensus.node()).is_some_and(|node| node.service == NodeService::Draining);
    let has_link = record.links_of(cluster).next().is_some();
    let is_copied = record.running_upgrade_of(cluster).is_some() || record.pending_rollback_of(cluster).is_some();
    let all = [(is_draining, AwakeReason::Drain), (has_link, AwakeReason::Link), (is_copied, AwakeReason::Copy)];
    all.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
}

/// Tells from samples of [`AnyInstance::client_logins`] whether a client has logged in.
#[derive(Default)]
struct Logins {
    known: Option<i64>,
    was_lower: bool,
}

impl Logins {
    /// A count that is lower once comes from a login of pgstead under way. If it stays lower, the statistics were reset.
    fn are_new(&mut self, count: i64) -> bool {
        let is_lower = self.known.is_some_and(|known| count < known);
        let are_new = if is_lower { self.was_lower } else { self.known != Some(count) };
        self.was_lower = is_lower && !are_new;
        if are_new {
            self.known = Some(count);
        }
        are_new
    }
}

struct Sampler {
    context: Arc<NodeContext>,
    instance: Arc<AnyInstance>,
    cluster: ClusterId,
    leads: bool,
    found: watch::Sender<RestSeen>,
    changed: Arc<Notify>,
}

impl Sampler {
    async fn run(self, job: Job) {
        match job {
            Job::AwaitIdle(after) => self.await_idle(after).await,
            Job::Close => self.publish(match self.close().await {
                Ok(end) => RestSeen { quiet_at: Some(end), ..RestSeen::default() },
                Err(reason) => RestSeen { reasons: [reason].into(), ..RestSeen::default() },
            }),
        }
    }

    fn publish(&self, rest: RestSeen) {
        if self.found.send_replace(rest.clone()) != rest {
            self.changed.notify_one();
        }
    }

    fn unchecked(&self, error: &InstanceError) -> AwakeReason {
        tracing::debug!(cluster = %self.cluster, error = %chain(error), "cannot tell whether the member may sleep");
        AwakeReason::Unchecked
    }

    async fn reasons(&self) -> BTreeSet<AwakeReason> {
        let mut reasons = self.instance.awake_reasons().await.unwrap_or_else(|error| [self.unchecked(&error)].into());
        let record = self.context.consensus.record();
        let led = record.clusters.get(&self.cluster).filter(|_| self.leads);
        reasons.extend(led.and_then(|cluster| self.context.backups.awake_reason(cluster)));
        reasons
    }

    async fn unlogged(&self) -> Option<AwakeReason> {
        if !self.leads {
            return None;
        }
        self.instance.unlogged_reason().await.unwrap_or_else(|error| Some(self.unchecked(&error)))
    }

    async fn await_idle(&self, after: Duration) {
        let own = OwnLogins::watch(&self.instance.config());
        let (mut logins, mut used_at, mut unused_samples, mut unlogged) = (Logins::default(), Tick::now(), 0, None);
        let mut last_session = None;
        loop {
            tokio::time::sleep((after / 10).min(SAMPLE_EVERY_MAX)).await;
            let mut reasons = self.reasons().await;
            let count = self.instance.client_logins(&own).await;
            reasons.extend(count.as_ref().err().map(|error| self.unchecked(error)));
            // The first count starts the idle time, but shows no login.
            let (can_compare, has_session) = (logins.known.is_some(), reasons.contains(&AwakeReason::Sessions));
            if count.is_ok_and(|count| logins.are_new(count)) || has_session {
                let minute = WallTime(WallTime::now().0 / 60_000 * 60_000);
                last_session = (can_compare || has_session).then_some(minute).or(last_session);
                (used_at, unused_samples) = (Tick::now(), 0);
            } else {
                unused_samples += 1;
            }
            // Only a session can change unlogged tables, so a search that finds none need not be repeated.
            if unused_samples == SAMPLES_PER_SEARCH || (unlogged.is_some() && unused_samples % SAMPLES_PER_SEARCH == 1)
            {
                unlogged = self.unlogged().await;
            }
            reasons.extend(unlogged);
            // A session may have lasted until just before the first sample without it.
            if unused_samples == 1 {
                used_at = Tick::now();
            }
            let is_idle = Tick::now().since(used_at) >= after;
            self.publish(RestSeen { is_idle, last_session, reasons, ..RestSeen::default() });
        }
    }

    /// Call it once the member rejects new clients. The order matters: a login becomes a session, and only a session makes rows or commits.
    async fn obstacle(&self) -> Option<AwakeReason> {
        match self.instance.has_logins_under_way().await {
            Ok(true) => Some(AwakeReason::Sessions),
            Ok(false) => match self.reasons().await.pop_first() {
                None => self.unlogged().await,
                reason => reason,
            },
            Err(error) => Some(self.unchecked(&error)),
        }
    }

    async fn close(&self) -> Result<Lsn, AwakeReason> {
        let until = Tick::now() + CLOSING_PATIENCE;
        while let Some(reason) = self.obstacle().await {
            let may_pass = matches!(
                reason,
                AwakeReason::Sessions
                    | AwakeReason::Vacuum
                    | AwakeReason::Backup
                    | AwakeReason::WalUnsent
                    | AwakeReason::Unchecked
            );
            if !may_pass || Tick::now() >= until {
                return Err(reason);
            }
            tokio::time::sleep(CLOSING_AGAIN).await;
        }
        if let Err(error) = self.context.backups.release_sent_wal(self.cluster, &self.instance).await {
            tracing::debug!(cluster = %self.cluster, "the member keeps its sent WAL during this sleep: {error:#}");
        }
        if !self.leads {
            return Ok(Lsn(0));
        }
        let end = self.instance.finish_wal().await.map_err(|error| self.unchecked(&error))?;
        let record = self.context.consensus.record();
        let cluster = record.clusters.get(&self.cluster).ok_or(AwakeReason::Unchecked)?;
        self.context.backups.flush_all(cluster).await.map_err(|_| AwakeReason::WalUnsent)?;
        Ok(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_dips_once_is_no_login_and_a_reset_hides_none() {
        let mut logins = Logins::default();
        let found = [7, 7, 6, 7, 8, 0, 0, 0, 1].map(|count| logins.are_new(count));
        assert_eq!(found, [true, false, false, false, true, false, true, false, true]);
    }
}
