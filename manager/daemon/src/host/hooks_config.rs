//! The table `[hooks]` of `node.toml`.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HooksConfig {
    /// The directory with the programs `role-change` and `pre-stop`. It need not exist.
    pub directory: PathBuf,
}

impl Default for HooksConfig {
    fn default() -> Self {
        Self { directory: "/etc/pgstead/hooks".into() }
    }
}

impl HooksConfig {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.directory.is_absolute() {
            return Ok(());
        }
        Err(format!("directory = {:?} in [hooks] must be an absolute path, such as /etc/pgstead/hooks", self.directory))
    }
}
