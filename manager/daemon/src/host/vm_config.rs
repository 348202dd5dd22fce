//! The table `[vm]` of `node.toml`: what the host's microVMs boot, and how.

use pgstead_replication::Accel;
use pgstead_replication::proc::check_kvm;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct VmTable {
    pub kernel: Option<PathBuf>,
    pub modules: Option<PathBuf>,
    pub accel: Option<Accel>,
}

impl VmTable {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The files themselves are not checked here: a missing kernel must not keep the daemon from starting.
    pub fn check(&self) -> Result<(), String> {
        match (&self.kernel, &self.modules) {
            (None, None) => Ok(()),
            (Some(kernel), Some(modules)) if kernel.is_absolute() && modules.is_absolute() => Ok(()),
            _ => Err("[vm] needs both kernel and modules or neither, each as an absolute path".to_string()),
        }
    }

    /// The kernel and its modules. By default guests run the same kernel as the host.
    pub fn kernel_and_modules(&self) -> (PathBuf, PathBuf) {
        let release = rustix::system::uname().release().to_string_lossy().into_owned();
        let of_host = (format!("/boot/vmlinuz-{release}").into(), Path::new("/lib/modules").join(release));
        self.kernel.clone().zip(self.modules.clone()).unwrap_or(of_host)
    }

    pub fn accel(&self) -> Accel {
        self.accel.unwrap_or(if check_kvm().is_ok() { Accel::Kvm } else { Accel::Tcg })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_needs_its_modules() {
        let check = |text: &str| toml::from_str::<VmTable>(text).unwrap().check();
        assert_eq!(check("accel = 'tcg'"), Ok(()));
        assert_eq!(check("kernel = '/k'\nmodules = '/m'"), Ok(()));
        for bad in ["kernel = '/k'", "modules = '/m'", "kernel = 'k'\nmodules = '/m'"] {
            assert!(check(bad).unwrap_err().contains("both kernel and modules"));
        }
    }
}
