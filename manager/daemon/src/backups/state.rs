//! This node's in-memory state for backups. None of it is needed after a restart.

use super::build_standby::Builds;
use super::jobs::{Jobs, SourceAndId};
use super::peer_requests::{Copied, Nodes};
use super::restoring::Restores;
use super::resumed_copy::{Failures, OpenBackups};
use super::shared_task_state::Keeper;
use super::standby_access::StandbyAccess;
use crate::member_state::instances::Instances;
use anyhow::Context;
use pgstead_api::view::ArchiveView;
use pgstead_types::{ClusterId, Finding, MemberId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A search for losses can use several processors, and the controller needs time for failovers. Further searches wait.
const SEARCHES_MAX: usize = 2;

/// The background work that backs up one cluster to one repository, with its shared state. Dropping this value cancels them.
pub struct Running {
    pub keeper: Arc<Keeper>,
    pub jobs: Jobs<ArchiveView>,
    pub _tasks: JoinSet<()>,
}

/// This node's state for backups. Cloning is cheap, and all clones share the state.
#[derive(Clone)]
pub struct Backups {
    pub nodes: Nodes,
    pub restores: Restores,
    pub builds: Builds,
    pub open_for_copies: OpenBackups,
    pub copy_failures: Failures,
    /// On the controller: the verification jobs for archives that no leader writes to.
    pub verifications: Arc<Jobs<Option<ArchiveView>, SourceAndId>>,
    /// On the controller: the jobs of `backup remove`, and the lock that lets one run at a time.
    pub removals: Arc<Jobs<ArchiveView, SourceAndId>>,
    pub removal_turn: Arc<tokio::sync::Mutex<()>>,
    /// On the controller: the permits of the searches for losses.
    pub search_turns: Arc<tokio::sync::Semaphore>,
    /// A finding for each member that cannot keep WAL for a repository.
    pub(super) slot_findings: watch::Sender<BTreeMap<MemberId, Finding>>,
    /// A finding for each member and repository whose last WAL or delta cannot be sent.
    pub(super) handover_findings: watch::Sender<BTreeMap<(MemberId, String), Finding>>,
    pub(super) standby_access: StandbyAccess,
    pub(super) instances: Instances,
    /// The running keepers, by cluster and repository name.
    pub(super) keepers: watch::Sender<BTreeMap<(ClusterId, String), Arc<Running>>>,
    pub(super) copies: Arc<Jobs<Result<Copied, super::peer_requests::DamagedMember>>>,
    pub(super) fills: Arc<Jobs<bool>>,
}

impl Backups {
    pub fn new(nodes: Nodes, instances: Instances) -> Self {
        Self {
            nodes,
            restores: Restores::default(),
            builds: Builds::default(),
            open_for_copies: OpenBackups::default(),
            copy_failures: Failures::default(),
            verifications: Arc::new(Jobs::new()),
            removals: Arc::new(Jobs::new()),
            removal_turn: Arc::default(),
            search_turns: Arc::new(tokio::sync::Semaphore::new(SEARCHES_MAX)),
            slot_findings: watch::Sender::default(),
            handover_findings: watch::Sender::default(),
            standby_access: StandbyAccess::default(),
            instances,
            keepers: watch::Sender::default(),
            copies: Arc::new(Jobs::new()),
            fills: Arc::new(Jobs::new()),
        }
    }

    pub(super) fn running(&self, cluster: ClusterId, repository: String) -> anyhow::Result<Arc<Running>> {
        self.keepers.borrow().get(&(cluster, repository)).cloned().context("the leader has not begun to send WAL yet")
    }

    pub(super) fn keepers(&self) -> Vec<Arc<Keeper>> {
        self.keepers.borrow().values().map(|running| Arc::clone(&running.keeper)).collect()
    }
}
