//! A guest's data disk: one sparse file on the member's volume, with an ext4 that only the guest mounts. So a pool encrypts, snapshots,
//! forks and grows it like any other volume, and the host's kernel never parses what a guest has written.

use super::link::{Call, Lane, Link};
use crate::atomic_files;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::PostgresPrograms;
use crate::vm::disk_state::DiskState;
use crate::vm::wire::{Ask, volume_of};
use pgstead_nofollow as fs;
use pgstead_types::Bytes;
use rustix::fs::{OFlags, fcntl_setfl};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The file is far longer than its file system, so that a running guest can grow that without the monitor's help.
const FILE_BYTES_MAX: u64 = 64 << 40;
/// The rest of the volume is for the host's own bookkeeping. Postgres then meets a full file system, and not a failing disk.
const PERCENT_OF_VOLUME: u64 = 95;
const TOOL_TIME_MAX: Duration = Duration::from_secs(600);

pub fn path_of(config: &InstanceConfig) -> PathBuf {
    volume_of(config).join("vm.disk")
}

/// The size that the guest's file system should have now.
pub fn calc_size(config: &InstanceConfig) -> io::Result<Bytes> {
    let space = fs::statvfs(volume_of(config))?;
    let usable = space.f_blocks.saturating_sub(space.f_bfree.saturating_sub(space.f_bavail)) * space.f_frsize;
    Ok(Bytes((usable / 100 * PERCENT_OF_VOLUME) >> 20 << 20))
}

fn calc_journal_mib(size_bytes: u64) -> u64 {
    (size_bytes >> 25).clamp(4, 128)
}

/// Lets the guest grow its file system if the volume has grown since it was `told` the size.
pub async fn follow_volume(config: &Arc<InstanceConfig>, link: &Link, told: &mut Bytes) {
    let config = Arc::clone(config);
    let Ok(Ok(size)) = tokio::task::spawn_blocking(move || calc_size(&config)).await else { return };
    if size <= *told {
        return;
    }
    let Ok(mut answer) = link.call(Call::new(Lane::Lasts, Ask::Grow { size })).await else { return };
    *told = size;
    if let Err(error) = answer.read::<Result<(), InstanceError>>().flatten() {
        tracing::warn!(%error, "a microVM keeps the size of its file system until its next boot");
    }
}

/// Creates the disk if it is missing, and repairs it if its guest has met errors. No monitor may have it. Returns whether the host's file
/// system has direct I/O.
pub async fn ensure(config: &InstanceConfig) -> Result<bool, InstanceError> {
    let path = path_of(config);
    let disk = match fs::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create(config, &path).await?;
            fs::open(&path)
        }
        opened => opened,
    };
    let disk = disk.map_err(InstanceError::file("open", &path))?;
    repair_after_errors(&config.programs(), &path).await?;
    Ok(fcntl_setfl(&disk, OFlags::DIRECT).is_ok())
}

async fn repair_after_errors(programs: &PostgresPrograms, path: &Path) -> Result<(), InstanceError> {
    let state = fs::open(path).and_then(|disk| DiskState::of(&disk)).map_err(InstanceError::file("read", path))?;
    if state != DiskState::NeedsCheck {
        return Ok(());
    }
    // `e2fsck` also fails after a repair. If errors are left, the guest finds them again.
    let check = programs.tool("e2fsck", ["-p".to_string(), path.display().to_string()]);
    let said = check.deadline(TOOL_TIME_MAX).output().await.err().map(|error| error.to_string());
    tracing::warn!(disk = %path.display(), said, "checked a microVM's file system after errors");
    Ok(())
}

async fn create(config: &InstanceConfig, path: &Path) -> Result<(), InstanceError> {
    let unfinished = path.with_added_extension("new");
    let begin = || {
        atomic_files::remove(&unfinished)?;
        let file = fs::create_new(&unfinished)?;
        atomic_files::give_to(&file, config.owner())?;
        // Each file system has its own limit for a file's length.
        let mut lengths = (0..16).map(|halvings| FILE_BYTES_MAX >> halvings);
        let length = lengths.find(|length| file.set_len(*length).is_ok()).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok((calc_size(config)?.0.min(length), file))
    };
    let (size_bytes, file) = begin().map_err(InstanceError::file("create", &unfinished))?;
    // A new sparse file reads as zeros, so neither the journal nor the inode tables need to be written.
    let options = format!(
        "-q -t ext4 -T default -b 4096 -m 1 -J size={} -E nodiscard,lazy_itable_init=1,lazy_journal_init=1",
        calc_journal_mib(size_bytes)
    );
    let target = [unfinished.display().to_string(), format!("{}k", size_bytes >> 10)];
    let format = config.programs().tool("mke2fs", options.split(' ').map(str::to_string).chain(target));
    format.deadline(TOOL_TIME_MAX).output().await?;
    let finished = file.sync_all().and_then(|()| fs::rename(&unfinished, path));
    finished.and_then(|()| atomic_files::sync_parent(path)).map_err(InstanceError::file("create", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_disk_with_errors_is_checked_only_after_its_journal_is_replayed() {
        let volume = tempfile::tempdir().unwrap();
        let [disk, block] = ["vm.disk", "block"].map(|name| volume.path().join(name));
        let programs = PostgresPrograms::new(Path::new("/"), None);
        let run = async |tool: &str, options: &str, input: String| {
            let arguments = options.split(' ').map(str::to_string).chain([disk.display().to_string()]);
            programs.tool(tool, arguments).stdin(input.into_bytes()).output().await.unwrap();
        };
        let state = || DiskState::of(&fs::open(&disk).unwrap()).unwrap();
        fs::create_new(&disk).unwrap().set_len(1 << 30).unwrap();
        run("mke2fs", "-q -t ext4 -b 4096 -J size=4 -E lazy_itable_init=1,lazy_journal_init=1", String::new()).await;
        fs::write(&block, [7; 4096]).unwrap();
        let commands =
            format!("journal_open\njournal_write -b 70000 {}\njournal_close\nssv state 3\n", block.display());
        run("debugfs", "-w -f -", commands).await;

        repair_after_errors(&programs, &disk).await.unwrap();
        assert_eq!(state(), DiskState::NeedsReplay);
        run("debugfs", "-w -f -", "journal_run\n".to_string()).await;
        assert_eq!(state(), DiskState::NeedsCheck);
        repair_after_errors(&programs, &disk).await.unwrap();
        assert_eq!(state(), DiskState::Usable);
    }
}
