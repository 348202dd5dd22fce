//! Reads a thin pool's metadata, which maps blocks to thin volumes and which LVM's own commands cannot read. The metadata of an active pool
//! is read from a metadata snapshot. The kernel holds at most one per pool, until it is released.

use crate::client::{Lvm, LvmError};
use crate::program::{self, Run};
use crate::valid_names::{GroupName, LvPath};
use pgstead_types::Bytes;
use std::path::{Path, PathBuf};
use std::time::Duration;

impl Lvm {
    /// Writes LVM's metadata of a volume group to a file that `vgcfgrestore` can read.
    pub async fn back_up_group(&self, group: &GroupName, to: &Path) -> Result<(), LvmError> {
        self.run(group, self.change_answering_no("vgcfgbackup").arg("--file").arg(file_arg(to)?).arg(group.as_str()))
            .await
    }

    /// Returns the device-mapper name of the thin-pool target. Once the pool has thin volumes, that is the `-tpool` device below the pool's
    /// logical volume.
    pub async fn pool_device(&self, pool: &LvPath) -> Result<String, LvmError> {
        pool_device(pool).await
    }

    /// Returns whether the kernel holds a metadata snapshot of the thin pool.
    pub async fn holds_metadata(&self, pool: &LvPath) -> Result<bool, LvmError> {
        let device = pool_device(pool).await?;
        let said = dmsetup()?.args(["status", "--noflush"]).arg(device).output().await?.stdout;
        parse_held(&said).ok_or_else(|| LvmError::NoPoolStatus { pool: pool.clone(), said: one_line(&said) })
    }

    /// Takes a metadata snapshot. Until the snapshot is released, the thin pool frees no deleted blocks.
    pub async fn hold_metadata(&self, pool: &LvPath) -> Result<(), LvmError> {
        message(pool, "reserve_metadata_snap").await
    }

    pub async fn release_metadata(&self, pool: &LvPath) -> Result<(), LvmError> {
        message(pool, "release_metadata_snap").await
    }

    /// Writes the held metadata snapshot as XML that `thin_restore` can read. `thin_dump` is killed if the file exceeds `size_max`.
    pub async fn dump_metadata(
        &self,
        pool: &LvPath,
        to: &Path,
        size_max: Bytes,
        deadline: Duration,
    ) -> Result<(), LvmError> {
        let dump = find("thin_dump", "thin-provisioning-tools")?;
        // The device comes first, because `--metadata-snap` takes an optional value and would consume the next argument.
        let run = Run::new(find("prlimit", "util-linux")?)
            .arg(format!("--fsize={}", size_max.0))
            .arg(dump.to_string_lossy())
            .arg(metadata_device(pool).to_string_lossy())
            .args(["--metadata-snap", "-o"])
            .arg(file_arg(to)?);
        run.deadline(deadline).output().await?;
        Ok(())
    }
}

pub(crate) fn find(name: &'static str, package: &'static str) -> Result<PathBuf, LvmError> {
    program::find(name).ok_or(LvmError::NoTool { name, package })
}

fn dmsetup() -> Result<Run, LvmError> {
    Ok(Run::new(find("dmsetup", "dmsetup")?))
}

async fn message(pool: &LvPath, text: &str) -> Result<(), LvmError> {
    let device = pool_device(pool).await?;
    dmsetup()?.arg("message").arg(device).args(["0", text]).never_kill().output().await?;
    Ok(())
}

async fn pool_device(pool: &LvPath) -> Result<String, LvmError> {
    let name = mapper_name(pool);
    let names = [format!("{name}-tpool"), name];
    let found = tokio::task::spawn_blocking(move || names.into_iter().find(|name| is_thin_pool(name))).await;
    found.ok().flatten().ok_or_else(|| LvmError::NotActive { pool: pool.clone() })
}

/// Returns whether the named device is a thin-pool target. Reads sysfs, because `dmsetup` fails if any device disappears while it lists
/// them.
/// LVM ends the target's UUID with `-tpool`. The device that LVM stacks on top has the pool's name and another UUID suffix.
fn is_thin_pool(name: &str) -> bool {
    let Ok(devices) = std::fs::read_dir("/sys/block") else { return false };
    let read = |dir: &Path, what: &str| std::fs::read_to_string(dir.join("dm").join(what)).unwrap_or_default();
    let mut dirs = devices.flatten().map(|device| device.path());
    dirs.any(|dir| read(&dir, "name").trim_end() == name && read(&dir, "uuid").trim_end().ends_with("-tpool"))
}

fn mapper_name(pool: &LvPath) -> String {
    pool.device().file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Returns the path of the pool's metadata device, which exists while the thin pool is active.
pub(crate) fn metadata_device(pool: &LvPath) -> PathBuf {
    PathBuf::from(format!("{}_tmeta", pool.device().display()))
}

/// Parses the kernel's status line of a thin pool (thin-provisioning.rst, "Status"), such as
/// `0 4194304 thin-pool 1 14/4096 0/32768 - rw no_discard_passdown ...`. The dash means that no metadata snapshot is held.
fn parse_held(status: &str) -> Option<bool> {
    let mut fields = status.split_whitespace().skip_while(|field| *field != "thin-pool").skip(4);
    Some(fields.next()? != "-")
}

fn one_line(said: &str) -> String {
    said.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(200).collect()
}

/// Checks a file path for LVM's command line. `%` is refused because LVM replaces `%s` with the volume group's name.
fn file_arg(path: &Path) -> Result<String, LvmError> {
    let fits =
        |text: &&str| Path::new(text).is_absolute() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'%');
    path.to_str().filter(fits).map(str::to_string).ok_or_else(|| LvmError::BadPath { path: path.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_says_whether_metadata_is_held() {
        let line = |held: &str| {
            format!("0 4194304 thin-pool 1 14/4096 0/32768 {held} rw no_discard_passdown error_if_no_space - 1024")
        };
        assert_eq!(parse_held(&line("-")), Some(false));
        assert_eq!(parse_held(&line("117")), Some(true));
        assert_eq!(parse_held("0 4194304 thin-pool Fail"), None);
        assert_eq!(parse_held("0 4194304 linear"), None);
    }

    #[test]
    fn devices_below_a_pool_have_its_name_with_doubled_dashes() {
        let pool = LvPath { group: "pgs-nvme".parse().unwrap(), name: "pool".parse().unwrap() };
        assert_eq!(mapper_name(&pool), "pgs--nvme-pool");
        assert_eq!(metadata_device(&pool), Path::new("/dev/mapper/pgs--nvme-pool_tmeta"));
    }

    #[test]
    fn a_file_that_lvm_would_rename_is_refused() {
        assert_eq!(file_arg(Path::new("/var/lib/pgstead/group.vg")).unwrap(), "/var/lib/pgstead/group.vg");
        for bad in ["group.vg", "/var/%s/group.vg", "/var/a b"] {
            assert!(file_arg(Path::new(bad)).is_err(), "{bad}");
        }
    }
}
