//! The configuration of an LVM pool, and the errors from opening the pool.

use super::{FileSystemKind, LoopFileError, luks};
use crate::keys::KeyError;
use crate::volume_group::NoGroup;
use pgstead_lvm::{GroupName, LvName, LvPath, LvmError};
use pgstead_types::{Bytes, NodeId};
use std::io;
use std::path::PathBuf;

/// The configuration of a pool that is an LVM thin pool.
#[derive(Clone, Debug)]
pub struct LvmConfig {
    pub group: GroupName,
    /// The thin pool within the volume group.
    pub pool: LvName,
    /// The node that claims the volume group, so that no other node uses it. With `None`, ownership is neither claimed nor checked.
    pub node: Option<NodeId>,
    /// The absolute path under which volumes are mounted. The directory is created if it is missing, and only this pool may use it.
    pub mounts: PathBuf,
    /// The file system for new volumes.
    pub file_system: FileSystemKind,
    /// The absolute paths of files that back the volume group through loop devices, in a trial pool.
    pub loop_files: Vec<PathBuf>,
    /// The size of a new volume that is requested without a size. `None` means the size of the thin pool.
    pub size_default: Option<Bytes>,
    /// Whether new volumes are encrypted. Existing volumes are not changed.
    pub encrypts: bool,
    /// The absolute path of the key directory. It is created with a first key if the pool encrypts and has no encrypted volumes yet.
    pub keys: PathBuf,
}

/// Why an LVM pool cannot be opened. The messages are written for the operator.
#[derive(Debug, thiserror::Error)]
pub enum LvmPoolError {
    #[error(transparent)]
    Lvm(#[from] LvmError),
    #[error(transparent)]
    LoopFile(#[from] LoopFileError),
    #[error(transparent)]
    NoGroup(#[from] NoGroup),
    #[error(
        "there is no thin pool {path}; create the pool (`pgstead pool create`), or correct its name in the \
         configuration"
    )]
    NoPool { path: LvPath },
    #[error("{path} is not a thin pool; expected one")]
    NotThin { path: LvPath },
    #[error("{} is not absolute; expected a path that begins with /", mounts.display())]
    NotAbsolute { mounts: PathBuf },
    #[error("{} cannot be used for mounting volumes; expected a directory that this user can write to", mounts.display())]
    Mounts {
        mounts: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("others may write to {}; expected a directory that root owns and only root can write to, because volumes would \
         be mounted over anything put there", mounts.display())]
    OthersWrite { mounts: PathBuf },
    #[error("another process is already using {}; expected one pool per node", mounts.display())]
    InUse { mounts: PathBuf },
    #[error("this host lacks {programs:?}, which {} needs; install the tools of that file system", kind.as_str())]
    NoPrograms { kind: FileSystemKind, programs: Vec<&'static str> },
    #[error(
        "the volume group {group} belongs to {others}, expected node {node}: two nodes that write to one group \
         destroy it. If the other node is permanently gone and these are its disks, `vgchange --deltag {tag} \
         {group}` assigns the group to this node"
    )]
    OfAnotherNode { group: GroupName, node: NodeId, others: String, tag: String },
    #[error(transparent)]
    Keys(#[from] KeyError),
    #[error(
        "this host lacks the program `{}`, which the pool needs to encrypt its volumes; install it (Debian: cryptsetup-bin)",
        luks::PROGRAM
    )]
    NoCryptsetup,
    #[error("LVM needs a daemon that runs as root; this one does not")]
    NotRoot,
}
