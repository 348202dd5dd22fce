//! The handle on a node's history that the daemon's tasks share, and its bounded access to the disk.

use super::ring::Sample;
use super::store::Store;
use crate::host::files::Layout;
use crate::network::peers::{PeerAddress, Peers};
use crate::tasks;
use pgstead_api::history::messages::{Answer, Subject};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::{ClusterId, Finding, MemberId, NodeId, Tick, WallTime};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{OnceCell, Semaphore};

/// The limit for work on the disk, and for a request to another node.
pub const TIME_MAX: Duration = Duration::from_secs(3);

pub type SharedAnswers = Arc<OnceCell<BTreeMap<NodeId, Answer>>>;

#[derive(Default)]
pub struct Memory {
    /// The last sample of each running member, for the metrics.
    pub latest: BTreeMap<MemberId, (Subject, Sample)>,
    /// The findings from each running member's workload.
    pub findings: BTreeMap<MemberId, Vec<Finding>>,
    /// The clients that all gateways have held since the last sample.
    pub waits: BTreeMap<ClusterId, u64>,
    /// Whether the last write has failed.
    pub is_failing: bool,
    /// When each node last failed to answer in time.
    pub late: BTreeMap<NodeId, Tick>,
    /// Recent questions to other nodes, with their start.
    pub shared: BTreeMap<Vec<u8>, (Tick, SharedAnswers)>,
}

/// Clones share the state.
#[derive(Clone)]
pub struct History {
    pub(super) consensus: Consensus<TokioRuntime>,
    pub(super) peers: Peers,
    run: PathBuf,
    pub(super) store: Arc<Store>,
    memory: Arc<Mutex<Memory>>,
    /// A hung disk holds at most this many threads of the blocking pool. Readers cannot starve the samples.
    readers: Arc<Semaphore>,
    writers: Arc<Semaphore>,
}

pub fn subject_of(record: &Record, cluster: &ClusterRecord, member: &MemberRecord) -> Subject {
    Subject {
        cluster: cluster.id,
        cluster_name: cluster.spec.name.clone(),
        member: member.id,
        member_name: member.name.clone(),
        node_name: record.nodes.get(&member.node).map_or_else(|| member.node.to_string(), |node| node.name.clone()),
    }
}

impl History {
    pub fn new(layout: &Layout, consensus: Consensus<TokioRuntime>, peers: Peers) -> Self {
        Self {
            consensus,
            peers,
            run: layout.run(),
            store: Arc::new(Store::new(layout.history())),
            memory: Arc::default(),
            readers: Arc::new(Semaphore::new(4)),
            writers: Arc::new(Semaphore::new(2)),
        }
    }

    pub(super) fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn findings(&self) -> Vec<Finding> {
        self.memory().findings.values().flatten().cloned().collect()
    }

    pub(super) fn run_directory(&self, member: MemberId) -> PathBuf {
        self.run.join(member.short())
    }

    /// Saves the logs of a member whose run directory is about to be removed. A failure does not stop the removal.
    pub async fn retire(&self, cluster: &ClusterRecord, member: MemberId) {
        let Some(held) = cluster.held(member).filter(|_| !cluster.is_drill()) else { return };
        let (subject, run_directory) =
            (subject_of(&self.consensus.record(), cluster, held), self.run_directory(member));
        let retire = move |history: &History| history.store.retire(&subject, &run_directory, WallTime::now());
        if let Err(error) = self.on_disk(&self.writers, retire).await {
            tracing::warn!(%error, cluster = %cluster.spec.name, %member, "cannot keep the server log of a removed member");
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        threads: &Arc<Semaphore>,
        work: impl FnOnce(&History) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (history, threads) = (self.clone(), threads.clone());
        let done = async move {
            let permit = threads.acquire_owned().await.map_err(io::Error::other)?;
            let thread = tasks::spawn_blocking(move || {
                let _permit = permit;
                work(&history)
            });
            thread.await.map_err(io::Error::other)?
        };
        tokio::time::timeout(TIME_MAX, done).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&History) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.on_disk(&self.readers, work).await
    }

    /// Logs only the first of several failures.
    pub(super) async fn write(&self, work: impl FnOnce(&History) -> io::Result<()> + Send + 'static) {
        let result = self.on_disk(&self.writers, work).await;
        let was_failing = std::mem::replace(&mut self.memory().is_failing, result.is_err());
        match result {
            Err(error) if !was_failing => {
                tracing::warn!(%error, "cannot write the history; its series will have a gap")
            }
            Ok(()) if was_failing => tracing::info!("the history is written again"),
            _ => {}
        }
    }

    /// Removes the files that are beyond the limits.
    pub(super) async fn prune(&self) {
        let record = self.consensus.record();
        let is_member = move |subject: &Subject| {
            record.clusters.get(&subject.cluster).is_some_and(|cluster| cluster.held(subject.member).is_some())
        };
        let prune = move |history: &History| history.store.prune(is_member, WallTime::now());
        if let Err(error) = self.on_disk(&self.writers, prune).await {
            tracing::warn!(%error, "cannot remove old history");
        }
    }

    pub(super) fn address_of(&self, node: NodeId) -> Option<PeerAddress> {
        self.consensus.record().nodes.get(&node).map(PeerAddress::from)
    }
}
