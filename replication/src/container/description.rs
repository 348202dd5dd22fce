//! Describes a container. The description reaches the process that enters it as one JSON argument.

use crate::user::RunAs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Where the programs of a container come from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Container {
    /// The pgstead binary, whose command `enter` runs a program inside.
    pub launcher: PathBuf,
    /// Without an image, the container has the host's `/usr`, and these directories with installations of Postgres.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub installations: Vec<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageRoot>,
    /// The container of a microVM's monitor may use `/dev/kvm`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_kvm: bool,
}

/// An unpacked image on this host.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ImageRoot {
    pub directory: PathBuf,
    /// They are set only after the process has given up root.
    pub variables: BTreeMap<String, String>,
}

/// Everything that one process needs to enter a container.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Confinement {
    pub container: Container,
    pub user: RunAs,
    /// The directories that the user can write to. They have the same paths as on the host.
    pub writable: Vec<PathBuf>,
    /// For `pg_upgrade`: the old version's image. It appears at [`Confinement::OLD_IMAGE`], and supplies the libraries that the new one lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_image: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_directory: Option<PathBuf>,
}

impl Confinement {
    pub const OLD_IMAGE: &str = "/.old";
    /// The container's name for its user.
    pub const USER_NAME: &str = "postgres";

    pub fn variables(&self) -> BTreeMap<String, String> {
        self.container.image.as_ref().map(|image| image.variables.clone()).unwrap_or_default()
    }

    pub fn as_argument(&self) -> String {
        serde_json::to_string(self).expect("the paths come from TOML and JSON, so they are UTF-8")
    }
}

/// `path` with `root` in the place of `/`.
pub(crate) fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}
