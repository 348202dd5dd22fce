//! Finds volumes that belong to no member. They are removed on an operator's request, or automatically if they are empty or in the trash.

use super::Storage;
use pgstead_types::record::Record;
use pgstead_types::storage::{Orphan, OrphanState};
use pgstead_types::{ClusterId, MemberId, NodeId, VolumeId};
use pgstead_volumes::{Inventory, Removal, Removed, Stray, StrayKind, VolumeError, VolumeTags};
use std::collections::BTreeSet;
use std::path::Path;

/// Why an operator's request to remove an orphaned volume has failed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    #[error("there is no volume {0} on this node that belongs to no member")]
    NoOrphan(VolumeId),
    #[error("volume {id} cannot be read ({why}), so its owner is unknown; inspect it on the host, and remove it there")]
    Unreadable { id: VolumeId, why: String },
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

impl Storage {
    /// Deletes an orphan if it is empty or already in the trash. Returns whether it was deleted.
    pub(super) async fn clear(&self, orphan: &Orphan) -> Result<bool, VolumeError> {
        // List the pool again, because deleting the previous orphan may have taken hours.
        let inventory = self.volumes.list().await?;
        let Some(record) = self.known() else { return Ok(false) };
        if !orphans(&record, self.consensus.node(), &inventory).contains(orphan) {
            return Ok(false);
        }
        let tags = match &orphan.state {
            OrphanState::Whole { deployment, cluster, member, .. } => {
                let in_use = *deployment != self.deployment || self.instances.has(*member);
                // An empty orphan was created from an outdated record just before the new record arrived, and was never written to.
                if in_use || !is_empty(Path::new(&orphan.path)) {
                    return Ok(false);
                }
                // Do not delete an orphaned volume that has snapshots, even if it looks empty: the snapshots show that it has been written
                // to.
                if self.volumes.snapshots().await?.iter().any(|snapshot| snapshot.of == orphan.id) {
                    return Ok(false);
                }
                VolumeTags { deployment: *deployment, cluster: *cluster, member: *member }
            }
            OrphanState::SetAside { .. } => {
                // Emptying a volume out of the trash deletes everything with its id. Skip it if an operator has restored the volume or is
                // inspecting a part of it.
                let unreadable =
                    |stray: &Stray| stray.id == orphan.id && matches!(stray.kind, StrayKind::Unreadable { .. });
                if inventory.volumes.iter().any(|volume| volume.id == orphan.id)
                    || inventory.strays.iter().any(unreadable)
                {
                    return Ok(false);
                }
                match set_aside_tags(&inventory, orphan) {
                    Some(Some(tags)) if tags.deployment == self.deployment => tags,
                    // A volume's tags are deleted last, so a volume in the trash without tags has no data left.
                    Some(None) => VolumeTags {
                        deployment: self.deployment,
                        cluster: ClusterId::default(),
                        member: MemberId::default(),
                    },
                    _ => return Ok(false),
                }
            }
            OrphanState::Unreadable { .. } => return Ok(false),
        };
        Ok(matches!(self.volumes.remove(orphan.id, &tags, Removal::Hard).await?, Removed::Deleted | Removed::NotThere))
    }

    /// Removes an orphaned volume on an operator's request. The volume moves into the trash at once, and its data is deleted later.
    pub async fn remove(&self, id: VolumeId) -> Result<(), RemoveError> {
        let inventory = self.volumes.list().await?;
        let all = orphans(&self.consensus.record(), self.consensus.node(), &inventory);
        let orphan = all.into_iter().find(|orphan| orphan.id == id).ok_or(RemoveError::NoOrphan(id))?;
        let tags = match orphan.state {
            OrphanState::Whole { deployment, cluster, member, .. } => VolumeTags { deployment, cluster, member },
            OrphanState::SetAside { .. } => {
                let ours = set_aside_tags(&inventory, &orphan)
                    .is_some_and(|tags| tags.is_none_or(|tags| tags.deployment == self.deployment));
                self.look.notify_one();
                return match ours {
                    true => Ok(()),
                    false => Err(RemoveError::Refused(format!(
                        "volume {id} was set aside by another deployment; look at {} on the host, and remove it there",
                        orphan.path
                    ))),
                };
            }
            OrphanState::Unreadable { why } => return Err(RemoveError::Unreadable { id, why }),
        };
        if self.instances.has(tags.member) {
            return Err(RemoveError::Refused(format!(
                "volume {id} is still in use on this node; try again in a moment"
            )));
        }
        // The volume's snapshots are deleted with it, so refuse if a fork still needs one of them.
        let taken = self.volumes.snapshots().await?;
        let fork = taken.iter().filter(|snapshot| snapshot.of == id).find_map(|snapshot| self.fork_of(snapshot.id));
        if let Some(fork) = fork {
            return Err(RemoveError::Refused(format!(
                "cluster {fork} is being created from a snapshot of volume {id}; wait until it is serving, or \
                 delete it"
            )));
        }
        match self.volumes.remove(id, &tags, Removal::Soft).await? {
            Removed::Refused(refusal) => Err(RemoveError::Refused(refusal.to_string())),
            Removed::NotThere => Err(RemoveError::NoOrphan(id)),
            Removed::SetAside | Removed::Deleted => {
                tracing::info!(volume = %id, %tags, "a person has removed a volume that belongs to no member");
                self.change_seen(|seen| seen.orphans.retain(|orphan| orphan.id != id));
                self.look.notify_one();
                Ok(())
            }
        }
    }
}

/// Returns the tags of an orphan in the trash. The result is `None` if it is not in the trash, and `Some(None)` if its tags are gone.
fn set_aside_tags(inventory: &Inventory, orphan: &Orphan) -> Option<Option<VolumeTags>> {
    let stray = inventory.strays.iter().find(|stray| stray.path.to_str() == Some(&orphan.path))?;
    match &stray.kind {
        StrayKind::SetAside { tags } => Some(*tags),
        StrayKind::Unfinished | StrayKind::Unreadable { .. } => None,
    }
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}

/// Returns the pool's volumes that belong to no member that the record has on this node.
pub(super) fn orphans(record: &Record, node: NodeId, inventory: &Inventory) -> Vec<Orphan> {
    let held: BTreeSet<VolumeId> = record.held_on(node).map(|(_, member)| member.volume).collect();
    let whole = inventory.volumes.iter().map(|volume| {
        let VolumeTags { deployment, cluster, member } = volume.tags;
        let state = OrphanState::Whole { deployment, cluster, member, created: volume.created, size: volume.size };
        Orphan { id: volume.id, state, path: volume.path.display().to_string() }
    });
    let strays = inventory.strays.iter().filter_map(|stray| {
        let state = match &stray.kind {
            // An unfinished volume is being created, or is deleted when the pool is next opened. No member has used it.
            StrayKind::Unfinished => return None,
            StrayKind::SetAside { tags } => OrphanState::SetAside { member: tags.map(|tags| tags.member) },
            StrayKind::Unreadable { why } => OrphanState::Unreadable { why: why.clone() },
        };
        Some(Orphan { id: stray.id, state, path: stray.path.display().to_string() })
    });
    let mut all: Vec<Orphan> = whole.chain(strays).filter(|orphan| !held.contains(&orphan.id)).collect();
    all.sort_by(|a, b| (a.id, &a.path).cmp(&(b.id, &b.path)));
    all
}
