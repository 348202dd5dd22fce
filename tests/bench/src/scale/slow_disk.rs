//! Limits the reads of this program and its children on one disk, with a cgroup. It needs root.

use anyhow::Context;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub struct SlowDisk {
    group: PathBuf,
}

impl SlowDisk {
    /// Concerns the disk that has `folder`.
    pub fn limit(folder: &Path, reads_per_second: u32) -> anyhow::Result<Self> {
        let device = fs::metadata(folder)?.dev();
        let mut disk =
            PathBuf::from(format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device)));
        if disk.join("partition").exists() {
            disk.push("..");
        }
        let on_no_disk = || format!("{} is on no disk; set TMPDIR to a directory that is", folder.display());
        let numbers = fs::read_to_string(disk.join("dev")).with_context(on_no_disk)?;
        let (top, file, key) = match Path::new("/sys/fs/cgroup/blkio").exists() {
            true => ("/sys/fs/cgroup/blkio", "blkio.throttle.read_iops_device", ""),
            false => ("/sys/fs/cgroup", "io.max", "riops="),
        };
        let slow = Self { group: Path::new(top).join(format!("pgstead-bench-{}", std::process::id())) };
        fs::create_dir(&slow.group)
            .and_then(|()| fs::write(slow.group.join(file), format!("{} {key}{reads_per_second}", numbers.trim())))
            .and_then(|()| fs::write(slow.group.join("cgroup.procs"), std::process::id().to_string()))
            .with_context(|| format!("cannot limit the reads with {}; run this as root", slow.group.display()))?;
        Ok(slow)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        for pid in fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default().lines() {
            // The process may have ended meanwhile.
            let _ = fs::write(self.group.with_file_name("cgroup.procs"), pid);
        }
        if let Err(why) = fs::remove_dir(&self.group) {
            eprintln!("cannot remove {}: {why}", self.group.display());
        }
    }
}
