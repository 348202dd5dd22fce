//! Holds on to the anonymous shared memory of another process.

use rustix::fs::{Mode, OFlags};
use std::os::fd::OwnedFd;

/// The kernel frees the memory when this descriptor is closed, and not while the process exits. The descriptor cannot read or write it.
/// `None` without root, for huge pages, and under strict overcommit.
pub fn hold_shared_memory(pid: i32) -> Option<OwnedFd> {
    // Held memory stays committed, so the kernel could refuse the memory of the next Postgres that starts.
    if std::fs::read_to_string("/proc/sys/vm/overcommit_memory").ok()?.trim() == "2" {
        return None;
    }
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).ok()?;
    let path = format!("/proc/{pid}/map_files/{}", shared_range(&maps)?);
    rustix::fs::open(path.as_str(), OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()
}

fn shared_range(maps: &str) -> Option<&str> {
    maps.lines().find_map(|line| match *line.split_whitespace().collect::<Vec<_>>().as_slice() {
        [range, "rw-s", _, _, _, "/dev/zero", "(deleted)"] => Some(range),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_anonymous_shared_memory_is_held() {
        let others = "7fd365e5b000-7fd365e5c000 rw-s 00000000 00:01 3735860   /SYSV009be018 (deleted)\n\
            7fd200000000-7fd240000000 rw-s 00000000 00:0f 48874   /anon_hugepage (deleted)\n\
            7fd250000000-7fd250001000 rw-s 00000000 fe:01 12   /volume/a /dev/zero (deleted)\n\
            7fd260000000-7fd260001000 rw-p 00000000 00:00 0\n";
        assert_eq!(shared_range(others), None);
        let maps = format!("{others}7fd3000da000-7fd363a3e000 rw-s 00000000 00:01 48875   /dev/zero (deleted)\n");
        assert_eq!(shared_range(&maps), Some("7fd3000da000-7fd363a3e000"));
    }
}
