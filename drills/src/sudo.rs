//! The user who called sudo. Root is needed for faults, not for that user's commands and reports.

use std::path::Path;

/// The ids of the user and the group.
pub fn caller() -> Option<(u32, u32)> {
    let id = |name| std::env::var(name).ok()?.parse().ok();
    id("SUDO_UID").zip(id("SUDO_GID")).filter(|_| rustix::process::geteuid().is_root())
}

/// Lets the next step of a pipeline read and remove it. Some shared file systems refuse that, which is no reason to lose a report.
pub fn hand_over(path: &Path) {
    if let Some((user, group)) = caller() {
        let _ = std::os::unix::fs::lchown(path, Some(user), Some(group));
    }
}

/// A directory that exists already keeps its owner.
pub fn ensure_directory(path: &Path) -> std::io::Result<()> {
    let new: Vec<&Path> = path.ancestors().take_while(|path| !path.exists()).collect();
    std::fs::create_dir_all(path)?;
    new.into_iter().for_each(hand_over);
    Ok(())
}
