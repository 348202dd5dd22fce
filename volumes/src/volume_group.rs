//! Finds the volume group of a pool, or explains why this host cannot use it.

use pgstead_lvm::{GroupName, HiddenGroup, Lvm, LvmError, VolumeGroup};

/// Why a configured volume group cannot be used. The messages are written for the operator.
#[derive(Debug, thiserror::Error)]
pub enum NoGroup {
    #[error(transparent)]
    Lvm(#[from] LvmError),
    #[error(transparent)]
    Hidden(#[from] HiddenGroup),
    #[error(
        "there is no volume group {group} on this host; create the pool (`pgstead pool create`), or correct its \
         name in the configuration"
    )]
    NotThere { group: GroupName },
}

/// Returns the volume group if LVM can use it on this host. An exported or hidden group is an error.
pub async fn find(lvm: &Lvm, name: &GroupName) -> Result<VolumeGroup, NoGroup> {
    match lvm.group(name).await? {
        Some(found) if found.exported => Err(HiddenGroup::Exported { group: name.clone() }.into()),
        Some(found) => Ok(found),
        None => Err(match lvm.hidden_group(name).await? {
            Some(hidden) => hidden.into(),
            None => NoGroup::NotThere { group: name.clone() },
        }),
    }
}
