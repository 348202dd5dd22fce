//! The steps by which a node brings its members to the recorded state. Each step is idempotent, so a daemon that is killed at any point
//! converges after its restart. `tests/cluster` has such a test for each step.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! steps {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)+) => {
        /// An action of the agent on a member. Only one step runs per member at a time.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Step {
            $($(#[$doc])* $name,)+
        }
        impl Step {
            /// All steps, roughly from a member's creation to its removal. The kill tests iterate over this list.
            pub const ALL: &'static [Step] = &[$(Step::$name,)+];

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Step::$name => $text,)+
                }
            }
        }
    };
}

steps! {
    /// Create the member's volume in its pool.
    CreateVolume = "create_volume",
    /// Run `initdb` and create the roles. Only the first member does this, and only while the record has no system identifier.
    InitDatabase = "init_database",
    /// Make the data on a fork's first volume, which is a copy of the source cluster's data, belong to the fork.
    AdoptData = "adopt_data",
    /// Remove what an interrupted `initdb` or copy has left, never a complete data directory.
    DiscardPartial = "discard_partial",
    /// Copy the data directory from the leader.
    Clone = "clone",
    /// Run `pg_rewind`, so that diverged data can follow the leader's timeline again.
    Rewind = "rewind",
    /// Start Postgres as a standby without an upstream. pgstead never starts Postgres in another way.
    StartStandby = "start_standby",
    /// Write the promised epoch to the node's disk, before the promise is reported or acted on.
    SavePromise = "save_promise",
    /// Stop the WAL receiver of the older epoch, and verify that it has exited.
    CutUpstream = "cut_upstream",
    /// Read the end of the WAL on disk, and store it as the member's answer in the election.
    AnswerPromise = "answer_promise",
    /// Copy missing WAL from another member in the election, and discard the position that was reported before.
    FetchLog = "fetch_log",
    /// SIGKILL every process of the Postgres until none is left.
    Fence = "fence",
    /// Prepare the chosen leader for promotion: load the sync set, a `pg_hba.conf` that admits no clients, and the epoch's replication
    /// identities and slots. Write history files for skipped timeline numbers, so that Postgres promotes to the timeline in the record.
    PreparePromotion = "prepare_promotion",
    /// Promote Postgres, and verify that it runs on the recorded timeline.
    Promote = "promote",
    /// Admit clients, because the epoch is confirmed.
    OpenClients = "open_clients",
    /// Make the running leader's sync set, slots and replication identities what the record says.
    UpdateSyncSet = "update_sync_set",
    /// Stream from the leader of the recorded epoch, or from the standby that relays its WAL.
    Follow = "follow",
    /// Allow exactly the recorded cascaded standbys to stream from this standby.
    Relay = "relay",
    /// Reject new clients and disconnect the current ones, for a planned change of leader.
    HoldClients = "hold_clients",
    /// Make the leader read-only while its pool is nearly full, or writable again.
    LimitWrites = "limit_writes",
    /// Write a checkpoint, so that the clean stop that follows is short.
    Checkpoint = "checkpoint",
    /// Stop Postgres cleanly, after it has sent all WAL to its standbys.
    StopCleanly = "stop_cleanly",
    /// Load changed settings or certificates.
    Reload = "reload",
    /// Run `pg_checksums` on a standby that is held down for it.
    EnableChecksums = "enable_checksums",
    /// Remove the volume of a deleted cluster.
    RemoveVolume = "remove_volume",
    /// Run the new major version's `initdb` beside the data, and look for obstacles to the upgrade.
    PrepareUpgrade = "prepare_upgrade",
    /// Run `pg_upgrade` on the head of an upgrade's copy, and pack the delta.
    Convert = "convert",
    /// Fetch the head's delta, and link this member's table files into it.
    TakeDelta = "take_delta",
}

impl Step {
    pub const fn is_of_upgrade(self) -> bool {
        matches!(self, Step::PrepareUpgrade | Step::Convert | Step::TakeDelta)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
