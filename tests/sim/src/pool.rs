//! A simulated pool of thin volumes. `tests/sim/volumes.rs` runs the real drivers' contract tests (`volumes/tests/contract`) against it.
//! The pool holds only metadata. The volumes' contents are on the simulated disks, or in a test's directories.

use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, SnapshotId, VolumeId, WallTime};
use pgstead_volumes::{
    Creation, Extension, Forking, Inventory, NewSnapshot, NewVolume, Refusal, Removal, Removed, SNAPSHOTS_MAX,
    Snapshot, Snapshotted, Stray, StrayKind, Usage, Volume, VolumeTags,
};
use std::collections::BTreeMap;
use std::path::PathBuf;

const SIZE: Bytes = Bytes(1 << 40);
/// The size of a volume that is requested without a size.
const VOLUME_SIZE: Bytes = Bytes(1 << 30);

/// How full the simulated pool is. Writes succeed at every level, so only pgstead's own reaction has an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PoolLevel {
    Fine,
    Full,
    Brimming,
}

/// The volumes and snapshots in a node's storage. They survive the death of the daemon.
#[derive(Debug)]
pub struct Pool {
    pub level: PoolLevel,
    root: PathBuf,
    volumes: BTreeMap<VolumeId, Volume>,
    /// The volumes that were removed softly and still have their data, oldest first.
    aside: Vec<Volume>,
    snapshots: BTreeMap<SnapshotId, Snapshot>,
}

impl Pool {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        let level = PoolLevel::Fine;
        Self { level, root: root.into(), volumes: BTreeMap::new(), aside: Vec::new(), snapshots: BTreeMap::new() }
    }

    pub fn volume(&self, id: VolumeId) -> Option<&Volume> {
        self.volumes.get(&id)
    }

    pub fn create(&mut self, new: NewVolume, now: WallTime) -> Creation {
        match self.made_before(&new) {
            Some(Ok(volume)) => Creation::AlreadyThere(volume),
            Some(Err(refusal)) => Creation::Refused(refusal),
            None => match self.check_room(new.size.unwrap_or(VOLUME_SIZE)) {
                Some(refusal) => Creation::Refused(refusal),
                None => Creation::Made(self.make(new, now)),
            },
        }
    }

    /// Creates a volume from a snapshot. The volume does not depend on the snapshot afterwards.
    pub fn fork(&mut self, new: NewVolume, from: SnapshotId, now: WallTime) -> Forking {
        match self.made_before(&new) {
            Some(Ok(volume)) => return Forking::AlreadyThere(volume),
            Some(Err(refusal)) => return Forking::Refused(refusal),
            None => {}
        }
        let Some(snapshot) = self.snapshots.get(&from) else { return Forking::NoSnapshot };
        let size = new.size.unwrap_or(VOLUME_SIZE).max(snapshot.size);
        match self.check_room(size) {
            Some(refusal) => Forking::Refused(refusal),
            None => Forking::Made(self.make(NewVolume { size: Some(size), ..new }, now)),
        }
    }

    fn made_before(&self, new: &NewVolume) -> Option<Result<Volume, Refusal>> {
        let held = self.volumes.get(&new.id)?;
        Some(if held.tags == new.tags { Ok(held.clone()) } else { Err(other_tags(held, &new.tags)) })
    }

    fn make(&mut self, new: NewVolume, created: WallTime) -> Volume {
        let NewVolume { id, tags, size, owner, .. } = new;
        let path = self.root.join(id.to_string()).join("data");
        let size = Some(size.unwrap_or(VOLUME_SIZE));
        let volume = Volume { id, tags, size, owner, created, path, wal: None };
        self.volumes.insert(id, volume.clone());
        volume
    }

    fn check_room(&self, size: Bytes) -> Option<Refusal> {
        let (pool, needed) = (self.root.clone(), size);
        (size > SIZE || self.level != PoolLevel::Fine).then(|| Refusal::TooFull {
            pool,
            free: self.usage().free,
            needed,
        })
    }

    pub fn remove(&mut self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Removed {
        let of_it = |volume: &&Volume| volume.id == id;
        if let Some(other) =
            self.volumes.get(&id).into_iter().chain(self.aside.iter().filter(of_it)).find(|held| held.tags != *tags)
        {
            return Removed::Refused(other_tags(other, tags));
        }
        self.aside.extend(self.volumes.remove(&id));
        if !self.aside.iter().any(|volume| volume.id == id) {
            return Removed::NotThere;
        }
        if how == Removal::Soft {
            return Removed::SetAside;
        }
        self.aside.retain(|volume| volume.id != id);
        self.snapshots.retain(|_, snapshot| snapshot.of != id);
        Removed::Deleted
    }

    pub fn extend(&mut self, id: VolumeId, to: Bytes) -> Extension {
        let pool = self.root.clone();
        let Some(volume) = self.volumes.get_mut(&id) else { return Extension::NotThere };
        if to > SIZE {
            return Extension::Refused(Refusal::LargerThanPool { pool, size: SIZE, asked: to });
        }
        let holds = volume.size.unwrap_or(VOLUME_SIZE).max(to);
        volume.size = Some(holds);
        Extension::Holds(holds)
    }

    pub fn snapshot(&mut self, new: NewSnapshot, created: WallTime) -> Snapshotted {
        let NewSnapshot { id, of, why, expires } = new;
        if let Some(taken) = self.snapshots.get(&id) {
            return Snapshotted::AlreadyThere(taken.clone());
        }
        let Some(volume) = self.volumes.get(&of) else { return Snapshotted::NotThere };
        if self.snapshots.values().filter(|taken| taken.of == of).count() >= SNAPSHOTS_MAX {
            return Snapshotted::Refused(Refusal::TooManySnapshots {
                whose: format!("volume {of}"),
                limit: SNAPSHOTS_MAX,
            });
        }
        let size = volume.size.unwrap_or(VOLUME_SIZE);
        let taken = Snapshot { id, of, tags: volume.tags, why, created, expires, size };
        self.snapshots.insert(id, taken.clone());
        Snapshotted::Made(taken)
    }

    /// The pool's snapshots, oldest first.
    pub fn snapshots(&self) -> Vec<Snapshot> {
        let mut all: Vec<Snapshot> = self.snapshots.values().cloned().collect();
        all.sort_by_key(|taken| (taken.created, taken.id));
        all
    }
    pub fn remove_snapshot(&mut self, id: SnapshotId) -> bool {
        self.snapshots.remove(&id).is_some()
    }

    pub fn list(&self) -> Inventory {
        let aside = self.aside.iter().map(|volume| Stray {
            id: volume.id,
            path: volume.path.clone(),
            kind: StrayKind::SetAside { tags: Some(volume.tags) },
        });
        Inventory { volumes: self.volumes.values().cloned().collect(), strays: aside.collect() }
    }

    pub fn usage(&self) -> Usage {
        let hundredths = match self.level {
            PoolLevel::Fine => 10,
            PoolLevel::Full => 96,
            PoolLevel::Brimming => 99,
        };
        let why = || format!("its data is {hundredths} % full");
        let state = match self.level {
            PoolLevel::Fine => PoolState::Fine,
            PoolLevel::Full => PoolState::Full { why: why() },
            PoolLevel::Brimming => PoolState::Brimming { why: why() },
        };
        let used = Bytes(SIZE.0 / 100 * hundredths);
        Usage {
            total: SIZE,
            used,
            free: Bytes(SIZE.0 - used.0),
            spare: Bytes(SIZE.0 - used.0),
            metadata_used: None,
            ballast: Bytes(0),
            state,
        }
    }
}

fn other_tags(held: &Volume, asked: &VolumeTags) -> Refusal {
    Refusal::OtherTags { id: held.id, found: Box::new(held.tags), asked: Box::new(*asked) }
}
