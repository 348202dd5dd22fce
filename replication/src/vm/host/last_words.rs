//! Finds the line of a member's server log that tells why its microVM has ended.

use std::path::Path;

/// A kernel prints some kilobytes of stack and registers after the reason of its panic.
const SEARCHED_BYTES: u64 = 16 << 10;
const MARKS: [&str; 3] = ["pgstead guest:", "qemu", "Kernel panic"];
/// Postgres logs this when it starts. What stands above it has not ended this guest.
const STARTED: &str = "starting PostgreSQL";

pub fn read(server_log: &Path) -> String {
    let log = crate::run::read_last(server_log, SEARCHED_BYTES);
    let mut latest = log.lines().rev().take_while(|line| !line.contains(STARTED));
    let marked = latest.find(|line| MARKS.iter().any(|mark| line.contains(mark)));
    pgstead_types::text::shortened(marked.or(log.lines().next_back()).unwrap_or_default().trim())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reason_of_a_panic_is_found_above_its_stack() {
        let (log, reason) = (tempfile::NamedTempFile::new().unwrap(), "[ 9.1] Kernel panic - not syncing: EXT4-fs");
        let stack = "[ 9.2]  ? ext4_buffered_write_iter+0x5d/0x140 [ext4]\r\n".repeat(100);
        std::fs::write(&log, format!("LOG: ready\n{reason}\r\n{stack}[ 9.3] Kernel Offset: disabled\r\n")).unwrap();
        assert_eq!(super::read(log.path()), reason);
        std::fs::write(&log, format!("{reason}\nLOG:  starting PostgreSQL 15\nFATAL: no space\n")).unwrap();
        assert_eq!(super::read(log.path()), "FATAL: no space");
    }
}
