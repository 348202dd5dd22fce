//! The access key of a request: from the record, or from a file on this host. The file is read for each request, so another program can renew the key.
//!
//! The file may instead have the one setting `credential_process`, as in the configuration of AWS. That command prints the key.
//! The API names the file, so a daemon accepts only files that the host's administrator has put beside its `node.toml`.

use super::command::output_of;
use pgstead_types::backups::{AccessKey, Credentials, Moment, Service};
use pgstead_types::{Secret, Tick, WallTime};
use rustix::fs::{Mode, OFlags};
use serde_json::Value;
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
    login: Login,
    expires: Option<Moment>,
}

#[derive(Clone, Debug)]
pub enum Login {
    Key(Credentials),
    /// An OAuth token for Azure or Google.
    Bearer(Secret),
}

#[derive(Debug, thiserror::Error)]
#[error("{what} cannot be used: {why}")]
pub struct NoKey {
    what: String,
    why: String,
}

#[derive(Debug)]
pub enum KeySource {
    Recorded(Credentials),
    HostFile(PathBuf),
}

impl KeySource {
    pub fn new(key: AccessKey<'_>) -> Self {
        match key {
            AccessKey::Recorded(key) => Self::Recorded(key.clone()),
            AccessKey::HostFile(path) => Self::HostFile(path.into()),
        }
    }

    pub async fn current(&self, service: Service<'_>) -> object_store::Result<Login> {
        let login = match self {
            Self::Recorded(key) => Login::Key(key.clone()),
            Self::HostFile(path) => current(path).await.map_err(|why| self.unusable(&why))?,
        };
        if let Login::Key(key) = &login {
            service.check_key(key).map_err(|why| self.unusable(why))?;
        }
        Ok(login)
    }

    pub fn unusable(&self, why: &str) -> object_store::Error {
        let what = match self {
            Self::Recorded(_) => "the access key".to_string(),
            Self::HostFile(path) => format!("the credentials file {} on this host", path.display()),
        };
        object_store::Error::Generic { store: "bucket", source: Box::new(NoKey { what, why: why.to_string() }) }
    }
}

async fn current(path: &Path) -> Result<Login, String> {
    DIRECTORY.get().map_or(Ok(()), |allowed| check_directory(path, allowed))?;
    let (text, file) = read(path).map_err(|error| format!("{error}; expected a readable text file on every host"))?;
    let Some(command) = command_in(&text)? else { return Ok(Key::parse(&text)?.login) };
    if ![0, rustix::process::geteuid().as_raw()].contains(&file.uid()) || file.mode() & 0o022 != 0 {
        return Err("it names a command, and other users can change it; give it to root with mode 600".into());
    }
    let slot = Arc::clone(PRINTED.lock().unwrap_or_else(PoisonError::into_inner).entry(path.into()).or_default());
    let mut slot = slot.lock().await;
    slot.take_if(|held| held.command != command || held.key.time_left().is_zero());
    if let Some(held) = slot.as_ref().filter(|held| Tick::now() < held.renew_at) {
        return Ok(held.key.login.clone());
    }
    let printed = output_of(command).await.map_err(|why| format!("its command {why}; run the command by hand"));
    let key = printed.and_then(|text| Key::parse(&text).map_err(|why| format!("its command printed no key ({why})")));
    match (key, slot.as_mut()) {
        (Ok(key), _) => {
            let renew_at = Tick::now() + (key.time_left() / 2).clamp(RENEW_AFTER_MIN, RENEW_AFTER_MAX);
            Ok(slot.insert(Printed { command: command.to_string(), key, renew_at }).key.login.clone())
        }
        (Err(why), Some(held)) if held.key.expires.is_some() => {
            tracing::warn!(file = %path.display(), %why, "cannot renew the access key; the old one is still valid");
            held.renew_at = Tick::now() + RETRY_AFTER;
            Ok(held.key.login.clone())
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
    /// Takes the JSON of `credential_process`, the JSON of an OAuth token, or a credentials file.
    fn parse(text: &str) -> Result<Self, String> {
        let json: Value = serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default();
        let field = |name: &str| json[name].as_str().filter(|value| !value.is_empty());
        if let Some(token) = field("access_token").or(field("accessToken")) {
            return Self::of_token(token, &json);
        }
        let (key, expires) = match json.is_object() && field("type").is_none() {
            true => {
                let required = |name: &str| field(name).ok_or_else(|| format!("the JSON has no {name}"));
                let key = Credentials {
                    access_key_id: required("AccessKeyId")?.to_string(),
                    secret_access_key: Secret::new(required("SecretAccessKey")?),
                    session_token: field("SessionToken").map(Secret::new),
                };
                let expires = field("Expiration").map(str::parse::<Moment>).transpose();
                (key, expires.map_err(|_| "Expiration is not a time; expected one such as 2026-12-15T14:03:20Z")?)
            }
            false => (text.parse::<Credentials>()?, None),
        };
        key.check()?;
        Ok(Self { login: Login::Key(key), expires })
    }

    /// Azure gives the end in seconds since 1970, and Google the remaining seconds. Either may be in quotes.
    fn of_token(token: &str, json: &Value) -> Result<Self, String> {
        if !Credentials::is_token(token) {
            return Err("the token is not valid; expected up to 16 KiB of ASCII without spaces".into());
        }
        let micros = |name: &str| {
            let seconds = json[name].as_i64().or_else(|| json[name].as_str()?.parse().ok());
            seconds.map(|seconds| seconds.saturating_mul(1_000_000))
        };
        let now = Moment::from(WallTime::now());
        let expires = micros("expires_on").or(micros("expires_in").map(|left| now.0.saturating_add(left)));
        Ok(Self { login: Login::Bearer(Secret::new(token)), expires: expires.map(Moment) })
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
        let token = async || {
            current(&file).await.map(|login| match login {
                Login::Key(key) => key.session_token.unwrap().expose().to_string(),
                Login::Bearer(_) => panic!("it is a key"),
            })
        };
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
    fn a_token_is_read_with_its_end_as_each_cloud_prints_it() {
        for (json, seconds) in [
            (r#"{"access_token": "t", "expires_in": 3599, "token_type": "Bearer"}"#, 3000..3600),
            (r#"{"access_token": "t", "expires_in": "3599", "expires_on": "1000"}"#, 0..1),
            (r#"{"accessToken": "t", "expires_on": 99999999999}"#, 3600..u64::MAX),
        ] {
            let key = Key::parse(json).unwrap();
            assert!(matches!(&key.login, Login::Bearer(token) if token.expose() == "t"), "{json}");
            assert!(seconds.contains(&key.time_left().as_secs()), "{json}");
        }
        assert!(Key::parse(r#"{"access_token": "a\nb"}"#).is_err());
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
