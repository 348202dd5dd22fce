//! An access key from a file on this host. The file is read for each request, so another program can renew the key.
//!
//! The file may instead have the one setting `credential_process`, as in the configuration of AWS. That command prints the key.
//! The API names the file, so a daemon accepts only files that the host's administrator has put beside its `node.toml`.

use super::command::output_of;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use pgstead_types::backups::{Credentials, Moment};
use pgstead_types::{Secret, Tick, WallTime};
use rustix::fs::{Mode, OFlags};
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

const FILE_BYTES_MAX: u64 = 64 << 10;
/// A command runs again after half of its key's remaining life, within these bounds. The upper one replaces a revoked key.
const RENEW_AFTER_MIN: Duration = Duration::from_secs(1);
const RENEW_AFTER_MAX: Duration = Duration::from_mins(5);
/// After a failed renewal, while the old key is still valid.
const RETRY_AFTER: Duration = Duration::from_secs(30);

type Slot = Arc<tokio::sync::Mutex<Option<Printed>>>;

/// By file. It outlives the clients, because every task opens the repository anew. Only files that name a command get an entry.
static PRINTED: Mutex<BTreeMap<PathBuf, Slot>> = Mutex::new(BTreeMap::new());

/// Unset in commands that run without a daemon: their user names the file, and has every right that they have.
static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// From now on this process takes keys only from files directly in `directory`, an absolute path.
///
/// A file's owner and mode prove too little. Any key of root's could be sent to the caller's endpoint, and `/proc` has files
/// of root's whose content another user chooses.
pub fn confine_host_keys(directory: PathBuf) {
    DIRECTORY.get_or_init(|| directory);
}

fn check_directory(path: &Path, allowed: &Path) -> Result<(), String> {
    match path.file_name().is_some() && path.parent() == Some(allowed) {
        true => Ok(()),
        false => Err(format!("expected a file in the directory of node.toml; move it to {}", allowed.display())),
    }
}

struct Printed {
    command: String,
    key: Key,
    renew_at: Tick,
}

struct Key {
    credential: Arc<AwsCredential>,
    expires: Option<Moment>,
}

#[derive(Debug, thiserror::Error)]
#[error("the credentials file {path} on this host cannot be used: {why}")]
pub struct NoKey {
    path: PathBuf,
    why: String,
}

#[derive(Debug)]
pub struct HostKey(pub PathBuf);

#[async_trait::async_trait]
impl CredentialProvider for HostKey {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        current(&self.0).await.map_err(|why| object_store::Error::Generic {
            store: "S3",
            source: Box::new(NoKey { path: self.0.clone(), why }),
        })
    }
}

async fn current(path: &Path) -> Result<Arc<AwsCredential>, String> {
    DIRECTORY.get().map_or(Ok(()), |allowed| check_directory(path, allowed))?;
    let (text, file) = read(path).map_err(|error| format!("{error}; expected a readable text file on every host"))?;
    let Some(command) = command_in(&text)? else { return Ok(Key::parse(&text)?.credential) };
    if ![0, rustix::process::geteuid().as_raw()].contains(&file.uid()) || file.mode() & 0o022 != 0 {
        return Err("it names a command, and other users can change it; give it to root with mode 600".into());
    }
    let slot = Arc::clone(PRINTED.lock().unwrap_or_else(PoisonError::into_inner).entry(path.into()).or_default());
    let mut slot = slot.lock().await;
    slot.take_if(|held| held.command != command || held.key.time_left().is_zero());
    if let Some(held) = slot.as_ref().filter(|held| Tick::now() < held.renew_at) {
        return Ok(Arc::clone(&held.key.credential));
    }
    let printed = output_of(command).await.map_err(|why| format!("its command {why}; run the command by hand"));
    let key = printed.and_then(|text| Key::parse(&text).map_err(|why| format!("its command printed no key ({why})")));
    match (key, slot.as_mut()) {
        (Ok(key), _) => {
            let renew_at = Tick::now() + (key.time_left() / 2).clamp(RENEW_AFTER_MIN, RENEW_AFTER_MAX);
            Ok(Arc::clone(&slot.insert(Printed { command: command.to_string(), key, renew_at }).key.credential))
        }
        (Err(why), Some(held)) if held.key.expires.is_some() => {
            tracing::warn!(file = %path.display(), %why, "cannot renew the access key; the old one is still valid");
            held.renew_at = Tick::now() + RETRY_AFTER;
            Ok(Arc::clone(&held.key.credential))
        }
        (Err(why), _) => Err(why),
    }
}

fn read(path: &Path) -> std::io::Result<(String, Metadata)> {
    // Opening a named pipe would block without the flag.
    let file = File::from(rustix::fs::open(path, OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY, Mode::empty())?);
    let metadata = file.metadata()?;
    // The files of `/proc` have the size 0.
    if !metadata.is_file() || metadata.len() == 0 {
        return Err(std::io::Error::other("it is empty, or not a regular file"));
    }
    Ok((std::io::read_to_string(file.take(FILE_BYTES_MAX))?, metadata))
}

/// The setting must stand alone. Otherwise a line that a client has smuggled into a log of root's would count.
fn command_in(text: &str) -> Result<Option<&str>, String> {
    let settings: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(['#', '['])).collect();
    let command = settings.iter().find_map(|line| line.strip_prefix("credential_process")?.trim().strip_prefix('='));
    match (command, settings.len()) {
        (Some(_), 2..) => Err("it has credential_process among other settings; expected that line alone".into()),
        _ => Ok(command.map(str::trim)),
    }
}

impl Key {
    /// Takes the JSON of `credential_process`, or the lines of a credentials file.
    fn parse(text: &str) -> Result<Self, String> {
        let (key, expires) = match serde_json::from_str::<serde_json::Value>(text) {
            Ok(json) => {
                let field = |name: &str| json[name].as_str().filter(|value| !value.is_empty());
                let required = |name: &str| field(name).ok_or_else(|| format!("the JSON has no {name}"));
                let key = Credentials {
                    access_key_id: required("AccessKeyId")?.to_string(),
                    secret_access_key: Secret::new(required("SecretAccessKey")?),
                    session_token: field("SessionToken").map(Secret::new),
                };
                let expires = field("Expiration").map(str::parse::<Moment>).transpose();
                (key, expires.map_err(|_| "Expiration is not a time; expected one such as 2026-12-15T14:03:20Z")?)
            }
            Err(_) => (text.parse::<Credentials>()?, None),
        };
        key.check()?;
        let credential = AwsCredential {
            key_id: key.access_key_id,
            secret_key: key.secret_access_key.expose().to_string(),
            token: key.session_token.map(|token| token.expose().to_string()),
        };
        Ok(Self { credential: Arc::new(credential), expires })
    }

    fn time_left(&self) -> Duration {
        self.expires.map_or(Duration::MAX, |expires| expires.since(WallTime::now().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{Permissions, set_permissions, write};
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn a_command_runs_again_when_its_key_is_due_and_a_failure_keeps_a_valid_key() {
        let folder = tempfile::tempdir().unwrap();
        let (file, output) = (folder.path().join("credentials"), folder.path().join("output"));
        let print = |token: &str, year: u16| {
            let json = serde_json::json!({ "Version": 1, "AccessKeyId": "id", "SecretAccessKey": "s",
                "SessionToken": token, "Expiration": format!("{year}-01-01T00:00:00+00:00") });
            write(&output, json.to_string()).unwrap();
        };
        let token = async || current(&file).await.map(|key| key.token.clone().unwrap());
        let make_due = async || {
            let slot = Arc::clone(&PRINTED.lock().unwrap()[&file]);
            slot.lock().await.as_mut().unwrap().renew_at = Tick::now();
        };
        write(&file, format!("[default]\ncredential_process = cat {}\n", output.display())).unwrap();
        set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        assert!(token().await.unwrap_err().contains("exit status: 1"));
        print("expired", 2000);
        assert_eq!(token().await.unwrap(), "expired");
        print("first", 2999);
        assert_eq!(token().await.unwrap(), "first");
        print("second", 2999);
        assert_eq!(token().await.unwrap(), "first");
        make_due().await;
        assert_eq!(token().await.unwrap(), "second");
        write(&output, "very-secret").unwrap();
        make_due().await;
        assert_eq!(token().await.unwrap(), "second");
    }

    #[test]
    fn a_daemon_takes_only_a_file_beside_its_configuration() {
        let check = |path: &str| check_directory(Path::new(path), Path::new("/etc/pgstead"));
        assert_eq!(check("/etc/pgstead/far"), Ok(()));
        for other in
            ["/proc/1/cmdline", "/etc/pgstead/..", "/etc/pgstead/../far", "/etc/pgstead/keys/far", "/etc/pgstead"]
        {
            assert!(check(other).is_err_and(|why| why.contains("/etc/pgstead")), "{other}");
        }
        assert!(read(Path::new("/proc/self/cmdline")).is_err());
    }

    #[tokio::test]
    async fn a_command_runs_only_from_a_protected_file_that_has_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let (file, trace) = (folder.path().join("credentials"), folder.path().join("ran"));
        let line = format!("credential_process = touch {}\n", trace.display());
        for (text, mode, why) in [(line.clone(), 0o660, "other users"), (format!("a log\n{line}"), 0o600, "alone")] {
            write(&file, text).unwrap();
            set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            assert!(current(&file).await.unwrap_err().contains(why));
        }
        assert!(!trace.exists());
    }
}
