//! The replicated record: openraft over a redb file, and the only place that names either of them.
//!
//! `node` is the public interface. `store` keeps the Raft log and the record. `recovery` handles the loss of most voters, and `network`
//! turns Raft's calls into messages for a `Transport`. `worker` lets a node run outside the Raft group, on an excerpt of the record.
//! `witness` is a voter that gets only `sealed` entries, and `hand_on` fetches them back.
//! Everything is generic over openraft's `AsyncRuntime`, so the daemon (tokio and files) and the simulation (virtual time and memory) run
//! the same code.

mod append_stream;
mod forked_log;
mod hand_on;
mod leadership;
mod membership;
mod network;
mod node;
mod pre_votes;
mod published;
mod recovery;
mod running_raft;
mod sealed;
mod snapshot_chunks;
mod store;
mod timing;
mod type_config;
mod witness;
mod worker;

pub use leadership::{Ended, Leadership, Watched};
pub use membership::{Membership, MembershipError, Peer};
pub use network::{AppendReply, RaftCall, RaftReply, RaftRpc, Transport, TransportError};
pub use node::{Consensus, InitializeError, ProposeError};
pub use openraft::AsyncRuntime;
pub use openraft_rt_tokio::TokioRuntime;
pub use recovery::{RecoveryError, StoreSeen, check_lost, inspect, recover_quorum, start_anew};
pub use running_raft::{LogPolicy, OpenError, OpenOptions};
pub use sealed::{HandedOn, Sealed, WitnessCall};
pub use snapshot_chunks::SnapshotChunk;
pub use store::envelope::{
    Ballot, Envelope, LogPosition, SnapshotEnvelope, StoredEntry, StoredMembership, StoredSnapshot,
};
pub use store::{Flush, StoreAt, StoreError};
pub use timing::Timing;
pub use type_config::RaftAddress;
pub use witness::Witness;
