//! The tables `[[pool]]` of `node.toml`, and their conversion to the configuration of a volume driver.

use pgstead_lvm::BadName;
use pgstead_types::Bytes;
use pgstead_types::storage::CLASS_DEFAULT;
use pgstead_volumes::{DirConfig, FileSystemKind, LvmConfig};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolConfig {
    pub name: String,
    pub driver: PoolDriver,
    /// The storage class, such as `nvme`, by which a cluster's spec selects pools. Several pools may share it. Default: `default`.
    #[serde(default)]
    pub class: Option<String>,
    /// For `dir`: the pool's directory. For `lvm`: the directory where volumes are mounted, by default under `data_dir`.
    #[serde(default)]
    pub path: Option<PathBuf>,
    /// For `lvm`: the volume group that contains `thin_pool`.
    #[serde(default)]
    pub volume_group: Option<String>,
    #[serde(default)]
    pub thin_pool: Option<String>,
    /// For `lvm`: files that back the volume group as loop devices, for trying LVM without a spare disk.
    #[serde(default)]
    pub loop_files: Vec<PathBuf>,
    /// For `lvm`: the file system of new volumes, `ext4` (the default) or `xfs`.
    #[serde(default)]
    pub file_system: Option<String>,
    /// For `lvm`: the virtual size of new thin volumes. Default: the size of the pool.
    #[serde(default)]
    pub volume_size_gib: Option<u64>,
    /// For `lvm`: whether new volumes are encrypted.
    #[serde(default)]
    pub encrypt: bool,
    /// For `lvm`: the directory for the keys of encrypted volumes. Default: under `data_dir`.
    #[serde(default)]
    pub key_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PoolDriver {
    Dir,
    Lvm,
}

/// A pool's validated configuration, in the form that its volume driver takes.
#[derive(Clone, Debug)]
pub enum Pool {
    Dir(DirConfig),
    Lvm(LvmConfig),
}

impl Pool {
    /// The directories and the volume group that this pool uses. Two pools that shared any of them would list each other's volumes.
    pub(super) fn locations(&self) -> Vec<String> {
        match self {
            Pool::Dir(dir) => vec![dir.path.display().to_string()],
            Pool::Lvm(lvm) => {
                let (mounts, keys) = (lvm.mounts.display(), lvm.keys.display());
                vec![mounts.to_string(), keys.to_string(), format!("volume group {}", lvm.group)]
            }
        }
    }
}

impl PoolConfig {
    pub fn class(&self) -> &str {
        self.class.as_deref().unwrap_or(CLASS_DEFAULT)
    }

    /// The directory with the keys of this pool's encrypted volumes.
    pub fn key_dir(&self, data_dir: &Path) -> PathBuf {
        self.key_dir.clone().unwrap_or_else(|| data_dir.join("volume-keys").join(&self.name))
    }

    /// Converts this section of `node.toml` to the volume driver's configuration. The error is one sentence for the operator.
    pub fn pool(&self, data_dir: &Path) -> Result<Pool, String> {
        let of = |text: String| format!("pool {}: {text}", self.name);
        match self.driver {
            PoolDriver::Dir => {
                let lvm_only = [
                    ("volume_group", self.volume_group.is_some()),
                    ("thin_pool", self.thin_pool.is_some()),
                    ("loop_files", !self.loop_files.is_empty()),
                    ("file_system", self.file_system.is_some()),
                    ("volume_size_gib", self.volume_size_gib.is_some()),
                    ("encrypt", self.encrypt),
                    ("key_dir", self.key_dir.is_some()),
                ];
                if let Some((key, _)) = lvm_only.iter().find(|(_, given)| *given) {
                    return Err(of(format!("{key} is for driver \"lvm\", and this one is \"dir\"; remove it")));
                }
                let path = self.path.clone().ok_or_else(|| of("driver \"dir\" needs path, the directory".into()))?;
                Ok(Pool::Dir(DirConfig::new(path)))
            }
            PoolDriver::Lvm => {
                let name = |key: &str, value: &Option<String>| {
                    value.clone().ok_or_else(|| of(format!("driver \"lvm\" needs {key}, a name as `lvs` shows it")))
                };
                let bad = |error: BadName| of(error.to_string());
                let size = self.volume_size_gib.map(|gib| gib.checked_mul(1 << 30).filter(|bytes| *bytes > 0));
                if self.key_dir.as_ref().is_some_and(|directory| !directory.is_absolute()) {
                    return Err(of("key_dir must be an absolute path".into()));
                }
                if size == Some(None) {
                    return Err(of("volume_size_gib must be at least 1".into()));
                }
                Ok(Pool::Lvm(LvmConfig {
                    group: name("volume_group", &self.volume_group)?.parse().map_err(bad)?,
                    pool: name("thin_pool", &self.thin_pool)?.parse().map_err(bad)?,
                    mounts: self.path.clone().unwrap_or_else(|| data_dir.join("volumes").join(&self.name)),
                    file_system: match &self.file_system {
                        None => FileSystemKind::default(),
                        Some(text) => text.parse().map_err(of)?,
                    },
                    loop_files: self.loop_files.clone(),
                    // The volume driver needs the node's id, which is not in `node.toml`. The code that opens the pool fills it in.
                    node: None,
                    size_default: size.flatten().map(Bytes),
                    encrypts: self.encrypt,
                    keys: self.key_dir(data_dir),
                }))
            }
        }
    }
}
