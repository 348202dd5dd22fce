//! Executes one of the agent's actions on a member's Postgres or volume. Every action is idempotent. If the daemon dies during an action,
//! the next observation finds it incomplete, and it is repeated.

use crate::member::context::NodeContext;
use crate::member::instance_config::{self, SetupError};
use crate::member::killpoint::{self, When};
use crate::member::surroundings::SurroundingsError;
use crate::member_state::durable_notes::Notes;
use crate::member_state::latest_reports::Reports;
use crate::network::peers::PeerAddress;
use pgstead_agent::Action;
use pgstead_replication::guard::StopMode;
use pgstead_replication::instance::UpstreamSource;
use pgstead_replication::instance::{Bootstrap, Seeded, StartAs};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::majors;
use pgstead_types::record::{ClusterRecord, Leadership, MemberRecord, Restored};
use pgstead_types::report::{PostgresSeen, PromiseAnswer, Upstream};
use pgstead_types::{Bytes, Epoch, MemberId, SnapshotId, Step};
use pgstead_volumes::VolumeError;
use std::io;
use std::time::Duration;

/// The time limit for a fast shutdown, in which Postgres sends its remaining WAL to every connected standby. After that it is killed.
const STOP_TIME: Duration = Duration::from_secs(8);

/// How long one step waits for a checkpoint, which can take long with many dirty pages. The task then observes the member and waits again.
const CHECKPOINT_WAIT: Duration = Duration::from_millis(500);

/// How long the old leader of a switchover waits for listeners to fetch their last notifications. Ending a backend drops those.
/// It exceeds the 200 ms that a listener waits for sessions with temporary objects. A client of the members' port makes it pass in full.
const LISTENERS_WAIT: Duration = Duration::from_millis(500);

/// A chosen leader needs about this long to admit its standbys. An earlier login is refused, and the leader must end it before its
/// promotion. The standby has the time of that promotion to log in.
const LEADER_HEAD_START: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    #[error(transparent)]
    Instance(#[from] InstanceError),
    #[error("it waits for the leader's Postgres, and leaves its data as it is")]
    NoSource(#[source] InstanceError),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Surroundings(#[from] SurroundingsError),
    #[error("cannot load the filter for the cluster's connections")]
    Egress(#[from] crate::host::command::ToolError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Upgrade(#[from] pgstead_replication::instance::UpgradeError),
    #[error("cannot fetch the delta of the upgrade: {0:#}")]
    Delta(anyhow::Error),
    #[error("{0}")]
    VolumeRefused(pgstead_volumes::Refusal),
    #[error("the restore was interrupted and will resume: {0:#}")]
    Restore(anyhow::Error),
    #[error("the copy was interrupted, and is tried again: {0:#}")]
    Copy(anyhow::Error),
    #[error("cannot fetch from the repository: {0:#}")]
    Repository(anyhow::Error),
    #[error(
        "there is no snapshot {0} on this node any more, so the cluster cannot be created from it; delete the \
         cluster and fork again"
    )]
    NoSnapshot(SnapshotId),
    #[error(
        "cluster {0} is being created from one of its snapshots, and is not ready yet; delete that cluster if it \
         never becomes ready"
    )]
    ForkUnderWay(String),
    #[error("the node cannot save the member's state; is the disk of data_dir full?")]
    Notes(#[source] io::Error),
    #[error(
        "no other standby has all of the leader's data, so this member needs a safety copy before its rewind, but \
         there is no room: the copy needs {needed}, and at most {free} may be used. Free space in the pool \
         (snapshots, forks), or add a disk"
    )]
    NoRoomBesideOne { needed: Bytes, free: Bytes },
    #[error("it keeps the passwords of the cluster that it was forked from until it has more of the leader's WAL")]
    NotIsolated,
    #[error("the WAL on disk is still being read; there is no answer yet")]
    NoPosition,
    #[error("a sync set was loaded by a newer record than this node knows; it loads none until it has caught up")]
    StaleSet,
    #[error("a newer epoch has been promised in the meantime")]
    StalePromise,
    #[error("stopped: the cluster has begun another epoch")]
    Overtaken,
    #[error("the volume has changed since its removal was decided; it is checked again first")]
    AnotherVolume,
}

impl ExecuteError {
    /// Whether the action is only unfinished, not failed. The task repeats such an action without a backoff.
    pub fn is_unfinished(&self) -> bool {
        matches!(self, ExecuteError::Instance(InstanceError::Checkpointing) | ExecuteError::NotIsolated)
    }
}

pub struct Executor<'a> {
    pub context: &'a NodeContext,
    pub instance: &'a AnyInstance,
    pub notes: &'a mut Notes,
    pub wal: pgstead_agent::wal_watch::WalWatch,
    pub reports: &'a Reports,
    pub cluster: &'a ClusterRecord,
    pub member: MemberId,
}

impl Executor<'_> {
    pub async fn execute(&mut self, action: &Action) -> Result<(), ExecuteError> {
        let step = action.step();
        self.pass(When::Before, step);
        // Every member's task would otherwise hold room for the largest step, also at rest.
        Box::pin(self.run(action)).await?;
        let last = if matches!(action, Action::Promote { .. }) { Step::Promote } else { step };
        self.pass(When::After, last);
        Ok(())
    }

    fn pass(&self, when: When, step: Step) {
        killpoint::pass(when, step, &self.context.layout.members());
    }

    async fn run(&mut self, action: &Action) -> Result<(), ExecuteError> {
        if matches!(action, Action::InitDatabase { .. } | Action::AdoptData { .. } | Action::Clone { .. }) {
            self.ensure_environment().await?;
        }
        match action {
            Action::CreateVolume => {
                self.note(|noted| noted.owner = None)?;
                self.finish_deletion().await?;
                self.create_volume().await
            }
            Action::InitDatabase { .. } => {
                if let Some(from) = &self.cluster.restored {
                    return self.restore(from).await.map_err(ExecuteError::Restore);
                }
                let spec = &self.cluster.spec;
                let bootstrap = Bootstrap {
                    database: spec.database.clone(),
                    owner: spec.owner.clone(),
                    locale: spec.locale.clone(),
                    encoding: spec.encoding.clone(),
                    owner_password: self.cluster.secrets.owner_password.clone(),
                };
                self.instance.init_database(&bootstrap).await?;
                Ok(())
            }
            Action::AdoptData { .. } => self.adopt_data().await,
            Action::DiscardPartial => self.discard_partial().await,
            Action::Clone { from, .. } if *from == self.member => self.copy_source().await,
            Action::Clone { from, epoch, .. } => self.clone_data(*from, *epoch).await,
            Action::Rewind { from, epoch, .. } => self.rewind(*from, *epoch).await,
            Action::StartStandby { access, alone, restarts } => {
                self.copy_slots().await;
                self.start_or_go_back(StartAs { access: *access, alone: *alone }, *restarts).await
            }
            Action::SavePromise { epoch } => {
                self.open_far_connections();
                self.note(|noted| {
                    // A request for an older epoch never withdraws a newer promise.
                    if noted.promised < *epoch {
                        noted.promised = *epoch;
                        noted.answer = None;
                    }
                })
            }
            Action::CutUpstream => Ok(self.instance.cut_upstream().await?),
            Action::AnswerPromise { epoch } => self.answer(*epoch).await,
            Action::FetchLog { epoch, from, upto } => self.fetch_wal(*epoch, *from, *upto).await,
            Action::Fence => Ok(self.instance.fence().await?),
            Action::Promote { epoch, timeline, sync_set, admitted } => {
                let oldest = self.cluster.oldest_needed_timeline();
                self.instance.prepare_promotion(*epoch, *timeline, oldest, sync_set, admitted).await?;
                self.pass(When::After, Step::PreparePromotion);
                self.pass(When::Before, Step::Promote);
                self.instance.promote(*epoch, *timeline).await?;
                Ok(())
            }
            Action::OpenClients => {
                match self.cluster.leadership.leader() == Some(self.member) {
                    true => {
                        self.prepare_logins().await?;
                        self.finish_upgrade().await?;
                    }
                    false => self.await_isolation().await?,
                }
                Ok(self.instance.open_clients().await?)
            }
            Action::UpdateSyncSet { by, epoch, sync_set, admitted } => {
                let by = Some(*by);
                self.note(|noted| noted.set_by = noted.set_by.max(by))?;
                if self.notes.get().set_by > by {
                    return Err(ExecuteError::StaleSet);
                }
                // Give a fork its own passwords before its leader admits any standby, which could otherwise copy the source cluster's
                // passwords.
                self.isolate().await?;
                Ok(self.instance.update_sync_set_within(*epoch, sync_set, admitted, CHECKPOINT_WAIT).await?)
            }
            Action::Follow { of } if self.cluster.head().is_some() => self.follow_without_leader(*of).await,
            Action::Follow { of } => {
                let source = self.source(*of)?;
                let incarnation = self.record()?.current();
                // A second configuration is that of a new leader whose epoch is not confirmed yet.
                if let [_, .., new] = self.cluster.configs.as_slice()
                    && new.sync_set.members.contains(&incarnation)
                {
                    self.instance.allow_sparse_segments().await;
                }
                if matches!(self.cluster.leadership, Leadership::Chosen { .. }) && self.far_node_of(of.leader).is_none()
                {
                    tokio::time::sleep(LEADER_HEAD_START).await;
                }
                let start = self.fetch_timeline_start(*of).await;
                Ok(self.instance.follow_with(&source, start.as_ref()).await?)
            }
            Action::Relay { epoch, admitted } => Ok(self.instance.relay(*epoch, admitted).await?),
            // A session that is still open keeps the cluster awake, and notices nothing.
            Action::HoldClients { by: None }
                if self.cluster.sleep.stage == Some(pgstead_types::sleep::SleepStage::Closing) =>
            {
                Ok(self.instance.reject_new_clients().await?)
            }
            Action::HoldClients { by } => {
                self.note(|noted| noted.set_by = noted.set_by.max(*by))?;
                self.await_listeners().await;
                self.drain_slots_for_upgrade().await;
                Ok(self.instance.hold_clients().await?)
            }
            Action::LimitWrites { read_only } => {
                if *read_only {
                    tracing::warn!(cluster = %self.cluster.spec.name, member = %self.member, "takes no writes: its pool has little room left");
                }
                Ok(self.instance.limit_writes(*read_only).await?)
            }
            Action::Checkpoint { operation } => {
                self.instance.checkpoint_for(*operation, CHECKPOINT_WAIT).await?;
                let operation = *operation;
                self.note(|noted| noted.checkpointed = Some(operation))
            }
            // Only a primary stops by plan. Its clients wait meanwhile.
            Action::StopCleanly { planned: Some(_) } => {
                self.await_listeners().await;
                self.stop().await
            }
            Action::StopCleanly { planned: None } => self.stop_cleanly().await,
            Action::EnableChecksums => {
                Ok(self.instance.enable_checksums(&|percent| self.reports.progress(self.member, percent)).await?)
            }
            Action::RemoveVolume => self.remove_volume().await,
            Action::PrepareUpgrade => Box::pin(self.prepare_upgrade()).await,
            Action::Convert => Box::pin(self.convert()).await,
            Action::TakeDelta => Box::pin(self.take_delta()).await,
        }
    }

    pub(super) fn note(
        &mut self,
        change: impl FnOnce(&mut crate::member_state::durable_notes::Noted),
    ) -> Result<(), ExecuteError> {
        self.notes.change(change).map_err(ExecuteError::Notes)
    }

    pub(super) fn record(&self) -> Result<&MemberRecord, SetupError> {
        self.cluster.held(self.member).ok_or_else(|| SetupError::Unknown(format!("member {}", self.member)))
    }

    /// The node of another member, if it is in another region than this one.
    pub(super) fn far_node_of(&self, member: MemberId) -> Option<PeerAddress> {
        let record = self.context.consensus.record();
        let [here, there] = [self.member, member].map(|member| record.nodes.get(&self.cluster.held(member)?.node));
        (here?.region != there?.region).then_some(PeerAddress::from(there?))
    }

    pub(super) fn source(&self, of: Upstream) -> Result<UpstreamSource, SetupError> {
        let mut source = instance_config::upstream(self.context, self.cluster, self.record()?, of)?;
        let measured = self.context.peers.round_trips().settled(pgstead_types::Tick::now());
        let node = self.cluster.members.get(&of.source()).map(|member| member.node);
        source.round_trip = node.and_then(|node| measured.get(&node).copied()).unwrap_or(source.round_trip);
        Ok(source)
    }

    /// Copies the leader's logical slots to this standby. Before Postgres 17, that is possible only while the standby is down. If the copy
    /// fails, the standby starts without the slots.
    async fn copy_slots(&self) {
        let cluster = self.cluster;
        let asked = self.instance.config().logical_replication || self.instance.is_logical().await;
        let is_cascaded = cluster.relay_of(self.member).is_some();
        let leader = cluster.leadership.leader().filter(|leader| *leader != self.member && cluster.is_confirmed());
        let Some(leader) = leader.filter(|_| asked && !is_cascaded && !majors::SLOT_SYNC.is_in(cluster.postgres_major))
        else {
            return;
        };
        let copied = async {
            let source = self.source(Upstream::of(leader, cluster.epoch))?;
            Ok::<_, SetupError>(self.instance.copy_slots(&source).await?)
        };
        match copied.await {
            Ok(slots) if slots.is_empty() => {}
            Ok(slots) => {
                tracing::info!(cluster = %cluster.spec.name, member = %self.member, ?slots, "the leader's logical slots are copied");
            }
            Err(error) => {
                tracing::warn!(cluster = %cluster.spec.name, member = %self.member, %error, "starts without copies of the leader's logical slots");
            }
        }
    }

    async fn restore(&self, from: &Restored) -> anyhow::Result<()> {
        let repository = self.context.consensus.record().repository(&from.repository)?.clone();
        let backups = &self.context.backups;
        // As in the controller's check of a restore, the pool keeps a tenth of its size, or as much as the copy takes.
        let spare = match self.context.storage.home(self.record()?.volume).filter(|_| from.recovers.is_some()) {
            Some(pool) => {
                let usage = pool.volumes.usage().await?;
                Bytes(usage.free.0.saturating_sub(usage.total.0 / 10).max(usage.free.0 / 2))
            }
            None => Bytes(0),
        };
        let find_version = |of, major| self.version_across_upgrade(of, major);
        backups
            .restores
            .run(&backups.nodes, self.instance, self.cluster, from, (repository, spare), &find_version)
            .await
    }

    async fn adopt_data(&self) -> Result<(), ExecuteError> {
        if let Some(from) = self.cluster.restoring() {
            return self.restore_on_snapshot(from).await.map_err(ExecuteError::Restore);
        }
        let forked = self.cluster.forked.as_ref();
        let forked = forked.ok_or_else(|| SetupError::Unknown("source of this cluster's data".to_string()))?;
        let Some(seed) = self.cluster.seed_of(self.record()?) else {
            if let Some(wanted) = &forked.catch_up {
                self.catch_up(wanted).await.map_err(ExecuteError::Repository)?;
            }
            self.instance.adopt_data(forked.member, self.cluster.own_identifier()).await?;
            return Ok(());
        };
        let (cluster, member, source) = (&self.cluster.spec.name, self.member, seed.member);
        match self.instance.adopt_seed(source).await? {
            Seeded::Marked | Seeded::Discarded { why: None } => {}
            Seeded::Adopted => {
                tracing::info!(%cluster, %member, %source, "begins with a snapshot of its source's standby")
            }
            Seeded::Discarded { why: Some(error) } => {
                let why = crate::error_chain::chain(&error);
                tracing::warn!(%cluster, %member, %source, %why, "is copied from the leader: its initial data cannot be its own");
            }
        }
        Ok(())
    }

    /// Completes a promise with the standby's WAL position. The position is read only once the WAL receiver is gone, and is saved before it
    /// is reported.
    async fn answer(&mut self, epoch: Epoch) -> Result<(), ExecuteError> {
        if self.notes.get().promised != epoch {
            return Err(ExecuteError::StalePromise);
        }
        if self.notes.get().answer.is_some_and(|answer| answer.epoch == epoch) {
            return Ok(());
        }
        let incarnation = self.record()?.current();
        let position = match self.instance.probe().await {
            PostgresSeen::Standby(standby) if standby.upstream.is_none() && standby.receiver.is_none() => {
                standby.position
            }
            _ => None,
        };
        let position = self.with_fetched(epoch, position.ok_or(ExecuteError::NoPosition)?).await;
        let position = self.wal.calc_promise(incarnation, position);
        self.note(|noted| noted.answer = Some(PromiseAnswer { epoch, incarnation, position }))
    }

    async fn await_listeners(&self) {
        if self.cluster.drains_listeners() && self.cluster.leadership.leader() == Some(self.member) {
            self.instance.await_clients_gone(LISTENERS_WAIT).await;
        }
    }

    async fn stop_cleanly(&mut self) -> Result<(), ExecuteError> {
        self.await_listeners().await;
        // A standby that follows no upstream must lose the history files of timelines later than its own, so that it can follow any new
        // leader. Read its timeline while Postgres still runs, and remove the files after the stop.
        let own = match self.instance.probe().await {
            PostgresSeen::Standby(standby) if standby.upstream.is_none() && standby.receiver.is_none() => {
                standby.position.filter(|_| standby.expects.is_some())
            }
            _ => None,
        };
        self.stop().await?;
        match own {
            Some(own) => Ok(self.instance.forget_timelines_after(own.timeline).await?),
            None => Ok(()),
        }
    }

    pub(super) async fn stop(&mut self) -> Result<(), ExecuteError> {
        match self.instance.stop(StopMode::Fast, STOP_TIME).await {
            Ok(()) => Ok(()),
            Err(error) => {
                tracing::warn!(%error, member = %self.member, "a clean stop took too long; terminating its processes");
                Ok(self.instance.fence().await?)
            }
        }
    }
}
