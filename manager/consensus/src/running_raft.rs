//! Starts openraft on a store. A node does that at its start, and again after it has erased its copy of the record.

use crate::leadership::Leadership;
use crate::network::{NetworkFactory, Transport};
use crate::pre_votes::PreVotes;
use crate::published::Published;
use crate::sealed::Seal;
use crate::store::envelope::{Ballot, LogPosition};
use crate::store::state_machine::StateMachine;
use crate::store::writer::Writer;
use crate::store::{AddressBook, Flush, Store, StoreAt, StoreError, chain};
use crate::timing::Timing;
use crate::type_config::{TypeConfig, Vote};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::async_runtime::{Oneshot, OneshotSender};
use openraft::errors::{Fatal, RaftError};
use openraft::raft::AppendEntriesRequest;
use openraft::{AsyncRuntime, Raft, SnapshotPolicy};
use pgstead_types::{DeploymentId, NodeId, RecoveryId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How much log is kept. A start replays up to `snapshot_every` entries, and a node that lags by more than `keep` behind
/// a snapshot gets the whole record. A record with many clusters has its snapshots less often.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogPolicy {
    pub snapshot_every: u64,
    pub keep: u64,
}

impl Default for LogPolicy {
    fn default() -> Self {
        Self { snapshot_every: 2000, keep: 500 }
    }
}

pub struct OpenOptions {
    pub node: NodeId,
    pub deployment: DeploymentId,
    pub store: StoreAt,
    pub flush: Flush,
    pub transport: Arc<dyn Transport>,
    pub timing: Timing,
    pub log: LogPolicy,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the consensus timings are inconsistent ({why}); choose heartbeat < election_min < election_max")]
    Timing { why: String },
    #[error("consensus could not start: {why}")]
    Start { why: String },
}

pub(crate) struct RunningRaft<R: AsyncRuntime> {
    pub raft: Raft<TypeConfig<R>, StateMachine<R>>,
    pub writer: Arc<Writer>,
    pub addresses: AddressBook,
    pub pre_votes: PreVotes,
    pub recovery: Option<RecoveryId>,
    /// The end of the Raft log that this node has erased. The node votes as if it still had that log.
    pub erased: Option<LogPosition>,
    /// If set, the end of this Raft is not the end of the node.
    pub is_replaced: Arc<AtomicBool>,
}

impl<R: AsyncRuntime> RunningRaft<R> {
    pub async fn start(options: OpenOptions, published: &Arc<Published<R>>) -> Result<Self, OpenError> {
        let OpenOptions { node, deployment, store, flush, transport, timing, log } = options;
        let mut config = raft_config(deployment, timing, log)?;
        let Store { log, mut state_machine, writer, addresses, recovery, erased } =
            Store::<R>::open(store, flush, node, deployment)?;
        // Old entries may name this node as a voter, even as the only one.
        config.enable_elect = erased.is_none();
        state_machine.published = Some(published.clone());
        let (pre_votes, record) = (PreVotes::default(), published.record.clone());
        let network = NetworkFactory {
            deployment,
            recovery,
            node,
            transport,
            addresses: addresses.clone(),
            timing,
            flush,
            flushed: log.flushed.clone(),
            pre_votes: pre_votes.clone(),
            seal_for: Arc::new(move |peer: NodeId| Seal::of(&record.get(), peer)),
        };
        let raft = Raft::new(node, Arc::new(config), network, log, state_machine).await.map_err(|fatal| {
            let why = writer.failure().map_or_else(|| fatal.to_string(), |failure| chain(&failure));
            OpenError::Start { why }
        })?;
        let running =
            Self { raft: raft.clone(), writer, addresses, pre_votes, recovery, erased, is_replaced: Arc::default() };
        running.follow(published.clone());
        // openraft reports what it found in the store only once its task has begun.
        let found = raft.with_raft_state(|state| *state.membership_state.effective().log_id()).await;
        if let Ok(found) = found {
            let reported = raft.wait(Some(timing.election_max));
            let reported = reported.metrics(|metrics| *metrics.membership_config.log_id() >= found, "its first report");
            reported.await.ok(); // Late, it reads as a node that knows of no others yet.
        }
        Ok(running)
    }

    pub fn applied(&self) -> Option<LogPosition> {
        self.raft.metrics().borrow_watched().last_applied.map(Into::into)
    }

    pub fn has_log(&self) -> bool {
        self.raft.metrics().borrow_watched().last_log_index.is_some()
    }

    /// A candidate votes for itself, so it must have the erased log back first.
    pub fn may_stand(&self) -> bool {
        self.applied() >= self.erased
    }

    /// Applies the entries up to `last`, which this follower and its leader both have on disk, if the two are a majority. Every later
    /// leader then has them. As for any commit in Raft, `last` must be of the leader's own term, and accepted in that term.
    pub async fn commit_with_leader(
        &self,
        me: NodeId,
        ballot: Ballot,
        last: LogPosition,
    ) -> Result<(), Fatal<TypeConfig<R>>> {
        if last.term != ballot.term || me == ballot.node {
            return Ok(());
        }
        let are_majority = self.raft.with_raft_state(move |state| {
            let (effective, committed) = (state.membership_state.effective(), state.membership_state.committed());
            match effective.get_joint_config().as_slice() {
                [voters] if effective.log_id() == committed.log_id() => {
                    voters.len() <= 3 && voters.contains(&me) && voters.contains(&ballot.node)
                }
                _ => false,
            }
        });
        if are_majority.await? {
            let last = Some(last.into());
            let request = AppendEntriesRequest {
                vote: ballot.into(),
                prev_log_id: last,
                entries: Vec::new(),
                leader_commit: last,
            };
            self.raft.append_entries(request).await.map(drop).map_err(RaftError::unwrap_fatal)?;
        }
        Ok(())
    }

    /// The leader that has handed over to `candidate`, if this node follows it. openraft ignores only that leader's lease.
    /// A vote request does not name it, but a successor stands in the next term, and a term has one leader.
    pub async fn predecessor_of(&self, candidate: Ballot) -> Result<Option<Vote>, Fatal<TypeConfig<R>>> {
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await?;
        Ok((own.committed && own.leader_id.term.checked_add(1) == Some(candidate.term)).then_some(own))
    }

    pub async fn stop(&self) {
        self.raft.try_shutdown().await.ok(); // An error is the panic of a task that has ended anyway.
        let (answer, closed) = R::Oneshot::channel();
        self.writer.close(move |result| drop(answer.send(result)));
        closed.await.ok();
    }

    /// Publishes the leadership and the end of this Raft.
    fn follow(&self, published: Arc<Published<R>>) {
        let (mut metrics, writer, is_replaced) = (self.raft.metrics(), self.writer.clone(), self.is_replaced.clone());
        let mut catching_up = self.erased.map(|erased| (erased, self.raft.clone()));
        drop(R::spawn(async move {
            let why = loop {
                let (running, now, applied) = {
                    let metrics = metrics.borrow_and_update();
                    let am_leader = metrics.state.is_leader() && metrics.current_leader == Some(metrics.id);
                    let now = Leadership { leader: metrics.current_leader, term: metrics.current_term, am_leader };
                    (metrics.running_state.clone(), now, metrics.last_applied.map(LogPosition::from))
                };
                if let Err(fatal) = running {
                    break why_stopped::<R>(&writer, Some(&fatal));
                }
                if let Some((_, raft)) = catching_up.take_if(|(erased, _)| applied >= Some(*erased)) {
                    raft.runtime_config().elect(true);
                }
                published.on_raft_leadership(now);
                if metrics.changed().await.is_err() {
                    break why_stopped::<R>(&writer, None);
                }
            };
            if !is_replaced.load(Ordering::SeqCst) {
                published.on_stopped(why);
            }
        }));
    }
}

/// Our own words for it where the store knows the reason.
pub(crate) fn why_stopped<R: AsyncRuntime>(writer: &Writer, fatal: Option<&Fatal<TypeConfig<R>>>) -> Arc<str> {
    match (writer.failure(), fatal) {
        (Some(failure), _) => chain(&failure).into(),
        (None, Some(Fatal::Stopped) | None) => "it was stopped".into(),
        (None, Some(fatal)) => fatal.to_string().into(),
    }
}

fn raft_config(deployment: DeploymentId, timing: Timing, log: LogPolicy) -> Result<openraft::Config, OpenError> {
    let ms = |of: Duration| u64::try_from(of.as_millis()).unwrap_or(u64::MAX);
    let config = openraft::Config {
        cluster_name: deployment.to_string(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        install_snapshot_timeout: ms(timing.snapshot_limit()),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(log.snapshot_every),
        max_in_snapshot_log_to_keep: log.keep,
        // Must exceed the two together, or a snapshot would be sent that does not end the lag.
        replication_lag_threshold: (log.snapshot_every + log.keep) * 2,
        // A node that comes back from behind a partition does not raise the term and unseat a healthy leader.
        enable_pre_vote: Some(true),
        // A restarted leader waits for an election timeout and asks for pre-votes. Otherwise it could unseat its successor.
        enable_leader_restore: Some(false),
        // A node that was a worker for a moment may erase its Raft log after the controller has matched that log again.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    config.validate().map_err(|error| OpenError::Timing { why: error.to_string() })
}
