//! A member's durable notes, above all its promise in an election. They are on the node's own disk, outside every volume.

use crate::host::files;
use pgstead_types::images::Image;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{PromiseAnswer, SetBy};
use pgstead_types::settings::{OverridesSeen, Settings};
use pgstead_types::spec::{Environment, Runtime};
use pgstead_types::{Bytes, Epoch, Incarnation, MemberId, OperationId, Position, SnapshotId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Noted {
    /// The member streams only from the leader of this epoch or a newer one.
    #[serde(default)]
    pub promised: Epoch,
    #[serde(default)]
    pub answer: Option<PromiseAnswer>,
    /// The last incarnation whose data was complete on this node. If the data directory is missing now, the data was lost.
    #[serde(default)]
    pub complete: Option<Incarnation>,
    /// The member's restart counter (`MemberRecord::restarts`) when Postgres was last started. A higher value in the record orders a
    /// restart.
    #[serde(default)]
    pub restarts: u32,
    /// The epoch and revision of the record from which Postgres last loaded a sync set. A sync set from an older record is refused.
    #[serde(default)]
    pub set_by: Option<SetBy>,
    #[serde(default)]
    pub checkpointed: Option<OperationId>,
    /// The incarnation that had checksum failures, and the number of failed page reads.
    #[serde(default)]
    pub corrupted: Option<(Incarnation, u64)>,
    /// A refusal of elections that the member granted to its leader. After a restart of the daemon, its full duration starts again.
    #[serde(default)]
    pub refusing: Option<NotedRefusal>,
    /// The snapshot of the data from before the last rewind.
    #[serde(default)]
    pub kept: Option<NotedSnapshot>,
    /// The last fetch of WAL from another member during an election.
    #[serde(default)]
    pub fetch: Option<NotedFetch>,
    /// A WAL sender that used another member's name while this member was the leader.
    #[serde(default)]
    pub false_sender: Option<FalseSender>,
    /// How much WAL a replication slot may retain, calculated from the last measured free space.
    #[serde(default)]
    pub slot_share: Option<Bytes>,
    /// The Postgres settings from the spec with which this member last started. It falls back to them if new settings keep Postgres from
    /// starting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_with: Option<Settings>,
    /// New settings with which Postgres failed to start, although it started with the previous ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<RefusedSettings>,
    /// The Postgres settings that pgstead last undid because they were made outside the spec, such as with `ALTER SYSTEM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overrides: Option<OverridesSeen>,
    /// The member's progress in the major upgrade that made its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion: Option<pgstead_types::upgrades::ConversionSeen>,
    /// The runtime and image of the member's guard and programs. `None` in a cluster that was never isolated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<NotedEnvironment>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_environment: Option<RefusedEnvironment>,
    /// `None` while the member's files are as its volume was created with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<FilesOwner>,
    /// An operator's rebuild has begun to delete the volume, and the new one is not made yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletes_volume: bool,
    /// The limit in bytes per second with which the last copy began. It also applies when that copy resumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_rate_max: Option<Bytes>,
    /// The acknowledged WAL that the cluster lacks, and for which the member's old data was last kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<pgstead_types::report::wal_marks::LostWal>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FilesOwner {
    /// A change of owner has begun. After an interruption the files have both owners, even if the member goes back to the first.
    Mixed,
    Uid(u32),
}

impl Noted {
    /// Why Postgres did not start with the runtime or image that the cluster is changing to.
    pub fn environment_refusal(&self, cluster: &ClusterRecord) -> Option<&String> {
        let (refused, unproven) = self.refused_environment.as_ref().zip(cluster.unproven.as_ref())?;
        (refused.revision == unproven.revision).then_some(&refused.why)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NotedEnvironment {
    pub runtime: Runtime,
    pub image: Option<NotedImage>,
}

impl NotedEnvironment {
    pub fn named(&self) -> Environment {
        Environment { runtime: self.runtime, image: self.image.as_ref().map(|image| image.name.clone()) }
    }
}

/// All that a member needs of its image. The record may drop an image while a member that missed a restart still runs from it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NotedImage {
    pub name: String,
    pub digest: String,
    pub major: u16,
    pub bin_dir: PathBuf,
    pub variables: BTreeMap<String, String>,
}

impl From<&Image> for NotedImage {
    fn from(image: &Image) -> Self {
        let Image { name, digest, major, bin_dir, variables, .. } = image;
        Self {
            name: name.clone(),
            digest: digest.clone(),
            major: *major,
            bin_dir: bin_dir.clone(),
            variables: variables.clone(),
        }
    }
}

/// A runtime or image with which Postgres did not start.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefusedEnvironment {
    /// The revision that asked for it: [`pgstead_types::record::Unproven::revision`].
    pub revision: u64,
    pub why: String,
}

/// Settings that keep Postgres from starting on this node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefusedSettings {
    pub settings: Settings,
    /// The error message from Postgres.
    pub why: String,
}

/// A fetch of WAL during an election. It is noted before the member's own WAL is changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NotedFetch {
    pub epoch: Epoch,
    /// Where this member's WAL ended before it fetched more from another member. It gave this position with its promise, and withdrew it
    /// for the fetch.
    pub own: Position,
    /// Whether the fetch of WAL from another member has ended, successfully or not.
    pub done: bool,
    /// The end of the fetched WAL, once all of it is on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<Position>,
}

/// The snapshot of a member's volume that is taken before `pg_rewind` changes the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NotedSnapshot {
    /// The incarnation whose data is in the snapshot.
    pub incarnation: Incarnation,
    pub id: SnapshotId,
    pub state: Keeping,
}

/// The state of the snapshot before a rewind. After `Taken` or `Refused`, the rewind may have changed the data, so no further snapshot is
/// taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keeping {
    Begun,
    Taken,
    Refused,
}

/// The notes file of one member. Every change is on disk before it takes effect.
pub struct Notes {
    path: PathBuf,
    held: Noted,
}

impl Notes {
    pub fn open(dir: &Path, member: MemberId) -> io::Result<Self> {
        let path = dir.join(format!("{member}.json"));
        let held = files::read_json(&path)?.unwrap_or_default();
        Ok(Self { path, held })
    }
    pub fn get(&self) -> &Noted {
        &self.held
    }
    /// Changes the notes and syncs them to disk before it returns. After an error the notes are unchanged.
    pub fn change(&mut self, change: impl FnOnce(&mut Noted)) -> io::Result<()> {
        let mut next = self.held.clone();
        change(&mut next);
        if next != self.held {
            files::write_json(&self.path, &next)?;
            self.held = next;
        }
        Ok(())
    }
    /// Deletes the notes file of a member that is being removed from the record.
    pub fn remove(&self) -> io::Result<()> {
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// A refusal of elections, as it is saved in the member's notes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NotedRefusal {
    pub epoch: Epoch,
    /// For how many milliseconds the member refuses to take part in elections, including the safety margin.
    pub for_ms: u64,
}

/// A WAL sender that used a member's name without its certificate. It is saved, so that the finding survives a restart of the daemon.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FalseSender {
    /// The epoch in which the leader first saw the WAL sender that used another member's name.
    pub epoch: Epoch,
    pub name: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let member = MemberId::from_u128(1);
        let mut notes = Notes::open(dir.path(), member).unwrap();
        notes.change(|noted| noted.promised = Epoch(7)).unwrap();
        assert_eq!(Notes::open(dir.path(), member).unwrap().get().promised, Epoch(7));
    }

    #[test]
    fn a_promise_that_cannot_be_written_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let mut notes = Notes::open(&dir.path().join("gone"), MemberId::from_u128(1)).unwrap();
        assert!(notes.change(|noted| noted.promised = Epoch(7)).is_err());
        assert_eq!(notes.get().promised, Epoch(0));
    }
}
