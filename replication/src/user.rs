//! The OS user that Postgres runs as.

/// The uid and gid of the OS user that owns all of Postgres' files and processes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct RunAs {
    pub uid: u32,
    pub gid: u32,
}

impl RunAs {
    /// The user of this process. A daemon that is not root runs Postgres as this user.
    pub fn myself() -> Self {
        Self { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
    }
    /// True if this is not the user of this process, so that switching to it needs root.
    pub(crate) fn is_someone_else(self) -> bool {
        self != Self::myself()
    }
}
