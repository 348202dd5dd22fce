//! The part of a fake node that a test sets up and inspects.

use crate::backend::{Observations, RaftSeen};
use axum::Router;
use pgstead_types::record::{ClusterChange, EventRecord};
use pgstead_types::{Finding, NodeId, OperationId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Default)]
pub struct State {
    pub controller: Option<NodeId>,
    /// The node that takes over when a request waits for that, and this node's observations from then on.
    pub next_controller: Option<(NodeId, Option<Observations>)>,
    /// The peer through which this node reaches the controller.
    pub relay: Option<NodeId>,
    pub lines: crate::network::MeasuredLines,
    pub raft: RaftSeen,
    pub observed: Option<Observations>,
    /// Zero by default, so that a test sees its own changes in the status at once.
    pub survey_reuse: Duration,
    pub peers: BTreeMap<NodeId, Router>,
    /// The forwarded requests, as `METHOD path`.
    pub forwarded: Vec<String>,
    pub tries_of_newest_format: usize,
    /// Each cluster's backups. While this is empty, the node refuses all requests about backups.
    pub archives: BTreeMap<pgstead_types::ClusterId, Vec<crate::view::ArchiveView>>,
    /// The losses in every cluster's backups, newest first.
    pub losses: Vec<pgstead_types::backups::Loss>,
    /// Keeps every backup running, with this progress.
    pub backup_progress: Option<String>,
    pub not_ready: Option<String>,
    /// The findings that block a change of leader.
    pub in_the_way: Vec<Finding>,
    /// The last operation that was told not to wait for open transactions.
    pub without_patience: Option<OperationId>,
    /// A concurrent change that is applied between the reading of the record and the next change of a spec.
    pub meanwhile: Option<ClusterChange>,
    /// Delays for the next snapshot and fork requests. After each, the answer says that the outcome is unknown.
    pub late: Vec<Duration>,
    /// The ids with which snapshots and forks were requested.
    pub asked_by: Vec<String>,
    /// Roles, databases and extensions by kind and name.
    pub made: BTreeSet<(&'static str, String)>,
    /// The events that have left the record.
    pub journal: Vec<EventRecord>,
    pub sessions: crate::sessions::GatewaySessions,
    /// The pids of the queries that were cancelled or ended.
    pub cancelled: BTreeSet<u32>,
    /// Whether the members have not loaded `pg_stat_statements`.
    pub lacks_statements: bool,
    pub edges: BTreeMap<NodeId, pgstead_types::network::edges::EdgeSeen>,
    pub rate_limits: Option<crate::rate_limits::RateLimits>,
    /// The history of former members, and the node that has it.
    pub retired: Vec<(NodeId, crate::history::messages::Holding)>,
    pub unknown_tokens: u64,
    /// Makes `metrics` panic with this text.
    pub panic: Option<String>,
}
