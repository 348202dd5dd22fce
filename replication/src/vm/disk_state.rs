//! The two flags in the superblock of a guest's ext4 that say who must act before it is used: the guest's kernel, or the host's `e2fsck`.

use pgstead_nofollow::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The offset of `s_state`, and its bit for errors.
const ERRORS: (u64, u8) = (1024 + 0x3a, 2);
/// The offset of `s_feature_incompat`, and its bit for a journal that is not replayed yet.
const RECOVER: (u64, u8) = (1024 + 0x60, 4);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskState {
    /// No errors are recorded. A mount replays the journal if needed.
    Usable,
    /// Errors are recorded, but `e2fsck` must wait. It would discard the journal if its replay failed, as it does on a full pool.
    NeedsReplay,
    NeedsCheck,
}

impl DiskState {
    pub fn of(disk: &File) -> io::Result<Self> {
        let is_set = |(offset, bit): (u64, u8)| {
            let mut byte = [0];
            disk.read_exact_at(&mut byte, offset).map(|()| byte[0] & bit != 0)
        };
        Ok(match (is_set(ERRORS)?, is_set(RECOVER)?) {
            (false, _) => Self::Usable,
            (true, true) => Self::NeedsReplay,
            (true, false) => Self::NeedsCheck,
        })
    }
}
