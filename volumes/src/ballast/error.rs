//! Why ballast cannot be reserved or released.

use crate::lvm::NoGroup;
use pgstead_lvm::LvmError;
use pgstead_types::Bytes;
use std::io;
use std::path::PathBuf;

/// Why nothing is set aside or given back. The text is for the person who asked for it.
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
    #[error(
        "{place} has {free} free, and {asked} of ballast cannot be taken of that; ask for less, or give it more disks"
    )]
    NoRoom { place: String, free: Bytes, asked: Bytes },
    #[error("there are {has} of ballast already, and {asked} were asked for; release that first")]
    Smaller { has: Bytes, asked: Bytes },
    #[error("{place} has the name of the ballast and is not ours; it is left alone")]
    NotOurs { place: String },
}
