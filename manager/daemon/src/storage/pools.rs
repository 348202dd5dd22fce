//! All pools of this node. Finds the pool that has a volume, and chooses the pool for a new volume. A volume never changes its pool.
//! A volume that is not found may be in a pool that cannot be read.

use super::snapshots::SnapshotError;
use super::{RemoveError, SnapshotRequest, Storage};
use pgstead_types::record::MemberRecord;
use pgstead_types::report::PostgresSeen;
use pgstead_types::storage::{SnapshotSeen, StorageSeen};
use pgstead_types::{Bytes, Finding, SnapshotId, Trouble, VolumeId};
use pgstead_volumes::{
    Capability, Left, Refusal, Removal, Removed, StrayKind, Support, Volume, VolumeError, VolumeTags, left_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

/// All pools of this node. Cloning is cheap, and all clones share the state.
#[derive(Clone)]
pub struct Pools {
    /// The pools in the order of the configuration. There is at least one.
    pools: Arc<[Storage]>,
    /// The index of the pool in which each volume was found.
    homes: Arc<Mutex<BTreeMap<VolumeId, usize>>>,
}

impl Pools {
    pub fn new(pools: Vec<Storage>) -> Self {
        assert!(!pools.is_empty(), "a node's configuration needs at least one pool");
        Self { pools: pools.into(), homes: Arc::default() }
    }

    fn first(&self) -> &Storage {
        &self.pools[0]
    }
    fn homes(&self) -> MutexGuard<'_, BTreeMap<VolumeId, usize>> {
        self.homes.lock().expect("nothing panics while it holds where volumes are")
    }

    /// Returns the signal that the observed state of some pool has changed.
    pub fn news(&self) -> &Notify {
        &self.first().news
    }

    /// The pool that a volume was last seen in.
    pub fn home(&self, id: VolumeId) -> Option<&Storage> {
        match &*self.pools {
            [only] => Some(only),
            all => all.get(*self.homes().get(&id)?),
        }
    }

    /// Finds the pool that has a volume, and lists all pools if that is not known yet. Returns an error if the volume is not found and some
    /// pool cannot be read, because that pool may have it.
    async fn find(&self, id: VolumeId) -> Result<Option<&Storage>, VolumeError> {
        if let Some(home) = self.home(id) {
            return Ok(Some(home));
        }
        let (mut found, mut failed) = (BTreeMap::<VolumeId, BTreeSet<usize>>::new(), None);
        for (index, pool) in self.pools.iter().enumerate() {
            match pool.volumes.list().await {
                Ok(held) => {
                    let unreadable = |kind: &StrayKind| matches!(kind, StrayKind::Unreadable { .. });
                    let strays = held.strays.iter().filter(|stray| unreadable(&stray.kind)).map(|stray| stray.id);
                    for id in held.volumes.iter().map(|volume| volume.id).chain(strays) {
                        found.entry(id).or_default().insert(index);
                    }
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        if let Some(twice) = found.get(&id).filter(|indexes| indexes.len() > 1) {
            let names: Vec<&str> =
                twice.iter().filter_map(|index| Some(self.pools.get(*index)?.pool.as_str())).collect();
            let why = format!(
                "it exists in the pools {}, but only one copy can hold its member's writes; remove the other copy \
                 on the host",
                names.join(" and ")
            );
            return Err(VolumeError::Unusable { id, why });
        }
        let mut homes = self.homes();
        let once = found.iter().filter(|(_, indexes)| indexes.len() == 1);
        homes.extend(once.filter_map(|(id, indexes)| Some((*id, *indexes.first()?))));
        let home = homes.get(&id).copied();
        drop(homes);
        match (home.and_then(|home| self.pools.get(home)), failed) {
            (Some(home), _) => Ok(Some(home)),
            (None, Some(error)) => Err(error),
            (None, None) => Ok(None),
        }
    }

    /// Opens a volume in the pool that has it. Returns `None` if no pool has it.
    pub async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError> {
        let Some(home) = self.find(id).await? else { return Ok(None) };
        let opened = home.volumes.open(id).await?;
        if opened.is_some() || self.pools.len() == 1 {
            return Ok(opened);
        }
        // The volume is no longer in its known pool, so search all pools again.
        self.homes().remove(&id);
        match self.find(id).await? {
            Some(home) => home.volumes.open(id).await,
            None => Ok(None),
        }
    }

    /// Chooses the pool for a new volume, or returns the pool in which the volume exists already.
    pub async fn for_new(&self, id: VolumeId, class: Option<&str>) -> Result<Result<&Storage, Refusal>, VolumeError> {
        if self.pools.len() > 1
            && let Some(home) = self.find(id).await?
        {
            return Ok(Ok(home));
        }
        let class = class.unwrap_or(&self.first().class);
        let mut of_class = self.pools.iter().filter(|pool| pool.class == class).peekable();
        if of_class.peek().is_none() {
            let has: BTreeSet<&str> = self.pools.iter().map(|pool| pool.class.as_str()).collect();
            let has = has.into_iter().collect::<Vec<_>>().join(", ");
            return Ok(Err(Refusal::NoPoolOfClass { class: class.to_string(), has }));
        }
        // Choose by the pools' last checks. Before the first checks, use the first pool of the class.
        let best = self.seen().and_then(|seen| seen.pool_for(Some(class)).map(|pool| pool.name.clone()));
        let chosen = of_class.clone().find(|pool| best.as_ref() == Some(&pool.pool)).or_else(|| of_class.next());
        Ok(Ok(chosen.expect("there is one of the class")))
    }

    /// Returns the pool for a fork's volume, which is the pool that has the snapshot. Returns `None` if no pool has it.
    pub async fn for_fork(&self, id: VolumeId, from: SnapshotId) -> Result<Option<&Storage>, VolumeError> {
        if let [only] = &*self.pools {
            return Ok(Some(only));
        }
        if let Some(home) = self.find(id).await? {
            return Ok(Some(home));
        }
        let mut failed = None;
        for pool in self.pools.iter() {
            match pool.volumes.snapshots().await {
                Ok(held) if held.iter().any(|snapshot| snapshot.id == from) => return Ok(Some(pool)),
                Ok(_) => {}
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(None), Err)
    }

    /// Removes a volume, or its remains, from every pool that has it.
    pub async fn remove_volume(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError> {
        let (mut all, mut failed) = (Removed::NotThere, None);
        for pool in self.pools.iter() {
            match pool.volumes.remove(id, tags, how).await {
                Ok(Removed::NotThere) => {}
                Ok(refused @ Removed::Refused(_)) => return Ok(refused),
                Ok(removed) => all = removed,
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        self.homes().remove(&id);
        failed.map_or(Ok(all), Err)
    }

    /// Returns what remains in any pool of a volume that an earlier lookup did not find.
    pub async fn left_of(&self, id: VolumeId) -> Result<Left, VolumeError> {
        let mut all = Left::Nothing;
        for pool in self.pools.iter() {
            match left_of(&*pool.volumes, id).await? {
                Left::Whole => return Ok(Left::Whole),
                Left::Remains => all = Left::Remains,
                Left::Nothing => {}
            }
        }
        Ok(all)
    }

    /// Returns whether the volume's pool enforces the volume's size.
    pub fn limits_size(&self, id: VolumeId) -> bool {
        let limits = |home: &Storage| home.volumes.support(Capability::SizeLimit) == Support::Offered;
        self.home(id).is_some_and(limits)
    }

    /// Returns whether the pool of this volume supports separate WAL volumes.
    pub fn wal_volume_support(&self, id: VolumeId) -> Support {
        let support = |home: &Storage| home.volumes.support(Capability::WalPart);
        self.home(id).map_or(Support::Offered, support)
    }

    /// Returns whether any pool of this node can extend its volumes.
    pub fn may_extend(&self) -> bool {
        self.pools.iter().any(|pool| pool.volumes.support(Capability::Extend) == Support::Offered)
    }

    /// Returns the problem that the member on this volume reports if its pool is full.
    pub fn trouble(&self, volume: VolumeId, of: &PostgresSeen) -> Option<Trouble> {
        match self.home(volume) {
            Some(home) => home.trouble(of),
            None => super::trouble_before_first_check(of),
        }
    }

    /// Returns the free space in the volume's pool, as of the last check.
    pub fn free(&self, volume: VolumeId) -> Option<Bytes> {
        self.home(volume)?.free()
    }

    pub fn note_settled(&self, volume: VolumeId, settled: bool) {
        if let Some(home) = self.home(volume) {
            home.note_settled(volume, settled);
        }
    }

    pub async fn keep_before_rewind(&self, id: SnapshotId, of: &MemberRecord) -> Result<(), SnapshotError> {
        match self.find(of.volume).await? {
            Some(home) => home.keep_before_rewind(id, of).await,
            None => Err(SnapshotError::Refused("it has no volume".into())),
        }
    }

    /// Takes a snapshot of a member's volume.
    pub async fn snapshot(&self, asked: SnapshotRequest) -> Result<SnapshotSeen, SnapshotError> {
        let record = self.first().consensus.record();
        let cluster = record.clusters.get(&asked.cluster);
        let volume = cluster.and_then(|cluster| cluster.members.get(&asked.member)).map(|member| member.volume);
        let home = match asked.orphan.or(volume) {
            Some(volume) => self.find(volume).await?,
            None => None,
        };
        home.unwrap_or(self.first()).snapshot(asked).await
    }

    /// Deletes a snapshot on an operator's request, and returns whether it existed.
    pub async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, SnapshotError> {
        let mut failed = None;
        for pool in self.pools.iter() {
            match pool.remove_snapshot(id).await {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(false), Err)
    }

    /// Removes an orphaned volume on an operator's request.
    pub async fn remove(&self, id: VolumeId) -> Result<(), RemoveError> {
        let mut failed = None;
        for pool in self.pools.iter() {
            match pool.remove(id).await {
                Ok(()) => {
                    self.homes().remove(&id);
                    return Ok(());
                }
                Err(RemoveError::NoOrphan(_)) => {}
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        Err(failed.unwrap_or(RemoveError::NoOrphan(id)))
    }

    /// Returns the pools' total update count, and their state if that count is higher than the given one.
    pub fn seen_since(&self, look: u64) -> (u64, Option<StorageSeen>) {
        let all = self.pools.iter().map(|pool| pool.state().look).sum();
        (all, self.seen().filter(|_| all > look))
    }

    /// Returns the combined state of all pools, or `None` until each has been checked once.
    fn seen(&self) -> Option<StorageSeen> {
        let all: Option<Vec<StorageSeen>> = self.pools.iter().map(Storage::seen).collect();
        StorageSeen::of_all(all?)
    }

    pub fn findings(&self) -> Vec<Finding> {
        self.pools.iter().flat_map(Storage::findings).collect()
    }

    /// Checks all pools periodically until `stop`.
    pub async fn run(self, stop: watch::Receiver<bool>) {
        let mut looks: JoinSet<()> = self.pools.iter().map(|pool| pool.clone().run(stop.clone())).collect();
        while looks.join_next().await.is_some() {}
    }
}
