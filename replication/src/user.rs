//! The operating system's user that Postgres runs as.

/// A user by its numbers; everything that Postgres touches belongs to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunAs {
    pub uid: u32,
    pub gid: u32,
}

impl RunAs {
    /// The user of this process: for a daemon that is not root.
    pub fn myself() -> Self {
        Self { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
    }
    /// Whether switching to it takes root's rights.
    pub(crate) fn is_someone_else(self) -> bool {
        self != Self::myself()
    }
}
