//! The work that the controller does on the two sides of a link, and the results. None of it is recorded.

use super::recorded::Publication;
use crate::position::{Bytes, Lsn};

/// Each job can be interrupted, and all but `CutOver` can be repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Job {
    Publish,
    Subscribe {
        after: Option<Lsn>,
    },
    /// Keeps the subscriptions running, and reads their state.
    Watch,
    Prepare {
        way_back: bool,
    },
    /// Fences the writer, and brings the other side to the same state.
    CutOver {
        way_back: bool,
    },
    /// Lifts the writer's fence. It does not need the other side.
    Open,
    Remove,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JobDone {
    Published(Publication),
    Seen(LinkSeen),
    Done,
}

/// The state of a link's subscriptions, summed over its databases and directions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LinkSeen {
    pub tables: u64,
    pub tables_ready: u64,
    /// The size of the publisher's tables. It is read only during the first copy.
    pub size: Bytes,
    pub copied: Bytes,
    /// The most WAL that a subscription has not confirmed.
    pub lag: Bytes,
    pub is_disconnected: bool,
    /// Why a subscription cannot run at all.
    pub stopped: Option<String>,
    /// The subscribers' counters of failed copies and failed changes.
    pub errors: u64,
    /// The differences between the two schemas, up to a minute old.
    pub differences: Vec<String>,
    /// The databases of the closed side whose fence is gone.
    pub unfenced: Vec<String>,
}
