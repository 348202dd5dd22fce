//! The replicated record: openraft over a redb file, and the only place that names either of them.
//!
//! `node` is the public interface. `store` keeps the Raft log and the record. `recovery` handles the loss of most voters, and `network`
//! turns Raft's calls into messages for a `Transport`.
//! Everything is generic over openraft's `AsyncRuntime`, so the daemon (tokio and files) and the simulation (virtual time and memory) run
//! the same code.

mod leadership;
mod membership;
mod network;
mod node;
mod pre_votes;
mod recovery;
mod store;
mod timing;
mod type_config;

pub use leadership::{Ended, Leadership, Watched};
pub use membership::{Membership, MembershipError, Peer};
pub use network::{AppendReply, RaftCall, RaftReply, RaftRpc, Transport, TransportError};
pub use node::{Consensus, InitializeError, LogPolicy, OpenError, OpenOptions, ProposeError};
pub use openraft::AsyncRuntime;
pub use openraft::impls::TokioRuntime;
pub use recovery::{RecoveryError, StoreSeen, check_lost, inspect, recover_quorum, start_anew};
pub use store::envelope::{
    Ballot, Envelope, LogPosition, SnapshotEnvelope, StoredEntry, StoredMembership, StoredSnapshot,
};
pub use store::{Flush, StoreAt, StoreError};
pub use timing::Timing;
pub use type_config::RaftAddress;
