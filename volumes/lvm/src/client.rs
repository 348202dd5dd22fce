//! Runs LVM's commands. Changes to one volume group run one at a time. Reports do not wait for changes.

use crate::logical_volume::{self, LogicalVolume};
use crate::physical_volume::{self, PhysicalVolume};
use crate::program::{self, ProgramError, Run};
use crate::report::BadReport;
use crate::valid_names::{GroupName, LvName, LvPath, Tag};
use crate::volume_group::{self, VolumeGroup};
use pgstead_types::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Mutex as AsyncMutex;

/// How long the caller waits for an LVM command that changes something. After that the command keeps running in the background.
const CHANGE_DEADLINE: Duration = Duration::from_secs(600);
/// Older LVM versions have not been tested. Debian 11 has 2.03.11.
const VERSION_MIN: Version = Version { major: 2, minor: 3, patch: 11 };

#[derive(Debug, thiserror::Error)]
pub enum LvmError {
    #[error("there is no program `lvm` on this host; install LVM2 (Debian: lvm2 and thin-provisioning-tools)")]
    NoProgram,
    #[error("LVM on this host is {found}, expected {VERSION_MIN} or newer")]
    TooOld { found: Version },
    #[error("`lvm version` printed {said:?}, expected a line with its version")]
    NoVersion { said: String },
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Report(#[from] BadReport),
    #[error("there are {} volume groups named {group} ({}); rename all but one by its UUID with vgrename", uuids.len(), uuids.join(", "))]
    Ambiguous { group: GroupName, uuids: Vec<String> },
    #[error("{} is not a path that LVM accepts; expected an absolute path of ASCII characters, without spaces or %", path.display())]
    BadPath { path: PathBuf },
    #[error("there is no program `{name}` on this host; install it (Debian: {package})")]
    NoTool { name: &'static str, package: &'static str },
    #[error(
        "the thin pool {pool} is not active, so its metadata cannot be read; activate it with `lvchange -ay {pool}`"
    )]
    NotActive { pool: LvPath },
    #[error("the kernel reported {said:?} for the thin pool {pool}, expected its usage; the pool may have failed")]
    NoPoolStatus { pool: LvPath, said: String },
    #[error(
        "a metadata snapshot of the thin pool {pool} is already held, for example by a metadata backup; try again \
         when that has finished"
    )]
    AlreadyHeld { pool: LvPath },
    #[error("{earlier} and {later} are not thin volumes of one pool; expected two thin volumes in the same pool")]
    NotComparable { earlier: LvPath, later: LvPath },
    #[error("`thin_delta` printed invalid output: {why}; expected a complete list of ranges, in order")]
    BadDelta { why: String },
    #[error("the task that compared two volumes was stopped before it finished")]
    Stopped(#[source] tokio::task::JoinError),
}

/// LVM's version, such as 2.03.16.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Version {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}
impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:02}.{}", self.major, self.minor, self.patch)
    }
}
impl FromStr for Version {
    type Err = ();
    /// Parses the output of `lvm version`.
    fn from_str(said: &str) -> Result<Self, ()> {
        let line = said.lines().find_map(|line| line.trim().strip_prefix("LVM version:")).ok_or(())?;
        let number = line.trim().split(['(', ' ']).next().ok_or(())?;
        let mut parts = number.split('.').map(|part| part.parse::<u32>().map_err(|_| ()));
        let mut next = || parts.next().unwrap_or(Err(()));
        Ok(Self { major: next()?, minor: next()?, patch: next()? })
    }
}

/// A request to create a thin pool. LVM rounds the sizes up to whole extents.
#[derive(Clone, Debug)]
pub struct NewThinPool {
    pub path: LvPath,
    pub data: Bytes,
    pub metadata: Bytes,
    pub chunk: Bytes,
    pub tags: BTreeSet<Tag>,
    /// With `None`, LVM chooses among all free extents of the volume group.
    pub within: Option<Extents>,
}

/// Ranges of physical extents on one device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Extents {
    pub device: PathBuf,
    pub ranges: Vec<RangeInclusive<u64>>,
}

impl Extents {
    /// Formats the extents as lvcreate(8) takes them, such as `/dev/nvme1n1:0-99:200-209`.
    fn argument(&self) -> Result<String, LvmError> {
        let mut words = device_args(std::slice::from_ref(&self.device))?;
        words.extend(self.ranges.iter().map(|range| format!("{}-{}", range.start(), range.end())));
        Ok(words.join(":"))
    }
}

/// A request to create a thin volume.
#[derive(Clone, Debug)]
pub struct NewThinVolume {
    pub pool: LvPath,
    pub name: LvName,
    pub size: Bytes,
    pub tags: BTreeSet<Tag>,
}

/// A request to create a linear logical volume, whose extents are all allocated at creation.
#[derive(Clone, Debug)]
pub struct NewPlainVolume {
    pub path: LvPath,
    pub size: Bytes,
    pub tags: BTreeSet<Tag>,
}

/// A request for a thin snapshot. The snapshot does not inherit the tags of its origin.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub of: LvPath,
    pub name: LvName,
    pub tags: BTreeSet<Tag>,
    pub use_as: SnapshotUse,
}

/// Whether a thin snapshot is kept read-only or used as a writable volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotUse {
    /// The snapshot is read-only and inactive, also after a reboot.
    Kept,
    /// The snapshot is an ordinary writable volume, and is active after its creation.
    Written,
}

/// The `lvm` program of this host. Cloning is cheap, and all clones share the locks of the volume groups.
#[derive(Clone, Debug)]
pub struct Lvm {
    program: PathBuf,
    version: Version,
    /// One lock for each volume group that this process has changed.
    groups: Arc<Mutex<BTreeMap<GroupName, Arc<AsyncMutex<()>>>>>,
}

impl Lvm {
    /// Finds the `lvm` program and checks its version.
    pub async fn find() -> Result<Self, LvmError> {
        let program = program::find("lvm").ok_or(LvmError::NoProgram)?;
        let said = Run::new(&program).arg("version").output().await?.stdout;
        let found: Version =
            said.parse().map_err(|()| LvmError::NoVersion { said: said.chars().take(200).collect() })?;
        if found < VERSION_MIN {
            return Err(LvmError::TooOld { found });
        }
        Ok(Self { program, version: found, groups: Arc::default() })
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// Lists the volume groups that this host sees.
    pub async fn groups(&self) -> Result<Vec<VolumeGroup>, LvmError> {
        Ok(VolumeGroup::read_all(&self.report("vgs", volume_group::COLUMNS, &[]).await?)?)
    }

    /// Returns the volume group with this name, if it exists.
    pub async fn group(&self, name: &GroupName) -> Result<Option<VolumeGroup>, LvmError> {
        // Ask for this volume group only. A report of all groups waits for each group's lock, and an activation can hold one for minutes.
        match self.report("vgs", volume_group::COLUMNS, &[name.as_str()]).await {
            Ok(text) => {
                if let Some(found) = VolumeGroup::read_all(&text)?.pop() {
                    return Ok(Some(found));
                }
            }
            // `vgs` fails in the same way for a missing volume group and for two groups with one name. The full list tells them apart.
            Err(LvmError::Program(ProgramError::Failed { .. })) => {}
            Err(error) => return Err(error),
        }
        let mut found = self.groups().await?;
        found.retain(|group| group.name == *name);
        if found.len() > 1 {
            let uuids = found.into_iter().map(|group| group.uuid).collect();
            return Err(LvmError::Ambiguous { group: name.clone(), uuids });
        }
        Ok(found.pop())
    }

    /// Lists the logical volumes of a volume group, except hidden sub-volumes.
    pub async fn volumes(&self, group: &GroupName) -> Result<Vec<LogicalVolume>, LvmError> {
        match self.report("lvs", logical_volume::COLUMNS, &[group.as_str()]).await {
            Ok(text) => Ok(LogicalVolume::read_all(&text)?),
            // LVM skips a name that two volume groups share. Report that ambiguity if it is the cause.
            Err(error) => Err(self.group(group).await.err().unwrap_or(error)),
        }
    }

    /// Returns the logical volume with this name, if it exists.
    pub async fn volume(&self, path: &LvPath) -> Result<Option<LogicalVolume>, LvmError> {
        Ok(self.volumes(&path.group).await?.into_iter().find(|volume| volume.name == path.name))
    }

    /// Lists all physical volumes, including missing ones.
    pub async fn devices(&self) -> Result<Vec<PhysicalVolume>, LvmError> {
        Ok(PhysicalVolume::read_all(&self.report("pvs", physical_volume::COLUMNS, &[]).await?)?)
    }

    pub(crate) async fn report(&self, command: &str, columns: &str, of: &[&str]) -> Result<String, LvmError> {
        self.report_with_settings("", command, columns, of).await
    }

    /// Runs a report. `settings` overrides `lvm.conf` for this report only.
    pub(crate) async fn report_with_settings(
        &self,
        settings: &str,
        command: &str,
        columns: &str,
        of: &[&str],
    ) -> Result<String, LvmError> {
        // The host's `lvm.conf` may set another list separator.
        let settings = format!("report {{ list_item_separator=\",\" }} {settings}");
        let options = ["--reportformat", "json", "--units", "b", "--nosuffix", "-o", columns];
        let run = self.read_only_command(command).args(["--config", settings.trim_end()]).args(options);
        Ok(run.args(of.iter().copied()).output().await?.stdout)
    }

    /// Starts building an LVM command that changes nothing.
    pub(crate) fn read_only_command(&self, command: &str) -> Run {
        Run::new(&self.program).arg(command)
    }

    /// Creates a volume group on empty devices. LVM refuses a device that is in use or has a signature.
    pub async fn create_group(
        &self,
        name: &GroupName,
        devices: &[PathBuf],
        tags: &BTreeSet<Tag>,
    ) -> Result<(), LvmError> {
        let command =
            self.change_answering_no("vgcreate").args(add_tags(tags)).arg(name.as_str()).args(device_args(devices)?);
        self.run(name, command).await
    }

    /// Adds a tag to a volume group. Adding an existing tag changes nothing.
    pub async fn tag_group(&self, name: &GroupName, tag: &Tag) -> Result<(), LvmError> {
        self.run(name, self.change("vgchange").args(add_tags(&[tag.clone()].into())).arg(name.as_str())).await
    }

    /// Removes a volume group with all its logical volumes. LVM refuses while any of the volumes is in use.
    pub async fn remove_group(&self, name: &GroupName) -> Result<(), LvmError> {
        self.run(name, self.change("vgremove").arg(name.as_str())).await
    }

    /// Runs `pvremove` on the given devices that have an LVM label and are in no volume group. The command runs under the lock of
    /// `former_group`.
    pub async fn clear_devices(&self, devices: &[PathBuf], former_group: &GroupName) -> Result<(), LvmError> {
        let is_asked = |path: &PathBuf| devices.contains(&fs::canonicalize(path).unwrap_or_else(|_| path.clone()));
        let all = self.devices().await?.into_iter().filter(|device| device.is_free);
        let labelled: Vec<PathBuf> = all.filter_map(|device| device.device).filter(is_asked).collect();
        if labelled.is_empty() {
            return Ok(());
        }
        self.run(former_group, self.change_answering_no("pvremove").args(device_args(&labelled)?)).await
    }

    /// Creates a thin pool that fails writes at once when it is full. By default LVM queues such writes for a minute and then fails them.
    pub async fn create_thin_pool(&self, new: &NewThinPool) -> Result<(), LvmError> {
        let create = self
            .change("lvcreate")
            .args(["--type", "thin-pool", "--size"])
            .arg(size(new.data))
            .args(["--poolmetadatasize".to_string(), size(new.metadata), "--chunksize".to_string(), size(new.chunk)])
            // The host's `lvm.conf` may turn zeroing off for new pools.
            .args(["--zero", "y"])
            // Only `lvchange` has the option `--errorwhenfull`, so `lvcreate` gets the setting through `--config`.
            .args(["--config", "activation { error_when_full=1 }", "--discards", "passdown", "--name"])
            .arg(new.path.name.as_str())
            .args(add_tags(&new.tags))
            .arg(new.path.group.as_str())
            .args(new.within.as_ref().map(Extents::argument).transpose()?);
        self.run(&new.path.group, create).await
    }

    /// Makes an existing thin pool zero each chunk that it gives to a volume. Chunks that are already allocated are not changed.
    pub async fn set_zeroing(&self, pool: &LvPath) -> Result<(), LvmError> {
        self.run(&pool.group, self.change("lvchange").args(["--zero", "y"]).arg(pool.to_string())).await
    }

    /// Makes an existing thin pool fail writes at once when it is full, also if pgstead did not create the pool.
    pub async fn set_error_when_full(&self, pool: &LvPath) -> Result<(), LvmError> {
        self.run(&pool.group, self.change("lvchange").args(["--errorwhenfull", "y"]).arg(pool.to_string())).await
    }

    /// Extends a thin pool's metadata volume to the size `to`.
    pub async fn extend_metadata(&self, pool: &LvPath, to: Bytes) -> Result<(), LvmError> {
        let extend = self.change("lvextend").arg("--poolmetadatasize").arg(size(to)).arg(pool.to_string());
        self.run(&pool.group, extend).await
    }

    /// Creates an inactive linear volume. Its extents are not zeroed and keep their old contents.
    pub async fn create_plain_volume(&self, new: &NewPlainVolume) -> Result<(), LvmError> {
        let uninitialised = ["--type", "linear", "--activate", "n", "--zero", "n", "--wipesignatures", "n", "--size"];
        let create = self.change("lvcreate").args(uninitialised).arg(size(new.size)).arg("--name");
        let create = create.arg(new.path.name.as_str()).args(add_tags(&new.tags)).arg(new.path.group.as_str());
        self.run(&new.path.group, create).await
    }

    /// Creates a thin volume, which is active afterwards.
    pub async fn create_thin_volume(&self, new: &NewThinVolume) -> Result<(), LvmError> {
        let create = self
            .change("lvcreate")
            .args(["--type", "thin", "--virtualsize"])
            .arg(size(new.size))
            .arg("--name")
            .arg(new.name.as_str())
            .args(add_tags(&new.tags))
            .arg(new.pool.to_string());
        self.run(&new.pool.group, create).await
    }

    /// Takes a thin snapshot of a volume.
    pub async fn snapshot(&self, snapshot: &Snapshot) -> Result<(), LvmError> {
        // At boot, LVM activates every volume that lacks the activation skip flag.
        let use_as = match snapshot.use_as {
            SnapshotUse::Kept => ["--activate", "n", "--setactivationskip", "y", "--permission", "r"],
            SnapshotUse::Written => ["--activate", "y", "--setactivationskip", "n", "--permission", "rw"],
        };
        let create = self
            .change("lvcreate")
            .arg("--snapshot")
            .args(use_as)
            .arg("--name")
            .arg(snapshot.name.as_str())
            .args(add_tags(&snapshot.tags))
            .arg(snapshot.of.to_string());
        self.run(&snapshot.of.group, create).await
    }

    /// Extends a logical volume, or a thin pool's data, to the size `to`.
    pub async fn extend(&self, path: &LvPath, to: Bytes) -> Result<(), LvmError> {
        self.run(&path.group, self.change("lvextend").arg("--size").arg(size(to)).arg(path.to_string())).await
    }

    /// Sets the permission of a read-only snapshot, so that something other than its data, such as its LUKS header, can be changed.
    pub async fn set_writable(&self, path: &LvPath, writable: bool) -> Result<(), LvmError> {
        let permission = if writable { "rw" } else { "r" };
        let change = self.change("lvchange").args(["--permission", permission]).arg(path.to_string());
        self.run(&path.group, change).await
    }

    /// Renames a logical volume atomically: a report shows either the old name or the new name.
    pub async fn rename(&self, path: &LvPath, to: &LvName) -> Result<(), LvmError> {
        let rename = self.change("lvrename").arg(path.group.as_str()).arg(path.name.as_str()).arg(to.as_str());
        self.run(&path.group, rename).await
    }

    /// Adds and removes tags in one atomic change of LVM's metadata.
    pub async fn change_tags(
        &self,
        path: &LvPath,
        add: &BTreeSet<Tag>,
        remove: &BTreeSet<Tag>,
    ) -> Result<(), LvmError> {
        let remove = remove.iter().flat_map(|tag| ["--deltag".to_string(), tag.to_string()]);
        let change = self.change("lvchange").args(add_tags(add)).args(remove).arg(path.to_string());
        self.run(&path.group, change).await
    }

    /// Removes a logical volume and its data. LVM refuses while the device is open.
    pub async fn remove(&self, path: &LvPath) -> Result<(), LvmError> {
        self.run(&path.group, self.change("lvremove").arg(path.to_string())).await
    }

    /// Starts building a command that answers LVM's prompts with yes (`-y`). No operator can be asked, and the caller has already checked
    /// the change.
    pub(crate) fn change(&self, command: &str) -> Run {
        self.change_answering_no(command).arg("-y")
    }
    /// Starts building a command that answers LVM's prompts with no, such as the prompt to wipe an existing signature.
    pub(crate) fn change_answering_no(&self, command: &str) -> Run {
        // The deadline is long because the first activation after a crash reads all of a thin pool's metadata.
        Run::new(&self.program).args([command, "--quiet"]).never_kill().deadline(CHANGE_DEADLINE)
    }

    pub(crate) async fn run(&self, group: &GroupName, command: Run) -> Result<(), LvmError> {
        let lock = {
            // The mutex guards only a map of locks, so a panic in another thread cannot leave the map inconsistent.
            let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(groups.entry(group.clone()).or_default())
        };
        let _guard = lock.lock().await;
        command.output().await?;
        Ok(())
    }
}

/// Formats a size for LVM, rounded up to whole sectors. LVM refuses a partial sector, and itself rounds up to whole extents.
fn size(bytes: Bytes) -> String {
    const SECTOR: u64 = 512;
    format!("{}b", bytes.0.div_ceil(SECTOR).saturating_mul(SECTOR).min(u64::MAX - SECTOR + 1))
}

fn add_tags(tags: &BTreeSet<Tag>) -> Vec<String> {
    tags.iter().flat_map(|tag| ["--addtag".to_string(), tag.to_string()]).collect()
}

fn device_args(devices: &[PathBuf]) -> Result<Vec<String>, LvmError> {
    let text = |path: &PathBuf| {
        let fits = |text: &&str| Path::new(text).is_absolute() && text.bytes().all(|byte| byte.is_ascii_graphic());
        path.to_str().filter(fits).map(str::to_string).ok_or_else(|| LvmError::BadPath { path: path.clone() })
    };
    devices.iter().map(text).collect()
}

/// A fake `lvm` program, to test which commands are run and how their output is parsed.
#[cfg(test)]
pub(crate) mod fake {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    /// A shell script that replaces `lvm`. The script is deleted when this value is dropped.
    pub struct Fake {
        lvm: Lvm,
        dir: tempfile::TempDir,
    }
    impl std::ops::Deref for Fake {
        type Target = Lvm;
        fn deref(&self) -> &Lvm {
            &self.lvm
        }
    }
    impl Fake {
        /// Returns the arguments with which the fake `lvm` program was called, one line per call.
        pub fn runs(&self) -> Vec<String> {
            let text = fs::read_to_string(self.dir.path().join("runs")).unwrap_or_default();
            text.lines().map(str::to_string).collect()
        }
    }

    /// Creates a fake `lvm` that runs the shell script `answer`.
    pub fn lvm(answer: &str) -> Fake {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("lvm");
        fs::write(&program, format!("#!/bin/sh\necho \"$*\" >>{}/runs\n{answer}\n", dir.path().display())).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        Fake { lvm: Lvm { program, version: VERSION_MIN, groups: Arc::default() }, dir }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_volume_groups_are_listed_only_if_the_named_one_is_not_found() {
        let row =
            r#"{"vg_name":"nvme","vg_uuid":"u","vg_attr":"wz--n-","vg_size":"8","vg_free":"8","vg_extent_size":"4"}"#;
        let lvm = fake::lvm(&format!(
            r#"case "$*" in *" nvme") echo '{{"report":[{{"vg":[{row}]}}]}}' ;; *" none") exit 5 ;; *) echo '{{"report":[{{"vg":[{row}]}}]}}' ;; esac"#
        ));
        let found = lvm.group(&"nvme".parse().unwrap()).await.unwrap();
        assert_eq!(found.map(|group| group.name.to_string()).as_deref(), Some("nvme"));
        assert_eq!(lvm.runs().len(), 1, "{:?}", lvm.runs());
        assert_eq!(lvm.group(&"none".parse().unwrap()).await.unwrap(), None);
        assert_eq!(lvm.runs().len(), 3, "{:?}", lvm.runs());
    }

    #[tokio::test]
    async fn a_read_only_snapshot_gets_the_activation_skip_flag() {
        let lvm = fake::lvm("");
        for (use_as, skips) in [(SnapshotUse::Kept, "y"), (SnapshotUse::Written, "n")] {
            let of = LvPath { group: "nvme".parse().unwrap(), name: "vol-1".parse().unwrap() };
            let asked = Snapshot { of, name: "snap-1".parse().unwrap(), tags: BTreeSet::new(), use_as };
            lvm.snapshot(&asked).await.unwrap();
            let run = lvm.runs().pop().unwrap();
            assert!(run.contains(&format!("--setactivationskip {skips} ")), "{run}");
        }
    }

    #[tokio::test]
    async fn a_thin_pool_is_created_with_zeroing_and_within_the_given_extents() {
        let lvm = fake::lvm("");
        let pool = NewThinPool {
            path: LvPath { group: "nvme".parse().unwrap(), name: "pool".parse().unwrap() },
            data: Bytes(400 << 20),
            metadata: Bytes(16 << 20),
            chunk: Bytes(64 << 10),
            tags: BTreeSet::new(),
            within: Some(Extents { device: "/dev/nvme1n1".into(), ranges: vec![0..=102, 200..=207] }),
        };
        lvm.create_thin_pool(&pool).await.unwrap();
        let run = lvm.runs().pop().unwrap();
        assert!(run.contains(" --zero y ") && run.ends_with(" nvme /dev/nvme1n1:0-102:200-207"), "{run}");
    }

    #[test]
    fn versions_are_read_and_compared() {
        let old: Version = include_str!("../tests/reports/2.03.16/version.txt").parse().unwrap();
        let new: Version = include_str!("../tests/reports/2.03.31/version.txt").parse().unwrap();
        assert_eq!((old.to_string().as_str(), new.to_string().as_str()), ("2.03.16", "2.03.31"));
        assert!(VERSION_MIN < old && old < new);
        assert!("nonsense".parse::<Version>().is_err());
        assert!("LVM version: 2".parse::<Version>().is_err());
    }

    #[test]
    fn sizes_are_whole_sectors_and_never_less_than_asked_for() {
        for (asked, said) in [(0, "0b"), (1, "512b"), (512, "512b"), (5_368_709_096, "5368709120b")] {
            assert_eq!(size(Bytes(asked)), said);
        }
        assert_eq!(size(Bytes(u64::MAX)), "18446744073709551104b");
    }

    #[test]
    fn devices_are_absolute_paths_without_blanks() {
        assert_eq!(device_args(&["/dev/nvme1n1".into()]).unwrap(), ["/dev/nvme1n1"]);
        for bad in ["nvme1n1", "-f", "/dev/a b", ""] {
            assert!(device_args(&[bad.into()]).is_err(), "{bad:?}");
        }
    }
}
