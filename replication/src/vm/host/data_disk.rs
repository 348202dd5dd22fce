//! A guest's data disk: one sparse file on the member's volume, with an ext4 that only the guest mounts. So a pool encrypts, snapshots,
//! forks and grows it like any other volume, and the host's kernel never parses what a guest has written.

use super::link::{Call, Lane, Link};
use crate::atomic_files;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::PostgresPrograms;
use crate::vm::wire::{Ask, failed, volume_of};
use pgstead_nofollow as fs;
use pgstead_types::Bytes;
use rustix::fs::{OFlags, fcntl_setfl};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The file is far longer than its file system, so that a running guest can grow that without the monitor's help.
const FILE_BYTES_MAX: u64 = 64 << 40;
/// The rest of the volume is for the host's own bookkeeping. Postgres then meets a full file system, and not a failing disk.
const PERCENT_OF_VOLUME: u64 = 95;
const TOOL_TIME_MAX: Duration = Duration::from_secs(600);
/// The offset of the superblock's `s_state`, and its bit for errors.
const STATE: (u64, u8) = (1024 + 58, 2);

pub fn path_of(config: &InstanceConfig) -> PathBuf {
    volume_of(config).join("vm.disk")
}

/// The size that the guest's file system should have now.
pub fn calc_size(config: &InstanceConfig) -> io::Result<Bytes> {
    calc_size_on(volume_of(config))
}

fn calc_size_on(volume: &Path) -> io::Result<Bytes> {
    let space = fs::statvfs(volume)?;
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
    let mut state = [0];
    fs::open(path)
        .and_then(|disk| disk.read_exact_at(&mut state, STATE.0))
        .map_err(InstanceError::file("read", path))?;
    if state[0] & STATE.1 == 0 {
        return Ok(());
    }
    // A full pool is the usual cause of errors. If `e2fsck` cannot replay all of the journal, it leaves a superblock that no guest mounts.
    let disk = path.to_path_buf();
    tokio::task::spawn_blocking(move || prove_room_for_journal(&disk)).await.map_err(failed)??;
    // `e2fsck` also fails after a repair. If errors are left, the guest finds them again.
    let check = programs.tool("e2fsck", ["-p".to_string(), path.display().to_string()]);
    let said = check.deadline(TOOL_TIME_MAX).output().await.err().map(|error| error.to_string());
    tracing::warn!(disk = %path.display(), said, "checked a microVM's file system after errors");
    Ok(())
}

/// Writes a file of the journal's size, and removes it. The volume's free space would not show that its thin pool is full.
fn prove_room_for_journal(disk: &Path) -> Result<(), InstanceError> {
    let (trial, volume) = (disk.with_added_extension("room"), disk.parent().unwrap_or(disk));
    let size_mib = calc_journal_mib(calc_size_on(volume).map_err(InstanceError::file("measure", volume))?.0);
    let written = atomic_files::remove(&trial).and_then(|_| fs::create_new(&trial)).and_then(|mut file| {
        io::copy(&mut io::repeat(1).take(size_mib << 20), &mut file)?;
        file.sync_all()
    });
    atomic_files::remove(&trial).and(written).map_err(|error| {
        failed(format!("needs {size_mib} MiB to check its file system ({error}); free space in its pool"))
    })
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
    use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

    struct SmallVolume(tempfile::TempDir);

    impl Drop for SmallVolume {
        fn drop(&mut self) {
            let _was_not_mounted = unmount(self.0.path(), UnmountFlags::DETACH);
        }
    }

    #[tokio::test]
    async fn a_journal_is_replayed_only_when_the_volume_has_room() {
        if !rustix::process::geteuid().is_root() {
            assert!(std::env::var_os("CI").is_none(), "in CI this test must run: it needs root");
            return eprintln!("not run: mounting a small volume needs root");
        }
        let volume = SmallVolume(tempfile::tempdir().unwrap());
        mount("volume", volume.0.path(), "tmpfs", MountFlags::empty(), c"size=16m").unwrap();
        let [disk, blocks, filler] = ["vm.disk", "blocks", "filler"].map(|name| volume.0.path().join(name));
        let programs = PostgresPrograms::new(Path::new("/"), None);
        let run = async |tool: &str, options: &str, input: String| {
            let arguments = options.split(' ').map(str::to_string).chain([disk.display().to_string()]);
            programs.tool(tool, arguments).stdin(input.into_bytes()).output().await.unwrap();
        };
        let read = |block: u64, count: usize| {
            let mut bytes = vec![0; count * 4096];
            fs::open(&disk).unwrap().read_exact_at(&mut bytes, block * 4096).unwrap();
            bytes
        };
        fs::create_new(&disk).unwrap().set_len(1 << 30).unwrap();
        run("mke2fs", "-q -t ext4 -b 4096 -J size=4 -E lazy_itable_init=1,lazy_journal_init=1", String::new()).await;
        // The journal has the superblock without errors, and blocks that are still holes in the file.
        let committed = vec![7; 16 * 4096];
        fs::write(&blocks, [read(0, 1), committed.clone()].concat()).unwrap();
        let commands =
            format!("journal_open\njournal_write -b 0,70000-70015 {}\njournal_close\nssv state 3\n", blocks.display());
        run("debugfs", "-w -f -", commands).await;

        fs::write(&filler, vec![1; 16 << 20]).unwrap_err();
        let refusal = repair_after_errors(&programs, &disk).await;
        fs::remove_file(&filler).unwrap();
        repair_after_errors(&programs, &disk).await.unwrap();
        assert!(read(70_000, 16) == committed, "the journal is not replayed");
        assert!(refusal.unwrap_err().to_string().contains("free space in its pool"));
    }
}
