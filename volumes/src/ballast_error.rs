//! Why ballast cannot be reserved or released.

use crate::volume_group::NoGroup;
use pgstead_lvm::LvmError;
use pgstead_types::Bytes;
use std::io;
use std::path::PathBuf;

/// Why ballast was not reserved or released. The messages are written for the operator.
#[derive(Debug, thiserror::Error)]
pub enum BallastError {
    #[error(transparent)]
    Lvm(#[from] LvmError),
    #[error(transparent)]
    NoGroup(#[from] NoGroup),
    #[error("cannot change {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{place} has {free} free, which is not enough for {asked} of ballast; ask for less, or add disks")]
    NoRoom { place: String, free: Bytes, asked: Bytes },
    #[error("there are {has} of ballast already, and {asked} were requested; release the existing ballast first")]
    Smaller { has: Bytes, asked: Bytes },
    #[error("{place} has the name of the ballast but does not belong to pgstead; it is left alone")]
    NotOurs { place: String },
}
