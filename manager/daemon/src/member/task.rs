//! The loop for one member of this node: observe, decide, execute one step, repeat. The task observes all state or keeps it in notes on
//! disk, so a daemon that is killed at any point continues where it was.

use super::checks::{collations, false_wal_sender, health_watch, process_exit, refused_symlinks, stalled_replay};
use super::context::NodeContext;
use super::observe::Observer;
use super::steps::execute::Executor;
use super::steps::leader_change_pace::LeaderChangePace;
use super::steps::retry_backoff::{RETRY_LONGEST, RetryBackoff};
use super::steps::{address_change, execute, keep_abandoned_data, start_postgres};
use super::upkeep::refused_sessions::RefusedSessions;
use super::upkeep::{certificates, replication_slots, roles_and_databases, volume_growth};
use super::{context, instance_config, surroundings};
use crate::error_chain::chain;
use crate::io_limits::{Limiter, MemoryStatus, Share, Wanted};
use crate::lease;
use crate::lease::{PendingRefusal, Refusing};
use crate::member_state::durable_notes::Notes;
use crate::member_state::latest_reports::Reports;
use crate::tasks;
use pgstead_agent::{Action, Next, decide, decide_while_serving};
use pgstead_replication::{AnyInstance, GuardEvent, InstanceConfig};
use pgstead_types::lease::RefusalAnswer;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::report::{ClientAccess, DataSeen, MemberReport, PostgresSeen, RefusalSeen, Working};
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{ClusterId, MemberId, Step, Tick};
use pgstead_volumes::{Left, Part, Volume, VolumeError};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::task::JoinHandle;

/// How often a member is probed while it is changing state. The interval is short compared with a failover, and long compared with a probe.
const BUSY_PROBE: Duration = Duration::from_millis(20);
/// From this much silence on, a stream between regions is probed every `SILENT_PROBE`. The probe must raise the receiver's timeout before
/// that ends, and must report the break in its place.
const FAR_SILENCE: Duration = Duration::from_secs(1);
const SILENT_PROBE: Duration = Duration::from_millis(50);
/// How often the volume and the data of a sleeping member are checked. A wake does not wait for this.
const ASLEEP_PROBE: Duration = Duration::from_secs(5);
/// How often a leader is probed just after its promotion.
const PROMOTED_PROBE: Duration = Duration::from_millis(4);
const GUEST_PAUSE_MAX: Duration = Duration::from_secs(2);

pub struct MemberTask {
    pub(super) cluster: ClusterId,
    pub(super) member: MemberId,
    pub(super) context: Arc<NodeContext>,
    pub(super) instance: Arc<AnyInstance>,
    /// The member's volume, once it has been opened.
    pub(super) volume: Option<Volume>,
    /// An attempt to open the volume that outlasted its time limit. The task waits for it again instead of starting another, which on a
    /// slow host would time out too.
    pub(super) opening: Option<JoinHandle<Result<Option<Volume>, VolumeError>>>,
    /// Why the volume cannot be opened now. While this is set, its existence and contents are unknown.
    pub(super) volume_error: Option<String>,
    pub(super) notes: Notes,
    pub(super) observer: Observer,
    pub(super) reports: Reports,
    pub(super) backoff: RetryBackoff,
    pub(super) pace: LeaderChangePace,
    /// The earliest time for retrying a failed reload of Postgres' configuration.
    pub(super) reload_after: Option<Tick>,
    pub(super) refused_sessions: Option<RefusedSessions>,
    pub(super) watch: health_watch::HealthWatch,
    pub(super) slots: replication_slots::SlotWatch,
    pub(super) followers: super::upkeep::followers::FollowerWatch,
    pub(super) certificates: certificates::Certificates,
    pub(super) settings: start_postgres::SettingsWatch,
    pub(super) objects: roles_and_databases::ObjectsWatch,
    pub(super) collations: collations::CollationWatch,
    pub(super) replay: stalled_replay::ReplayWatch,
    pub(super) source: super::upkeep::source_watch::SourceWatch,
    pub(super) rest: super::upkeep::rest::RestWatch,
    pub(super) logins: super::checks::logins::LoginWatch,
    pub(super) growth: volume_growth::Growth,
    pub(super) upgrade: super::upkeep::upgrade_watch::UpgradeWatch,
    pub(super) limiter: Limiter,
    pub(super) memory: MemoryStatus,
    /// Requests from leaders that this member refuse elections for a limited time.
    pub(super) refusal_requests: mpsc::Receiver<PendingRefusal>,
    /// The refusal of elections that this member has granted, if one is in force.
    pub(super) refusing: Option<Refusing>,
}

impl MemberTask {
    /// Runs until the record no longer has the member, or until `stop`.
    pub(super) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut record = self.context.consensus.watch_record();
        let mut events = self.instance.guard_events();
        let look = self.reports.look_of(self.member);
        loop {
            let now = record.get();
            let Some(cluster) = now.clusters.get(&self.cluster).filter(|c| c.held(self.member).is_some()) else {
                self.end_container().await;
                self.reports.remove(self.member);
                self.context.instances.remove(self.member);
                return;
            };
            self.pace.note_epoch(cluster, Tick::now());
            if let Err(error) = self.refresh(&now, cluster).await {
                tracing::warn!(cluster = %cluster.spec.name, %error, "cannot bring the configuration up to date");
            }
            self.ensure_loaded(cluster).await;
            // During a change of leader, the member's steps go first. A promotion ends all sessions anyway.
            let goes_first = !changes_leader(cluster)
                || self.refused_sessions.as_ref().is_some_and(|work| work.is_overdue(Tick::now()));
            if goes_first {
                self.end_refused_sessions(cluster).await;
            }
            self.ensure_upstream_address(cluster).await;
            if !changes_leader(cluster)
                && !self.pace.is_recent(Tick::now())
                && let Err(error) = self.instance.end_sparse_segments().await
            {
                tracing::debug!(error = %chain(&error), "wal_init_zero stays off until the next reload");
            }
            self.ensure_limited(cluster).await;
            let begun = Tick::now();
            let acted = tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                acted = self.step(cluster) => acted,
            };
            if acted {
                continue;
            }
            if !goes_first {
                self.end_refused_sessions(cluster).await;
            }
            let refusing = self.refusing.map_or(Duration::MAX, |refusing| refusing.left(Tick::now()));
            // A microVM answers with its own processor, and Postgres must get most of that.
            let for_guest = (Tick::now().since(begun) * 3).min(GUEST_PAUSE_MAX) * u32::from(cluster.spec.is_in_vm());
            let wait = self.wait_time(cluster).max(for_guest).min(refusing);
            let (revision, serial) = (cluster.revision, now.trust.serial);
            let (id, receiver) = (self.cluster, self.observer.receiver_pid());
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = record.wait_until(|next| {
                    next.trust.serial != serial || next.clusters.get(&id).is_none_or(|c| c.revision != revision)
                }) => {
                    if changed.is_err() {
                        return;
                    }
                }
                Some(ask) = self.refusal_requests.recv() => self.on_refusal_request(cluster, ask).await,
                () = look.notified() => {}
                event = events.recv() => if !cluster.is_asleep() { self.note_event(&cluster.spec.name, event) },
                () = process_exit::ended(receiver) => self.observer.receiver_ended(),
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Ends the container of a member that the record has dropped while this node was away. It has no filter any more, and its mount
    /// would keep the volume busy. The data stays.
    async fn end_container(&self) {
        if self.instance.config().container.is_some()
            && let Err(error) = self.instance.fence().await.and(self.instance.release_guard().await)
        {
            tracing::error!(member = %self.member, error = %chain(&error), "cannot end the container of a former member");
        }
    }

    /// Reloads Postgres if it has not loaded the current settings and certificates. A failure does not block the member's other steps.
    async fn ensure_loaded(&mut self, cluster: &ClusterRecord) {
        self.refused_sessions.take_if(|work| !work.is_current(&self.instance));
        if self.refused_sessions.is_some() || self.reload_after.is_some_and(|after| Tick::now() < after) {
            return;
        }
        match instance_config::ensure_loaded(&self.context, &self.instance).await {
            Ok(false) => self.reload_after = None,
            Ok(true) => {
                self.reload_after = None;
                self.refused_sessions = RefusedSessions::after_reload(&self.instance).await;
                tracing::info!(cluster = %cluster.spec.name, member = %self.member, action = %Step::Reload, "done");
            }
            Err(error) => {
                self.reload_after = Some(Tick::now() + RETRY_LONGEST);
                let error = chain(&error);
                tracing::warn!(cluster = %cluster.spec.name, member = %self.member, action = %Step::Reload, %error, "failed");
            }
        }
    }

    /// Goes on with the sessions that the last reload has left to end. After a failure, the next reload begins again.
    async fn end_refused_sessions(&mut self, cluster: &ClusterRecord) {
        let Some(work) = &mut self.refused_sessions else { return };
        match work.try_end(&self.instance).await {
            Ok(false) => return,
            Ok(true) => {}
            Err(error) => {
                self.reload_after = Some(Tick::now() + RETRY_LONGEST);
                let error = chain(&error);
                tracing::warn!(cluster = %cluster.spec.name, member = %self.member, %error, "cannot end the sessions that the rules for clients refuse");
            }
        }
        self.refused_sessions = None;
    }

    /// Points a standby at its upstream's new address, if the upstream's node has moved.
    async fn ensure_upstream_address(&mut self, cluster: &ClusterRecord) {
        if self.reload_after.is_some_and(|after| Tick::now() < after) {
            return;
        }
        if let Err(error) =
            address_change::follow_to_new_address(&self.context, &self.instance, cluster, self.member).await
        {
            self.reload_after = Some(Tick::now() + RETRY_LONGEST);
            let error = chain(&error);
            tracing::warn!(cluster = %cluster.spec.name, member = %self.member, action = %Step::Follow, %error, "cannot switch to its upstream's new address");
        }
    }

    /// Applies the spec's limits and the member's share. This runs before each step, so that the limits are in force when Postgres starts.
    async fn ensure_limited(&mut self, cluster: &ClusterRecord) {
        let guard = self.instance.guard_if_any().await.map(|guard| guard.process());
        let limits = cluster.spec.io_limits;
        let volume = self.volume.as_ref();
        let folders = volume.map(|volume| volume.path.clone()).into_iter();
        let wal = volume.and_then(|volume| volume.wal.as_ref()).map(|wal| wal.path.clone());
        let grant = self.context.shares.borrow().grants.get(&self.cluster).copied();
        let share = Share::new(cluster, self.member, grant, &self.instance.config().settings);
        self.limiter.look(Wanted { limits, share, folders: folders.chain(wal).collect(), guard }).await;
    }

    /// Opens the member's volume if necessary, and updates the instance's configuration from the record.
    async fn refresh(&mut self, record: &Record, cluster: &ClusterRecord) -> Result<(), instance_config::SetupError> {
        let is_there =
            |volume: &Volume| volume.path.is_dir() && volume.wal.as_ref().is_none_or(|wal| wal.path.is_dir());
        if !self.volume.as_ref().is_some_and(is_there)
            && let Some(member) = cluster.held(self.member)
        {
            let (storage, id) = (self.context.storage.clone(), member.volume);
            let begin = || tasks::spawn(async move { storage.open(id).await });
            let mut opening = self.opening.take().unwrap_or_else(begin);
            let opened = match tokio::time::timeout(context::VOLUME_OPEN_TIMEOUT, &mut opening).await {
                Ok(opened) => match opened.map_err(VolumeError::Stopped).and_then(|opened| opened) {
                    // The volume may have been opened long ago, so check its mount again. An unmounted volume would look like lost data.
                    Ok(Some(volume)) if !is_there(&volume) => {
                        Err(VolumeError::Unusable { id, why: "it was opened, and is not mounted any more".to_string() })
                    }
                    opened => opened,
                },
                Err(_) => {
                    self.opening = Some(opening);
                    Err(VolumeError::Unusable { id, why: "its pool does not answer, or is busy with it".to_string() })
                }
            };
            match opened {
                Ok(volume) => {
                    self.growth.opened(volume.as_ref(), self.context.storage.limits_size(member.volume));
                    (self.volume, self.volume_error) = (volume, None);
                }
                Err(error) => {
                    self.volume_error = Some(chain(&error));
                    return Err(error.into());
                }
            }
        } else {
            self.volume_error = None;
        }
        let settings = self.slots.settings(cluster);
        let tls = self.certificates.calc_wanted(&self.context, record, cluster)?;
        let unknown = || instance_config::SetupError::Unknown(format!("member {}", self.member));
        let (member, volume) = (cluster.held(self.member).ok_or_else(unknown)?, self.volume.as_ref());
        let config = instance_config::instance_config(&self.context, cluster, member, volume, &mut self.notes, tls)?;
        instance_config::refresh(&self.instance, InstanceConfig { settings, ..config });
        if volume.is_some() {
            surroundings::ensure_owner(&self.context, &self.instance, cluster, &mut self.notes).await?;
        }
        Ok(())
    }

    fn note_event(&mut self, cluster: &str, event: Result<GuardEvent, broadcast::error::RecvError>) {
        match event {
            Ok(GuardEvent::Exited { exit, tree_empty }) => {
                tracing::info!(cluster, ?exit, tree_empty, "the postmaster ended");
            }
            Ok(GuardEvent::LeaseOver { why }) => {
                tracing::warn!(cluster, %why, "the guard ends Postgres");
                // The guard stopped Postgres because the lease expired. That must not count as a crash.
                self.watch.note_planned_stop();
            }
            Ok(GuardEvent::GuardLost) => tracing::warn!(cluster, "the guard is gone, and its Postgres with it"),
            Ok(GuardEvent::Emptied) | Err(_) => {}
        }
    }

    /// Observes the member once and executes at most one step. Returns whether it executed one.
    async fn step(&mut self, cluster: &ClusterRecord) -> bool {
        let leaves = cluster.lifecycle.is_deleting() || cluster.departed.contains_key(&self.member);
        let volume_inspected = self
            .volume
            .as_ref()
            .is_some_and(|volume| keep_abandoned_data::is_on_volume(&volume.path, &self.data_dir()));
        let left = match &self.volume {
            None if leaves => self.left(cluster).await,
            None => Some(Left::Nothing),
            Some(_) => Some(Left::Whole),
        };
        let volume_present = left != Some(Left::Nothing);
        let mut seen = self.observer.observe(&self.instance, cluster, &mut self.notes, volume_present).await;
        false_wal_sender::note(&self.instance, &mut self.notes, cluster.epoch).await;
        if leaves && !volume_inspected && matches!(left, None | Some(Left::Whole)) {
            // The volume's contents have not been inspected yet. Report them as foreign, so that the agent does not remove the volume.
            seen.data = DataSeen::Foreign {
                why: "its volume cannot be read, or has only just appeared; is the pool's file system mounted?".into(),
            };
        }
        if let Some(why) = &self.volume_error {
            // If the volume cannot be opened, report its contents as unrecognized (`Foreign`), not as absent. The data may still be there,
            // and must not count as lost.
            seen.data = DataSeen::Foreign { why: format!("its volume cannot be used: {why}") };
        }
        self.growth.note_copying(seen.data == DataSeen::Partial);
        seen.working = self.backoff.working();
        seen.following = self.source.look(&self.context, &self.instance, cluster, &seen).await;
        seen.findings.extend(self.source.feed.finding.clone().map(|finding| finding.on_cluster(self.cluster)));
        // Under a head, the controller compares the members' WAL instead. A member may rightly be ahead of its upstream there.
        let under_leader = cluster.members.get(&self.member).filter(|_| cluster.head().is_none());
        let source = |of| instance_config::upstream(&self.context, cluster, under_leader?, of).ok();
        seen.troubles = self.watch.look(&self.instance, &seen, &mut self.notes, source).await;
        let volume = cluster.held(self.member).map(|member| member.volume);
        seen.troubles.extend(volume.and_then(|volume| self.context.storage.trouble(volume, &seen.postgres)));
        // Limit the member's free space to its pool's, because a thin volume may report free space that its pool does not have.
        let in_pool = volume.and_then(|volume| self.context.storage.free(volume));
        let free = self.watch.free().map(|free| in_pool.map_or(free, |in_pool| free.min(in_pool)));
        if self.keeps_clients_waiting(cluster, &seen) {
            // The checks that log in to Postgres come later.
            seen.slots = self.reports.get(self.member).and_then(|last| last.slots);
        } else {
            seen.slots = self.slots.look(&self.context, &self.instance, cluster, &seen, free, &mut self.notes).await;
            let done = self.reports.look_of(self.member);
            self.objects.recreated.forget_recorded(&self.context.consensus.record(), self.cluster);
            seen.objects = self.objects.look(&self.instance, cluster, &seen, &done).await;
            self.collations.look(&self.instance, &seen).await;
            let of_followers = self.followers.look(&self.context, &self.instance, cluster, &seen).await;
            seen.findings.extend(of_followers);
            seen.settings = self.settings.look(&self.instance, cluster, &self.notes, &seen).await;
        }
        seen.trust_serial = self.certificates.look(&self.context, &self.instance, cluster, &seen).await;
        let login = self.logins.look(&self.instance, &self.context.config.host, cluster, &seen).await;
        let stalled = self.replay.finding(cluster, &seen, Tick::now());
        seen.findings.extend(login.into_iter().chain(stalled));
        seen.findings.extend(super::checks::client_rules::finding(&self.instance, cluster, self.member).await);
        seen.volume_size = self.growth.size(Part::Data);
        seen.wal_volume_size = self.growth.size(Part::Wal);
        if let Some(member) = cluster.members.get(&self.member) {
            let wal_volume_support = self.context.storage.wal_volume_support(member.volume);
            let no_wal = self
                .volume
                .as_ref()
                .and_then(|volume| volume_growth::no_wal(&cluster.spec, member, volume, wal_volume_support));
            seen.findings.extend(
                self.growth
                    .findings(&cluster.spec, member)
                    .into_iter()
                    .chain(no_wal)
                    .chain(self.collations.finding(&member.name))
                    .chain(refused_symlinks::finding(&self.instance, &member.name))
                    .chain(self.limiter.findings(&cluster.spec, &member.name))
                    .chain(self.memory.findings(&member.name, Tick::now()))
                    .chain(self.slots.connections.finding(&cluster.spec.name, &member.name))
                    .chain(self.slots.prepared.finding())
                    .map(|finding| finding.on_cluster(self.cluster).on_member(self.member).on_node(member.node)),
            );
        }
        seen.conversion = self.upgrade.look(&self.context, &self.instance, cluster, &self.notes, &seen).await;
        seen.rest =
            self.rest.look(&self.context, &self.instance, cluster, &seen, self.reports.look_of(self.member)).await;
        seen.refusing = self.refusing();
        if cluster.spec.is_in_vm() {
            super::checks::oversized_report::bound(&mut seen);
        }
        let copiers = self.context.instances.served_copies().copiers(self.member, cluster.epoch, Tick::now());
        let Next { action, findings } = decide_while_serving(cluster, self.member, &seen, &copiers);
        seen.findings.extend(findings);
        if let Some(member) = cluster.held(self.member) {
            let own = leaves && seen.incarnation().is_some_and(|incarnation| cluster.is_abandoned(incarnation));
            let kept = keep_abandoned_data::finding(&self.instance.config(), &seen.kept, &member.name, own);
            let doubtful = false_wal_sender::finding(&self.notes, cluster, &member.name);
            let said = kept.into_iter().chain(doubtful);
            seen.findings.extend(said.map(|said| said.on_cluster(self.cluster).on_member(self.member)));
        }
        let Some(action) = action else {
            self.backoff.reset();
            let gone = leaves && !seen.volume_present && matches!(seen.postgres, PostgresSeen::Down { .. });
            if gone {
                self.context.history.retire(cluster, self.member).await;
            }
            if gone && let Err(error) = self.forget_member() {
                tracing::warn!(%error, cluster = %cluster.spec.name, member = %self.member, "cannot clean up after a removed member");
                // The removed member's run directory or notes could not be deleted, so report its volume as still present. Once the volume
                // is reported as gone, this task ends and nothing retries the cleanup.
                seen.volume_present = true;
            }
            self.discard_previous(cluster, &seen).await;
            let needs_start = cluster.has_stable_roles() && self.replay.needs_start(&self.instance, &seen).await;
            self.reports.put(seen);
            if needs_start {
                self.stop_to_resume_replay(cluster).await;
            }
            return needs_start;
        };
        if self.pace.puts_off(cluster, &seen, &action, Tick::now())
            || !self.backoff.may_begin(action.step(), Tick::now())
        {
            self.reports.put(seen);
            return false;
        }
        self.act(cluster, seen, action).await;
        true
    }

    /// Whether this member is a leader that is about to stop with parked sessions, or about to make its first attempt to admit clients.
    fn keeps_clients_waiting(&self, cluster: &ClusterRecord, seen: &MemberReport) -> bool {
        let Some(primary) = seen.as_primary() else { return false };
        let phase = cluster.planned_change().and_then(|change| change.leader);
        matches!(phase, Some(LeaderPhase::Parking | LeaderPhase::Draining))
            || (primary.access == ClientAccess::Holding
                && seen.working.is_none()
                && decide(cluster, self.member, seen).action == Some(Action::OpenClients))
    }

    /// Stops a standby whose replay needs a restart. The agent's next decision starts it again.
    async fn stop_to_resume_replay(&mut self, cluster: &ClusterRecord) {
        let cluster = &cluster.spec.name;
        tracing::info!(%cluster, member = %self.member, "restarts Postgres: it has stopped replaying, because max_connections or a similar setting is lower than on its leader");
        self.watch.note_planned_stop();
        if let Err(error) = address_change::end(&self.instance).await {
            tracing::warn!(%cluster, member = %self.member, error = %chain(&error), "cannot stop it");
        }
        self.observer.forget_probe();
    }

    /// The member's refusal of elections, if it is still in force. An expired refusal is also removed from disk, so that a restart does not
    /// renew it.
    fn refusing(&mut self) -> Option<RefusalSeen> {
        let now = Tick::now();
        let refusing = self.refusing?;
        if !refusing.left(now).is_zero() {
            return Some(refusing.seen(now));
        }
        self.refusing = None;
        if let Err(error) = self.notes.change(|noted| noted.refusing = None) {
            tracing::warn!(%error, member = %self.member, "cannot record that it no longer refuses elections");
        }
        None
    }

    /// Answers a leader's request to refuse elections. This runs between steps, so no running step can make the answer untrue.
    async fn on_refusal_request(&mut self, cluster: &ClusterRecord, ask: PendingRefusal) {
        let seen = self.observer.observe(&self.instance, cluster, &mut self.notes, self.volume.is_some()).await;
        let record = self.context.consensus.record();
        let answer = match pgstead_agent::lease::may_refuse(record.clusters.get(&self.cluster), &seen, &ask.request) {
            Err(why) => RefusalAnswer::DoesNot { why },
            Ok(()) => match Refusing::begin(&mut self.notes, &ask.request, lease::times(&record)) {
                Ok(refusing) => {
                    self.refusing = Some(refusing);
                    RefusalAnswer::Refuses
                }
                Err(error) => RefusalAnswer::DoesNot { why: format!("it cannot save the refusal: {error}") },
            },
        };
        // The send fails if the leader has stopped waiting. That is safe, because the leader then does not rely on the refusal.
        let _ = ask.answer.send(answer);
    }

    /// Removes the old data that was kept during a rebuild or rewind, once the member streams in a confirmed epoch. All acknowledged
    /// commits are then on this disk and on others.
    async fn discard_previous(&self, cluster: &ClusterRecord, seen: &MemberReport) {
        let streams = seen.as_standby().is_some_and(|s| s.receiver.is_some_and(|receiver| receiver.streaming));
        let streams = streams || (self.source.feed.source_end.is_some() && self.source.feed.problem.is_none());
        let leads = cluster.leadership.leader() == Some(self.member);
        if let Some(member) = cluster.held(self.member) {
            let settled = cluster.may_change_members() && (streams || leads);
            self.context.storage.note_settled(member.volume, settled);
        }
        if !cluster.may_change_members() || !streams || !self.instance.has_kept_data().await {
            return;
        }
        if let Err(error) = self.instance.discard_kept_data().await {
            tracing::warn!(cluster = %cluster.spec.name, %error, "cannot remove data that was set aside");
        }
    }

    fn data_dir(&self) -> PathBuf {
        self.instance.config().data_dir.clone()
    }

    /// Asks the pool what remains of a volume that is due for removal and could not be opened. `None` if the pool cannot be read now.
    async fn left(&self, cluster: &ClusterRecord) -> Option<Left> {
        let volume = cluster.held(self.member)?.volume;
        let left = self.context.storage.left_of(volume).await;
        left.inspect_err(|error| {
            tracing::warn!(%error, cluster = %cluster.spec.name, member = %self.member, "cannot check whether its volume is gone");
        })
        .ok()
    }

    /// Removes the run directory, key and notes of a member whose volume has been removed. This must precede the report that the volume is
    /// gone: the record may then drop the member, and a restarted daemon would never clean up.
    fn forget_member(&self) -> std::io::Result<()> {
        match pgstead_nofollow::remove_dir_all(&self.instance.config().run_dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => self.certificates.remove().and_then(|()| self.notes.remove()),
        }
    }

    async fn act(&mut self, cluster: &ClusterRecord, mut seen: MemberReport, action: Action) {
        let step = action.step();
        let attempt = self.backoff.attempt(step);
        match step {
            Step::StartStandby => {
                self.watch.note_start();
                self.limiter.on_postgres_start();
            }
            Step::Fence | Step::StopCleanly | Step::Convert | Step::TakeDelta => self.watch.note_planned_stop(),
            _ => {}
        }
        let begun = Tick::now();
        let down = matches!(seen.postgres, PostgresSeen::Down { .. });
        seen.working = Some(Working { step, elapsed_ms: 0, attempt, percent: None, error: None });
        self.reports.put(seen);
        tracing::debug!(cluster = %cluster.spec.name, member = %self.member, action = %step, attempt, "begins");
        let mut executor = Executor {
            context: &self.context,
            instance: &self.instance,
            notes: &mut self.notes,
            reports: &self.reports,
            cluster,
            member: self.member,
        };
        let interruptible = action.is_interruptible() || (step == Step::InitDatabase && cluster.restored.is_some());
        let result = if interruptible {
            let mut record = self.context.consensus.watch_record();
            let (id, epoch, lifecycle) = (cluster.id, cluster.epoch, cluster.lifecycle);
            tokio::select! {
                result = executor.execute(&action) => result,
                // Cancel a step that copies data when the epoch changes. The new epoch may have another leader, whose WAL history the
                // copied data may not match.
                _ = record.wait_until(|next| {
                    let held = next.clusters.get(&id);
                    held.is_none_or(|held| held.epoch != epoch || held.lifecycle != lifecycle)
                }) => {
                    Err(execute::ExecuteError::Overtaken)
                }
            }
        } else {
            executor.execute(&action).await
        };
        let elapsed = Tick::now().since(begun);
        match result {
            Ok(()) => {
                tracing::info!(cluster = %cluster.spec.name, member = %self.member, epoch = %cluster.epoch, action = %step, elapsed_ms = elapsed.as_millis() as u64, "done");
                self.backoff.succeeded(step);
            }
            Err(error) if error.is_unfinished() => self.backoff.succeeded(step),
            // The step was cancelled because the record has changed. That is not a failure.
            Err(execute::ExecuteError::Overtaken) => {
                tracing::info!(cluster = %cluster.spec.name, member = %self.member, action = %step, "not wanted any more");
                self.backoff.succeeded(step);
            }
            Err(error) => {
                let has_begun = !matches!(error, execute::ExecuteError::NoSource(_));
                let error = chain(&error);
                tracing::warn!(cluster = %cluster.spec.name, member = %self.member, epoch = %cluster.epoch, action = %step, attempt, %error, "failed");
                if !has_begun {
                    self.backoff.put_off(step, error, Tick::now());
                    return self.observer.forget_probe();
                }
                self.backoff.failed(step, error, Tick::now());
                // The file system may have become read-only after an I/O error. With Postgres down, opening the volume again remounts it.
                if down {
                    // A container would keep the old mount. If its guard stays, the remount fails and says so.
                    if self.instance.config().container.is_some() {
                        let _ = self.instance.leave_surroundings().await;
                    }
                    self.volume = None;
                }
            }
        }
        self.observer.forget_probe();
    }

    fn wait_time(&self, cluster: &ClusterRecord) -> Duration {
        if let Some(wait) = self.backoff.wait(Tick::now()) {
            return wait;
        }
        if cluster.is_asleep() && !self.observer.is_unsettled() {
            return ASLEEP_PROBE;
        }
        if self.pace.awaits_standbys(cluster, self.member, Tick::now()) {
            return PROMOTED_PROBE;
        }
        let busy = changes_leader(cluster) || self.observer.is_unsettled() || self.refused_sessions.is_some();
        // While `pg_upgrade` runs, stopped members wait for the record, and leave the processor to it.
        let is_idle = cluster.is_held_by_upgrade()
            && cluster.head().is_some()
            && self.reports.get(self.member).is_some_and(|seen| cluster.seal.is_some() || seen.as_standby().is_none());
        let usual = if busy && !is_idle { BUSY_PROBE } else { self.context.config.timing.probe() };
        self.far_silence(cluster)
            .map_or(usual, |silent| usual.min(FAR_SILENCE.saturating_sub(silent).max(SILENT_PROBE)))
    }

    /// How long this standby had heard nothing from its upstream at the last probe. `None` unless that is in another region.
    fn far_silence(&self, cluster: &ClusterRecord) -> Option<Duration> {
        let (source, silent) = self.observer.stream()?;
        let record = self.context.consensus.record();
        let region = |member| Some(&record.nodes.get(&cluster.held(member)?.node)?.region);
        (region(self.member)? != region(source)?).then_some(silent)
    }
}

fn changes_leader(cluster: &ClusterRecord) -> bool {
    cluster.deleted().is_none()
        && (!cluster.has_stable_roles() || cluster.switchover.is_some() || cluster.sleep.stage.is_some())
}
