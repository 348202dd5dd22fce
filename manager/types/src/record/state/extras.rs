//! Extra standbys: the readers and warm standbys that a cluster has beyond the spec's `members`.
//!
//! An extra standby streams like any member, but stays outside the sync set. So no commit and no election waits for it.

use super::member::MemberRecord;
use crate::ids::{MemberId, OperationId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a member is there for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Duty {
    /// One of the spec's `members`. It may lead, and may count in the sync set.
    #[default]
    Full,
    /// An extra standby that serves the read-only port.
    Reader,
    /// An extra standby that serves no clients.
    Warm,
}

impl Duty {
    pub fn is_full(&self) -> bool {
        *self == Self::Full
    }

    pub fn in_words(self) -> &'static str {
        match self {
            Self::Full => "full member",
            Self::Reader => "reader",
            Self::Warm => "warm standby",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Extras {
    /// The wanted number of readers.
    #[serde(default)]
    pub readers: u8,
    /// The duty of each extra standby. Full members have no entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub duties: BTreeMap<MemberId, Duty>,
    /// Maps each early copy to the silent member that it would replace. An early copy is a warm standby beyond the spec's `warm`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub early_copies: BTreeMap<MemberId, MemberId>,
}

impl Extras {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A change of a cluster's extra standbys. They leave like other members, by `MarkLeaving` and `RemoveMember`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExtraStep {
    /// Sets the wanted number of readers. `why` goes into the event.
    WantReaders { count: u8, why: String },
    /// Adds a warm standby, which is copied first. Every reader begins this way too.
    Add {
        added: MemberRecord,
        /// The silent member for which this is an early copy.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        early_for: Option<MemberId>,
    },
    /// Gives a member a duty, and ends its joining. A full member must be leaving, and outside every sync set.
    Assign { member: MemberId, duty: Duty },
    /// Begins to move the full member `member`, with the extra standby `by` as its successor. Nothing is copied.
    TakeOver { operation: OperationId, member: MemberId, by: MemberId },
}
