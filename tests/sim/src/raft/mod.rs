//! The consensus of a simulated deployment, which also keeps the virtual time. `real` runs openraft and redb. `modelled` has only their
//! effects on the controller and the nodes, and costs far less.

mod modelled;
mod real;

pub use modelled::ModelledRaft;
pub use real::RealRaft;

use pgstead_consensus::{ProposeError, Timing};
use pgstead_types::Tick;
use pgstead_types::record::{Applied, Command, Record, Refusal};
use std::sync::Arc;
use std::time::Duration;

pub type Outcome = Result<Result<Applied, Refusal>, ProposeError>;

/// How long a controller waits for the outcome of its proposal.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(3);
/// How long a controller waits for a quorum to confirm that it still leads Raft.
const ROUND_LIMIT: Duration = Duration::from_secs(2);
/// Raft's timers are slower than in the real daemon, because idle heartbeats take most of a run's CPU time.
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(400),
    election_min: Duration::from_millis(1200),
    election_max: Duration::from_millis(1900),
    round_trip_max: Duration::ZERO,
};
/// The one-way delay of a Raft message between two nodes.
const WAY: Duration = Duration::from_millis(1);

/// The Raft instances of all simulated nodes. Every node is a voter, and the first one leads at the start.
pub trait Raft {
    /// Kills a node's Raft instance as a power cut would. Its disk keeps the synced writes, and only some of the others.
    fn kill(&mut self, n: usize);
    fn start(&mut self, n: usize);
    fn freeze(&mut self, n: usize);
    fn thaw(&mut self, n: usize);
    /// Sets the percentage of Raft messages that are lost and duplicated, and their maximum delay.
    fn set_message_faults(&mut self, loss: u64, late_ms: u64);
    fn cut(&mut self, from: usize, to: usize);
    fn join(&mut self, from: usize, to: usize);
    /// Drops or restores all Raft messages, so that only Raft loses its quorum.
    fn silence(&mut self, silent: bool);

    /// Advances virtual time until `to`. It stops early if a node applies an entry, sees a new Raft leader, or gets the outcome of a
    /// proposal.
    fn advance(&mut self, to: Tick) -> Tick;
    /// Whether any Raft node has changed its record or its leader, or finished a request, since the last call.
    fn take_changed(&mut self) -> bool;
    /// Proposes a command on node `n`. The outcome arrives later under `ticket`.
    fn propose(&mut self, n: usize, ticket: u64, command: Command);
    fn take_outcomes(&mut self) -> Vec<(u64, Outcome)>;
    /// Starts a quorum round to confirm that node `n` still leads Raft. The result arrives under `ticket`.
    fn confirm(&mut self, n: usize, ticket: u64);
    fn take_confirmed(&mut self) -> Vec<(u64, bool)>;

    /// The record that node `n` has applied, or had applied when it died.
    fn record(&self, n: usize) -> Arc<Record>;
    /// The Raft term in which node `n` believes that it is the leader.
    fn leads(&self, n: usize) -> Option<u64>;
    fn leader_known_to(&self, n: usize) -> Option<usize>;
}
