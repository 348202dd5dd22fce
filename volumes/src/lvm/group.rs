//! The volume group of a pool, and why there is none to work in.

use pgstead_lvm::{GroupName, HiddenGroup, Lvm, LvmError, VolumeGroup};

/// The text is for the person who named the group.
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

/// One that LVM can work in here.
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
