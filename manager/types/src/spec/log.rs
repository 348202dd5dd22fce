//! The spec's table `[log]`: a second form of the server log for auditors, how much of it is kept, and where it is sent.

use super::error::SpecError;
use crate::backups::RecoveryWindow;
use crate::position::Bytes;
use crate::spec_values::size::VolumeSize;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const KEEP_SIZE_DEFAULT: Bytes = Bytes(1 << 30);
/// Room for three files.
const KEEP_SIZE_MIN: Bytes = Bytes(64 << 20);
/// Bounds the number of files.
const KEEP_SIZE_MAX: Bytes = Bytes(1 << 40);
const DAY: Duration = Duration::from_secs(24 * 3600);
const KEEP_FOR_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3600);

/// The settings of Postgres' logging collector. Nodes rely on their values.
pub const COLLECTOR_SETTINGS: [(&str, &str); 5] = [
    ("log_filename", "postgres.log"),
    ("log_file_mode", "0600"),
    ("log_truncate_on_rotation", "off"),
    // Above the size at which the guard rotates the text log. The collector would otherwise open that file again after each message.
    ("log_rotation_size", "20MB"),
    ("log_rotation_age", "1d"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    Json,
    Csv,
}

impl LogFormat {
    /// It is also the extension of the files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Csv => "csv",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSpec {
    /// Without it, Postgres writes only the text log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<LogFormat>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_size: Option<VolumeSize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_for: Option<RecoveryWindow>,
    /// The host and TCP port of a syslog server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub syslog: Option<String>,
}

impl LogSpec {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// For each member.
    pub fn size_kept(&self) -> Bytes {
        self.keep_size.map_or(KEEP_SIZE_DEFAULT, |size| size.0)
    }

    pub fn time_kept(&self) -> Duration {
        self.keep_for.map_or(KEEP_FOR_DEFAULT, |time| time.0)
    }

    /// The keys that are set, with their values as text. Events use these texts, so they must not change.
    pub fn in_words(&self) -> BTreeMap<String, String> {
        let all = [
            ("format", self.format.map(|format| format.as_str().to_string())),
            ("keep_size", self.keep_size.map(|size| size.to_string())),
            ("keep_for", self.keep_for.map(|time| time.to_string())),
            ("syslog", self.syslog.clone()),
        ];
        all.into_iter().filter_map(|(key, text)| Some((key.to_string(), text?))).collect()
    }

    /// The Postgres settings that follow from the format. The text log goes on, because pgstead reads it.
    pub(super) fn settings(&self) -> Vec<(String, String)> {
        let Some(format) = self.format else { return Vec::new() };
        let destination = format!("stderr,{}log", format.as_str());
        vec![("logging_collector".into(), "on".into()), ("log_destination".into(), destination)]
    }

    /// `is_set` says whether the spec has a Postgres setting.
    pub(super) fn check(&self, is_set: &dyn Fn(&str) -> bool) -> Result<(), SpecError> {
        let refuse = |key, why: String| Err(SpecError::OutOfBounds { key, why });
        if self.format.is_none() {
            let why = "keep_size, keep_for and syslog apply to the log in that format; expected json or csv";
            return if self.is_default() { Ok(()) } else { refuse("log.format", why.into()) };
        }
        if !(KEEP_SIZE_MIN..=KEEP_SIZE_MAX).contains(&self.size_kept()) {
            let why = format!("{} is out of range; expected {KEEP_SIZE_MIN} to {KEEP_SIZE_MAX}", self.size_kept());
            return refuse("log.keep_size", why);
        }
        if self.time_kept() < DAY {
            return refuse("log.keep_for", "a file holds up to a day; expected at least 1d, and mo for months".into());
        }
        if let Some(address) = self.syslog.as_deref().filter(|address| !is_host_and_port(address)) {
            let shown: String = address.chars().take(80).collect();
            let why = format!("{shown:?} is not valid; expected a host and its TCP port, such as logs.example.com:514");
            return refuse("log.syslog", why);
        }
        let mut owned = COLLECTOR_SETTINGS.iter().map(|(name, _)| *name).chain(["log_directory"]);
        match owned.find(|name| is_set(name)) {
            Some(name) => Err(SpecError::OwnedSetting { name: name.to_string(), why: "[log] determines the files" }),
            None => Ok(()),
        }
    }
}

fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let is_host =
        address.parse::<SocketAddr>().is_ok() || (!host.contains(':') && super::tls::find_fault(host).is_none());
    is_host && port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

#[cfg(test)]
mod tests {
    use crate::spec::ClusterSpec;
    use serde_json::{Value, json};

    fn spec(mut keys: Value) -> Result<ClusterSpec, String> {
        keys["name"] = "app".into();
        let spec: ClusterSpec = serde_json::from_value(keys).map_err(|error| error.to_string())?;
        spec.check().map(|()| spec).map_err(|error| error.to_string())
    }

    #[test]
    fn a_format_turns_the_collector_on_and_keeps_the_text_log() {
        for syslog in ["logs.example.com:514", "127.0.0.1:10514", "[fd00::9]:514"] {
            let log = json!({ "format": "csv", "keep_size": "64MB", "keep_for": "1y", "syslog": syslog });
            let settings = spec(json!({ "log": log })).unwrap().effective_settings();
            assert_eq!((&*settings["logging_collector"], &*settings["log_destination"]), ("on", "stderr,csvlog"));
        }
        assert!(spec(json!({ "log": {} })).unwrap().effective_settings().is_empty());
    }

    #[test]
    fn each_mistake_is_named() {
        for (keys, said) in [
            (json!({ "log": { "format": "xml" } }), "`json` or `csv`"),
            (json!({ "log": { "keep_for": "7d" } }), "log.format"),
            (json!({ "log": { "format": "json", "keep_size": "1MB" } }), "log.keep_size"),
            (json!({ "log": { "format": "json", "keep_for": "12m" } }), "mo for months"),
            (json!({ "log": { "format": "json" }, "settings": { "Log_Directory": "/x" } }), "log_directory"),
            (json!({ "log": { "format": "json" }, "runtime": "vm", "image": "gis" }), "microVM"),
        ] {
            let refused = spec(keys).unwrap_err();
            assert!(refused.contains(said), "{refused}");
        }
        for syslog in ["", "logs", "logs:0", "logs:+5", ":514", "udp://logs:514", "fd00::9:514", "/dev/log"] {
            let refused = spec(json!({ "log": { "format": "json", "syslog": syslog } })).unwrap_err();
            assert!(refused.contains("log.syslog"), "{refused}");
        }
    }
}
