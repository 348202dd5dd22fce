//! The first half of the loop for one member of this node: observe, decide, execute one step, repeat. The task observes all state or keeps
//! it in notes on disk, so a daemon that is killed at any point continues where it was. `background` is the second half.

use super::background::Background;
use super::checks::{
    client_rules, cut_off, false_wal_sender, health_watch, missing_receiver, oversized_report, process_exit,
    refused_symlinks,
};
use super::context::NodeContext;
use super::marks_file::MarksFile;
use super::observe::Observer;
use super::periodic::{Periodic, Turn};
use super::steps::leader_change_pace::{LOGINS_TIME, LeaderChangePace};
use super::steps::retry_backoff::RetryBackoff;
use super::steps::{address_change, keep_abandoned_data};
use super::upkeep::refused_sessions::RefusedSessions;
use super::upkeep::{certificates, replication_slots, rest, source_watch, upgrade_watch, volume_growth, warm_cache};
use super::{instance_config, is_steady};
use crate::error_chain::chain;
use crate::io_limits::{Limiter, MemoryStatus};
use crate::lease::{PendingRefusal, Refusing};
use crate::member_state::durable_notes::Notes;
use crate::member_state::latest_reports::Reports;
use pgstead_agent::cut_off::CutOffWatch;
use pgstead_agent::wal_watch::needs_replay;
use pgstead_agent::{Action, Next, decide_while_serving};
use pgstead_replication::{AnyInstance, GuardEvent};
use pgstead_types::lease::RefusalAnswer;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{DataSeen, MemberReport, PostgresSeen, RefusalSeen};
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{ClusterId, MemberId, Step, Tick};
use pgstead_volumes::{Left, Part, Volume, VolumeError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, broadcast, mpsc, watch};
use tokio::task::JoinHandle;

/// How often a member is probed while it is changing state. The interval is short compared with a failover, and long compared with a probe.
const BUSY_PROBE: Duration = Duration::from_millis(20);
/// From this much silence on, a stream between regions is probed every `SILENT_PROBE`. The probe must raise the receiver's timeout before
/// that ends, and must report the break in its place.
const FAR_SILENCE: Duration = Duration::from_secs(1);
const SILENT_PROBE: Duration = Duration::from_millis(50);
/// How often the volume and the data of a sleeping or deleted cluster's member are checked. A wake does not wait for this.
const ASLEEP_PROBE: Duration = Duration::from_secs(5);
/// How often a leader is probed just after its promotion.
const PROMOTED_PROBE: Duration = Duration::from_millis(4);
const GUEST_PAUSE_MAX: Duration = Duration::from_secs(2);
const REMOVAL_RETRY: Duration = Duration::from_secs(1);
/// How long a turn may take before its member counts as unresponsive. It exceeds the time limits of a probe.
const TURN_TIME_MAX: Duration = Duration::from_secs(10);
const GUEST_TURN_TIME_MAX: Duration = Duration::from_secs(120);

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
    pub(super) marks: MarksFile,
    pub(super) observer: Observer,
    pub(super) reports: Reports,
    pub(super) backoff: RetryBackoff,
    pub(super) pace: LeaderChangePace,
    /// The earliest time for retrying a failed reload of Postgres' configuration.
    pub(super) reload_after: Option<Tick>,
    pub(super) refused_sessions: Option<RefusedSessions>,
    pub(super) watch: health_watch::HealthWatch,
    pub(super) cut_off: CutOffWatch,
    pub(super) receiver: missing_receiver::ReceiverWatch,
    pub(super) certificates: certificates::Certificates,
    pub(super) source: source_watch::SourceWatch,
    pub(super) rest: rest::RestWatch,
    pub(super) growth: volume_growth::Growth,
    pub(super) upgrade: upgrade_watch::UpgradeWatch,
    pub(super) background: Background,
    /// The removal of data that was set aside.
    pub(super) removal: Periodic<()>,
    /// The step of the previous turn.
    pub(super) last_step: Option<Step>,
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
                self.end_guard().await;
                self.reports.remove(self.member);
                self.context.instances.remove(self.member);
                return;
            };
            self.reports.expire_at(self.member, Tick::now() + turn_time_max(cluster));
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
            let wait = tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                wait = self.turn(cluster, &look) => wait,
            };
            let Some(wait) = wait else { continue };
            if !goes_first {
                self.end_refused_sessions(cluster).await;
            }
            let refusing = self.refusing.map_or(Duration::MAX, |refusing| refusing.left(Tick::now()));
            // A microVM answers with its own processor, and Postgres must get most of that.
            let for_guest = (Tick::now().since(begun) * 3).min(GUEST_PAUSE_MAX) * u32::from(cluster.spec.is_in_vm());
            let wait = wait.max(for_guest).min(refusing);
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

    /// Ends the guard of a member that the record has dropped. The data stays. A plain guard refuses while its Postgres runs. A container
    /// is ended in any case: it has no filter any more, and its mount would keep the volume busy.
    async fn end_guard(&self) {
        let fenced = if self.instance.config().container.is_some() { self.instance.fence().await } else { Ok(()) };
        if let Err(error) = fenced.and(self.instance.release_guard().await) {
            let error = chain(&error);
            let remedy = guard_remedy(self.instance.guard_if_any().await.map(|guard| guard.process().pid));
            tracing::error!(member = %self.member, %error, "cannot end the guard of a former member; {remedy}");
        }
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

    /// Observes the member once and executes at most one step. Returns the time until the next turn, or `None` after a step.
    async fn turn(&mut self, cluster: &ClusterRecord, wake: &Arc<Notify>) -> Option<Duration> {
        let mut seen = self.observe(cluster, wake).await;
        let copiers = self.context.instances.served_copies().copiers(self.member, cluster.epoch, Tick::now());
        let Next { action, findings } = decide_while_serving(cluster, self.member, &seen, &copiers);
        let source =
            |of| instance_config::upstream(&self.context, cluster, cluster.members.get(&self.member)?, of).ok();
        let restart = self.receiver.needs_restart(&self.instance, (cluster, &seen), source, wake);
        let mut restart = restart.then_some(Action::StopCleanly { planned: None });
        if self.watch.takes_down_for_remount(&seen) {
            tracing::warn!(cluster = %cluster.spec.name, member = %self.member, "stopping Postgres, whose file system takes no writes after an error");
            restart = Some(Action::Fence);
        }
        let is_idle = action.is_none() && restart.is_none();
        self.removal.take();
        let action = restart.or_else(|| action.filter(|action| self.may_begin(cluster, &seen, action)));
        let needs_restart = self.exchange(cluster, &mut seen, action.as_ref().map(Action::step), wake).await && is_idle;
        seen.findings.extend(findings);
        self.add_findings(cluster, &mut seen).await;
        if cluster.spec.is_in_vm() {
            oversized_report::bound(&mut seen);
        }
        if let Some(action) = action {
            self.act(cluster, seen, action).await;
            return None;
        }
        if is_idle {
            self.backoff.reset();
            let gone =
                self.leaves(cluster) && !seen.volume_present && matches!(seen.postgres, PostgresSeen::Down { .. });
            if gone {
                self.context.history.retire(cluster, self.member).await;
            }
            if gone && let Err(error) = self.forget_member() {
                tracing::warn!(%error, cluster = %cluster.spec.name, member = %self.member, "cannot clean up after a removed member");
                // The removed member's run directory or notes could not be deleted, so report its volume as still present. Once the volume
                // is reported as gone, this task ends and nothing retries the cleanup.
                seen.volume_present = true;
            }
            self.discard_previous(cluster, &seen, wake).await;
            // A microVM mounts its data itself.
            if self.volume.is_some() && !cluster.spec.is_in_vm() && self.watch.reopens_unreadable(&seen) {
                self.reopen_volume().await;
            }
        }
        let is_calm_primary = is_idle && seen.as_primary().is_some() && replication_slots::may_maintain(cluster, &seen);
        let wait = self.wait_time(cluster, &seen);
        let is_held_up = needs_replay(cluster, &seen);
        self.reports.put(seen);
        self.reports.expire_at(self.member, Tick::now() + wait + turn_time_max(cluster));
        if is_held_up {
            self.end_replay_blockers(cluster).await;
        }
        if needs_restart {
            self.stop_to_resume_replay(cluster).await;
        } else if is_calm_primary {
            self.ensure_consumers_admitted(cluster).await;
        }
        (!needs_restart).then_some(wait)
    }

    fn leaves(&self, cluster: &ClusterRecord) -> bool {
        cluster.lifecycle.is_deleting() || cluster.departed.contains_key(&self.member)
    }

    /// Builds the part of the report that the agent reads, and the parts that need a fixed order with the steps.
    async fn observe(&mut self, cluster: &ClusterRecord, wake: &Arc<Notify>) -> MemberReport {
        let leaves = self.leaves(cluster);
        let volume_inspected = self
            .volume
            .as_ref()
            .is_some_and(|volume| keep_abandoned_data::is_on_volume(&volume.path, &self.instance.config().data_dir));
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
        seen.troubles = self.watch.look(&self.instance, cluster, &seen, &mut self.notes, source).await;
        self.marks.look(cluster, &mut seen);
        seen.lost = self.notes.get().lost.filter(|lost| seen.kept.contains(&lost.incarnation));
        seen.service = self.reports.service(self.member);
        cut_off::look(&mut self.cut_off, &self.context, &self.instance, cluster, &mut seen);
        let volume = cluster.held(self.member).map(|member| member.volume);
        seen.troubles.extend(volume.and_then(|volume| self.context.storage.trouble(volume, &seen.postgres)));
        if let Err(error) = self.certificates.settle(&self.context, &self.instance, cluster, &seen, wake).await {
            tracing::warn!(cluster = %cluster.spec.name, member = %self.member, error = %chain(&error), "cannot bring its certificates into effect yet");
        }
        seen.trust_serial = self.certificates.serial();
        (seen.volume_size, seen.wal_volume_size) = (self.growth.size(Part::Data), self.growth.size(Part::Wal));
        seen.conversion = self.upgrade.look(&self.context, &self.instance, cluster, &self.notes, &seen, wake).await;
        self.upgrade.tidy(&self.instance, cluster, &seen, &mut self.removal, wake);
        seen.rest = self.rest.look(&self.context, &self.instance, cluster, &seen, wake.clone()).await;
        seen.refusing = self.refusing();
        seen
    }

    /// Shows the observation to the second half, and adds that half's latest results. Returns whether replay needs a restart.
    async fn exchange(
        &mut self,
        cluster: &ClusterRecord,
        seen: &mut MemberReport,
        step: Option<Step>,
        wake: &Arc<Notify>,
    ) -> bool {
        let (context, instance) = (&self.context, &self.instance);
        // A step that repeats itself, such as the wait for a checkpoint, must not starve the upkeep.
        let is_new_step = std::mem::replace(&mut self.last_step, step) != step && step.is_some();
        let phase = cluster.planned_change().and_then(|change| change.leader);
        let is_parked = matches!(phase, Some(LeaderPhase::Parking | LeaderPhase::Draining));
        let now = Tick::now();
        let may_start = !is_new_step && !is_parked && !self.pace.parks_soon(now) && !self.pace.clients_wait(now);
        let (generation, is_loaded) = if is_steady(seen) {
            (instance.generation().await, instance.has_loaded_config().await)
        } else {
            (0, false)
        };
        // Limit the member's free space to its pool's, because a thin volume may report free space that its pool does not have.
        let in_pool = cluster.held(self.member).and_then(|member| context.storage.free(member.volume));
        let free = self.watch.free().map(|free| in_pool.map_or(free, |in_pool| free.min(in_pool)));
        let turn = Turn { context, instance, cluster, seen, generation, is_loaded, may_start, wake };
        let found = self.background.look(&turn, &mut self.notes, free);
        (seen.slots, seen.objects, seen.settings) = (found.slots, found.objects, found.settings);
        seen.limits = found.limits;
        seen.findings.extend(found.findings);
        // These steps repeat themselves while they wait. The upkeep cannot undo their work, and would never end if each repeat cancelled it.
        let only_waits =
            !is_new_step && matches!(step, Some(Step::Checkpoint | Step::UpdateSyncSet | Step::OpenClients));
        if let Some(step) = step.filter(|_| !only_waits) {
            self.background.before_step(step);
        }
        found.needs_restart
    }

    /// Adds the findings that need no query.
    async fn add_findings(&mut self, cluster: &ClusterRecord, seen: &mut MemberReport) {
        seen.findings.extend(client_rules::finding(&self.instance, cluster, self.member).await);
        // A cluster that is kept for an undelete runs nothing to which a limit could apply.
        if let Some(member) = cluster.members.get(&self.member).filter(|_| cluster.deleted().is_none()) {
            let support = self.context.storage.wal_volume_support(member.volume);
            let no_wal = self.volume.as_ref().and_then(|it| volume_growth::no_wal(&cluster.spec, member, it, support));
            let found = (self.growth.findings(&cluster.spec, member).into_iter().chain(no_wal))
                .chain(refused_symlinks::finding(&self.instance, &member.name))
                .chain(self.limiter.findings(&cluster.spec, &member.name))
                .chain(self.memory.findings(&member.name, Tick::now()));
            seen.findings
                .extend(found.map(|it| it.on_cluster(self.cluster).on_member(self.member).on_node(member.node)));
        }
        if let Some(member) = cluster.held(self.member) {
            let own = self.leaves(cluster) && cluster.must_keep_data(seen);
            let kept = keep_abandoned_data::finding(&self.instance.config(), &seen.kept, &member.name, own);
            let found = kept.into_iter().chain(false_wal_sender::finding(&self.notes, cluster, &member.name));
            seen.findings.extend(found.map(|it| it.on_cluster(self.cluster).on_member(self.member)));
        }
    }

    async fn end_replay_blockers(&self, cluster: &ClusterRecord) {
        let (cluster, member) = (&cluster.spec.name, self.member);
        match self.instance.end_replay_blockers().await {
            Ok(0) => {}
            Ok(count) => tracing::warn!(%cluster, %member, count, "terminated sessions that blocked a needed replay"),
            Err(error) => tracing::debug!(error = %chain(&error), "cannot look for sessions that block replay"),
        }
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
            Ok(()) => match Refusing::begin(&mut self.notes, &ask.request, record.base_lease()) {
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
    async fn discard_previous(&mut self, cluster: &ClusterRecord, seen: &MemberReport, wake: &Arc<Notify>) {
        let streams = seen.as_standby().is_some_and(|s| s.receiver.is_some_and(|receiver| receiver.streaming));
        let streams = streams || (self.source.feed.source_end.is_some() && self.source.feed.problem.is_none());
        let leads = cluster.leadership.leader() == Some(self.member);
        if let Some(member) = cluster.held(self.member) {
            let settled = cluster.may_change_members() && (streams || leads);
            self.context.storage.note_settled(member.volume, settled);
        }
        let may_remove = cluster.may_change_members() && streams && self.removal.is_due(REMOVAL_RETRY);
        if may_remove && self.instance.has_kept_data().await {
            let (instance, cluster) = (self.instance.clone(), cluster.spec.name.clone());
            self.removal.start(Some(wake), async move {
                if let Err(error) = instance.discard_kept_data().await {
                    tracing::warn!(%cluster, %error, "cannot remove data that was set aside");
                }
            });
        }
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
            _ => {
                crate::host::files::ensure_removed(&warm_cache::file_of(&self.context.layout.members(), self.member))?;
                self.certificates.remove().and_then(|()| self.marks.remove()).and_then(|()| self.notes.remove())
            }
        }
    }

    fn wait_time(&self, cluster: &ClusterRecord, seen: &MemberReport) -> Duration {
        if let Some(wait) = self.backoff.wait(Tick::now()) {
            return wait;
        }
        if (cluster.is_asleep() || cluster.deleted().is_some()) && !self.observer.is_unsettled() {
            return ASLEEP_PROBE;
        }
        if self.pace.awaits_standbys(cluster, self.member, Tick::now()) {
            return PROMOTED_PROBE;
        }
        let busy = changes_leader(cluster) || self.observer.is_unsettled() || self.refused_sessions.is_some();
        // While `pg_upgrade` runs, stopped members wait for the record, and leave the processor to it.
        let is_idle = cluster.is_held_by_upgrade()
            && cluster.head().is_some()
            && (cluster.seal.is_some() || seen.as_standby().is_none());
        let usual = if busy && !is_idle { BUSY_PROBE } else { self.context.config.timing.probe() };
        // The checks that were put off for the clients begin as soon as those have logged in.
        let usual = if self.pace.clients_wait(Tick::now()) { usual.min(LOGINS_TIME) } else { usual };
        let usual = self.cut_off.due().map_or(usual, |due| usual.min(due.since(Tick::now())));
        self.far_silence(cluster, seen)
            .map_or(usual, |silent| usual.min(FAR_SILENCE.saturating_sub(silent).max(SILENT_PROBE)))
    }

    /// How long this standby had heard nothing from its upstream at the last probe. `None` unless that is in another region.
    fn far_silence(&self, cluster: &ClusterRecord, seen: &MemberReport) -> Option<Duration> {
        let standby = seen.as_standby()?;
        let (source, silent) = (standby.upstream?.source(), Duration::from_millis(standby.receiver?.silent_ms));
        let record = self.context.consensus.record();
        let region = |member| Some(&record.nodes.get(&cluster.held(member)?.node)?.region);
        (region(self.member)? != region(source)?).then_some(silent)
    }
}

fn turn_time_max(cluster: &ClusterRecord) -> Duration {
    if cluster.spec.is_in_vm() { GUEST_TURN_TIME_MAX } else { TURN_TIME_MAX }
}

fn changes_leader(cluster: &ClusterRecord) -> bool {
    cluster.deleted().is_none()
        && (!cluster.has_stable_roles() || cluster.switchover.is_some() || cluster.sleep.stage.is_some())
}

/// Nothing tries again, because the member's task ends. The pid is unknown if the guard does not answer.
fn guard_remedy(pid: Option<i32>) -> String {
    let how = pid.map_or_else(|| "reboot this host".to_string(), |pid| format!("run `kill -KILL {pid}` on this host"));
    format!("{how} to end it and its Postgres, before you remove the member's volume")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_for_a_left_guard_names_its_process_if_that_is_known() {
        assert!(guard_remedy(Some(4711)).starts_with("run `kill -KILL 4711` on this host to end it"));
        assert!(guard_remedy(None).starts_with("reboot this host to end it"));
    }
}
