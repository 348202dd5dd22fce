//! The profile: a file with a deployment's servers, CA and an access token, which only its owner may read.

use pgstead_types::Secret;
use serde::{Deserialize, Serialize};
use std::io::{Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The servers of one deployment, its CA and an access token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    /// `https://host:port`, tried in turn.
    pub servers: Vec<String>,
    /// The servers that the deployment last named, which are tried after `servers`. [`Profile::learn`] writes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named: Vec<String>,
    /// The deployment's CAs, and those that the user has added; no other is trusted.
    pub ca_pem: String,
    pub token: Secret,
}

#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error(
        "there is no profile at {}; expected the file that `pgstead init` writes: copy it there with mode 600, or name \
         it with --profile or PGSTEAD_PROFILE. On a host of the deployment, run the command as root; `pgstead access recover` gives that host a profile",
        .0.display()
    )]
    Missing(PathBuf),
    #[error("no home directory is known (HOME is not set); name the profile with --profile or PGSTEAD_PROFILE")]
    NoHome,
    #[error(
        "the profile {} has mode {mode:03o} and can be read by others, but it holds a token; expected 600: run \
         chmod 600 {}",
        path.display(), path.display()
    )]
    Exposed { path: PathBuf, mode: u32 },
    #[error("the profile {} cannot be read or written: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error(
        "the profile {} is not valid: {why}; expected {{\"servers\": [\"https://host:port\"], \"ca_pem\": ..., \
         \"token\": ...}} as `pgstead init` writes it",
        path.display()
    )]
    Bad { path: PathBuf, why: String },
}

impl Profile {
    /// The profile's path: `given` (from `--profile` or `PGSTEAD_PROFILE`), or the default.
    pub fn path(given: Option<&Path>) -> Result<PathBuf, ProfileError> {
        if let Some(path) = given {
            return Ok(path.to_path_buf());
        }
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty()).ok_or(ProfileError::NoHome)?;
        Ok(Path::new(&home).join(".config/pgstead/profile.json"))
    }

    pub fn load(path: &Path) -> Result<Self, ProfileError> {
        let io = |source| ProfileError::Io { path: path.to_path_buf(), source };
        let mut file = std::fs::File::open(path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => ProfileError::Missing(path.to_path_buf()),
            _ => io(error),
        })?;
        // Check the mode of the opened file, so that the checked file is the one that is read.
        let mode = file.metadata().map_err(io)?.mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(ProfileError::Exposed { path: path.to_path_buf(), mode });
        }
        let mut text = String::new();
        file.read_to_string(&mut text).map_err(io)?;
        let bad = |why: String| ProfileError::Bad { path: path.to_path_buf(), why };
        let profile: Self = serde_json::from_str(&text).map_err(|error| bad(error.to_string()))?;
        if profile.servers.is_empty() {
            return Err(bad("servers is empty".to_string()));
        }
        Ok(profile)
    }

    /// Saves the servers that the deployment has named, and its CAs. Commands then still work when the configured servers
    /// or the old CA are gone. It writes nothing if both are unchanged, or if another user owns the profile.
    pub fn learn(&self, path: &Path, named: Vec<String>, ca_pem: String) -> Result<(), ProfileError> {
        let named = if named.is_empty() { self.named.clone() } else { named };
        if named == self.named && ca_pem == self.ca_pem {
            return Ok(());
        }
        let io = |source| ProfileError::Io { path: path.to_path_buf(), source };
        // Write to the target of a symbolic link, so that the link stays.
        let path = path.canonicalize().map_err(io)?;
        let mine = std::fs::metadata(&path).map_err(io)?.uid() == rustix::process::geteuid().as_raw();
        // A command may have run for days, and this be the profile of another deployment by now.
        match mine && Self::load(&path)? == *self {
            true => Self { named, ca_pem, ..self.clone() }.save(&path),
            false => Ok(()),
        }
    }

    /// Writes it whole or not at all, with mode 600.
    pub fn save(&self, path: &Path) -> Result<(), ProfileError> {
        let io = |source| ProfileError::Io { path: path.to_path_buf(), source };
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(io)?;
        }
        let mut beside = path.as_os_str().to_owned();
        // Commands run side by side.
        beside.push(format!(".{}.new", std::process::id()));
        let beside = PathBuf::from(beside);
        let stale = std::fs::remove_file(&beside);
        if let Err(error) = stale
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(io(error));
        }
        let mut file =
            std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&beside).map_err(io)?;
        let mut text = serde_json::to_vec_pretty(self).expect("a profile is plain text");
        text.push(b'\n');
        let written = file.write_all(&text).and_then(|()| file.sync_all());
        written.and_then(|()| std::fs::rename(&beside, path)).map_err(|error| {
            // Remove the temporary file, because it holds the token. The original error is the one to report.
            let _ = std::fs::remove_file(&beside);
            io(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn profile() -> Profile {
        Profile {
            servers: vec!["https://a:7480".into()],
            named: Vec::new(),
            ca_pem: "x".into(),
            token: Secret::new("t"),
        }
    }

    #[test]
    fn a_profile_is_written_for_its_owner_alone_and_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/profile.json");
        profile().save(&path).unwrap();
        profile().save(&path).expect("saving again replaces it");
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(Profile::load(&path).unwrap(), profile());
    }

    #[test]
    fn what_a_deployment_names_is_kept_behind_a_link_as_well() {
        let folder = tempfile::tempdir().unwrap();
        let (path, link) = (folder.path().join("profile.json"), folder.path().join("link.json"));
        profile().save(&path).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let named = vec!["https://a:7480".to_string(), "https://b:7480".to_string()];
        profile().learn(&link, named.clone(), "y".into()).unwrap();
        assert!(link.is_symlink());
        let kept = Profile::load(&path).unwrap();
        assert_eq!(kept, Profile { named, ca_pem: "y".into(), ..profile() });
        kept.learn(&link, Vec::new(), "y".into()).unwrap();
        profile().learn(&link, vec!["https://c:7480".to_string()], "z".into()).unwrap();
        assert_eq!(Profile::load(&path).unwrap(), kept, "an old node names none, and others have changed it meanwhile");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_profile_that_others_can_read_is_refused_with_the_cure() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("profile.json");
        profile().save(&path).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        let error = Profile::load(&path).unwrap_err().to_string();
        assert!(error.contains("640") && error.contains("chmod 600"), "{error}");
    }

    #[test]
    fn a_missing_or_wrong_profile_says_what_was_expected() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("profile.json");
        assert!(Profile::load(&path).unwrap_err().to_string().contains("--profile"));
        std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path).unwrap();
        assert!(Profile::load(&path).unwrap_err().to_string().contains("servers"));
    }
}
