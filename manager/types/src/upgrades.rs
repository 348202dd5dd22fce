//! The recorded state of a major upgrade, its changes, and the members' reports about it.
//!
//! An upgrade converts a copy of the cluster, never the cluster itself. It passes through its stages twice: on a fork as a rehearsal, then
//! on a standby cluster that takes the old cluster's place.

use crate::ids::{ClusterId, Incarnation, MemberId, OperationId};
use crate::position::{Bytes, Epoch, Lsn, Position};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The longest pause without `--max-pause`. It is enough for some thousand tables.
pub const MAX_PAUSE_DEFAULT: Duration = Duration::from_secs(60);
/// A longer problem is cut, because reports and the record carry it.
const PROBLEM_CHARS_MAX: usize = 1500;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeKind {
    /// Only the rehearsal, whose fork is kept.
    Rehearsal,
    Upgrade,
    /// The kept cluster takes its place back.
    Undo,
}

/// An operator's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UpgradeAsked {
    pub kind: UpgradeKind,
    pub to_major: u16,
    pub max_pause_ms: u64,
    /// The pause waits for the cluster's maintenance window.
    #[serde(default)]
    pub in_window: bool,
    /// Indexes whose collation has another version are rebuilt within the pause. Otherwise they are an obstacle.
    #[serde(default)]
    pub reindex: bool,
    /// The old cluster serves during `pg_upgrade`, and a link brings the copy up to date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub online: bool,
    /// The old cluster subscribes to the new one. In an undo, that link is cut over, so no write is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub way_back: bool,
}

/// The stages in their order. A rehearsal has neither `Following` nor `Sealing`. An undo has only `Stopping` and `Opening`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeStage {
    /// The controller takes the snapshots for the copy.
    Forking,
    /// The copy catches up with the old cluster, and waits for the maintenance window.
    Following,
    /// The copy's head runs the new version's `initdb`, and looks for obstacles.
    Preparing,
    /// The old cluster writes checkpoints, and then its leader stops cleanly. In an online upgrade it gets the link's slots instead.
    Sealing,
    /// The head runs `pg_upgrade`.
    Sealed,
    /// The standbys take the delta. All members start on the new version and promise, but none is promoted.
    Converted,
    /// In an online upgrade, the copy has a leader, and subscribes to the old cluster.
    CatchingUp,
    /// The link of an online upgrade fences the old cluster, and waits for its last commit.
    CuttingOver,
    /// In an undo, the members of the serving cluster stop.
    Stopping,
    /// The copy has taken the old cluster's place, and gets its leader. The upgrade cannot be abandoned any more.
    Opening,
    /// The copy serves clients, and its leader runs `ANALYZE`.
    Analyzing,
    Ended,
}

/// One rehearsal, upgrade or undo. It stays in the record until the cluster's next one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Upgrade {
    pub operation: OperationId,
    /// The cluster that served at the time of the request.
    pub of: ClusterId,
    pub from_major: u16,
    pub asked: UpgradeAsked,
    /// The image with the new version, for a cluster that runs from an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    pub stage: UpgradeStage,
    pub stage_began_at: WallTime,
    /// The rehearsal's fork, then the cluster that takes the place of `of`.
    pub copy: Option<ClusterId>,
    /// How often the rehearsal has begun again after the loss of its host.
    pub restarts: u8,
    pub survey: Option<Survey>,
    /// Set once the rehearsal has passed.
    pub rehearsed: Option<Rehearsed>,
    /// In an online upgrade, the old cluster's epoch whose WAL the head has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_epoch: Option<Epoch>,
    pub paused_at: Option<WallTime>,
    pub pause_ms: Option<u64>,
    /// The standbys that began with a snapshot on their own host. The others were copied before the pause.
    pub seeded: BTreeSet<MemberId>,
    /// The size of the delta for each standby that took it.
    pub sent: BTreeMap<MemberId, Bytes>,
    pub obstacles: Vec<Obstacle>,
    pub failure: Option<String>,
    /// The record was recovered from one node meanwhile, so only a person ends this upgrade.
    pub awaits_operator: bool,
}

/// The times that a rehearsal measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rehearsed {
    pub pause_ms: u64,
    pub analyze_ms: u64,
}

/// A reason why the upgrade cannot go on, and what the operator can do about it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Obstacle {
    pub problem: String,
    pub remedy: String,
}

impl Obstacle {
    pub fn new(problem: impl AsRef<str>, remedy: impl Into<String>) -> Self {
        Self { problem: problem.as_ref().chars().take(PROBLEM_CHARS_MAX).collect(), remedy: remedy.into() }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}; {}", self.problem, self.remedy)
    }
}

/// A logical slot of the old leader, which the new leader creates again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CarriedSlot {
    pub name: String,
    pub database: String,
    pub plugin: String,
    pub two_phase: bool,
    /// True if standbys keep a copy. Before version 17, pgstead copies every logical slot.
    pub failover: bool,
}

/// The old leader's report about its logical slots, for one stage of one copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Handover {
    pub copy: ClusterId,
    pub stage: UpgradeStage,
    pub slots: Vec<CarriedSlot>,
    pub obstacles: Vec<Obstacle>,
}

/// The head's findings about the databases, from before the pause.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Survey {
    pub tables: u64,
    /// These tables are empty after the upgrade.
    pub unlogged: Vec<String>,
    /// The databases whose text indexes are rebuilt.
    pub reindexed: Vec<String>,
    /// Statements that the operator should run afterwards.
    pub to_do: Vec<String>,
}

/// The result of `pg_upgrade` on the head.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Converted {
    pub system_identifier: String,
    pub delta_sha256: String,
    pub delta_bytes: Bytes,
    /// The start of the shutdown checkpoint with which the new version's WAL begins.
    pub start: Position,
    /// In an online upgrade, the data has exactly the old cluster's commits before this position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_wal_end: Option<Lsn>,
}

/// The copy's side of an upgrade, which is the order for its members. It stays for as long as the cluster exists.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conversion {
    pub of: ClusterId,
    pub from_major: u16,
    pub to_major: u16,
    /// The images of the old and the new version, for a cluster that runs from an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images: Option<(String, String)>,
    pub is_rehearsal: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_online: bool,
    pub reindex: bool,
    pub stage: UpgradeStage,
    /// The member that prepares and runs `pg_upgrade`.
    pub head: MemberId,
    /// The start of the old cluster's shutdown checkpoint. A rehearsal and an online upgrade have none.
    pub seal: Option<Position>,
    pub slots: Vec<CarriedSlot>,
    pub converted: Option<Converted>,
    /// The leader admits no client until the slots for the way back exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_way_back: bool,
}

/// A member's progress, as saved on its node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConversionSeen {
    pub survey: Option<Survey>,
    pub data: ConvertedData,
    pub is_analyzed: bool,
    /// Only the old cluster's leader reports this.
    pub handover: Option<Handover>,
    pub obstacles: Vec<Obstacle>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConvertedData {
    #[default]
    NotYet,
    Done(Converted),
    /// The data could not be converted. On the head this ends the attempt. A standby is rebuilt.
    Unusable {
        why: String,
    },
}

/// One step of an upgrade. Each is valid only in the stage before the one that it begins.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum UpgradeChange {
    Request {
        of: ClusterId,
        asked: UpgradeAsked,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        image: Option<String>,
    },
    Prepare {
        head: MemberId,
    },
    /// Seals the old cluster. A rehearsal goes straight on to `pg_upgrade`.
    Seal {
        survey: Survey,
    },
    /// Orders `pg_upgrade`, because the old cluster is sealed.
    Convert {
        slots: Vec<CarriedSlot>,
    },
    NoteConverted {
        converted: Converted,
    },
    /// Swaps the clusters, and chooses the head as leader. It and the `standbys` have promised `epoch` at `start`.
    TakePlace {
        epoch: Epoch,
        start: Position,
        standbys: BTreeSet<Incarnation>,
    },
    /// Swaps the clusters of an undo, because the serving cluster was seen stopped at `revision`.
    SwapBack {
        revision: u64,
    },
    /// Lets the link of an online upgrade apply changes, because the copy's leader has rebuilt its indexes.
    Subscribe,
    /// Promotes that link.
    CutOver,
    /// Removes that link, because the old cluster was seen to admit no client.
    Unlink,
    NoteOpen,
    /// Ends the rehearsal or the upgrade after `ANALYZE`.
    Finish {
        sent: BTreeMap<MemberId, Bytes>,
        obstacles: Vec<Obstacle>,
    },
    RehearseAgain {
        fork: ClusterId,
        /// For the event. An older controller gives no reason.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// Deletes the copy, and reopens the old cluster.
    Abandon {
        why: String,
        obstacles: Vec<Obstacle>,
    },
}

impl UpgradeAsked {
    pub fn undoes_by_link(&self) -> bool {
        self.kind == UpgradeKind::Undo && self.way_back
    }
}

impl Upgrade {
    pub fn requested(
        at: WallTime,
        operation: OperationId,
        of: ClusterId,
        from_major: u16,
        asked: UpgradeAsked,
    ) -> Self {
        Self {
            operation,
            of,
            from_major,
            asked,
            image: None,
            stage: UpgradeStage::Forking,
            stage_began_at: at,
            copy: None,
            restarts: 0,
            survey: None,
            rehearsed: None,
            old_epoch: None,
            paused_at: None,
            pause_ms: None,
            seeded: BTreeSet::new(),
            sent: BTreeMap::new(),
            obstacles: Vec::new(),
            failure: None,
            awaits_operator: false,
        }
    }
    pub fn is_running(&self) -> bool {
        self.stage != UpgradeStage::Ended
    }
    /// False during the rehearsal, which is the same for every upgrade.
    pub fn is_online(&self) -> bool {
        self.asked.online && self.rehearsed.is_some()
    }
    pub fn is_rehearsing(&self) -> bool {
        self.asked.kind != UpgradeKind::Undo && self.rehearsed.is_none()
    }
    /// Whether the cluster `of` still has its place, so that abandoning loses nothing.
    pub fn can_be_abandoned(&self) -> bool {
        self.is_running() && (self.is_rehearsing() || self.stage < UpgradeStage::Opening)
    }
    pub fn involves(&self, cluster: ClusterId) -> bool {
        self.of == cluster || self.copy == Some(cluster)
    }
}

impl Conversion {
    /// Whether the upgrade alone decides about the cluster. No member may be promoted then, so no background worker can write.
    pub fn holds_cluster(&self) -> bool {
        let from = if self.is_rehearsal { UpgradeStage::Preparing } else { UpgradeStage::Sealed };
        (from..=UpgradeStage::Converted).contains(&self.stage)
    }
}

/// The milliseconds between two entries of the record. Their clocks may differ, so the result is never negative.
pub fn calc_elapsed_ms(from: WallTime, to: WallTime) -> u64 {
    u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0)
}

/// A pause for people, such as `2.9 s`.
pub fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}
