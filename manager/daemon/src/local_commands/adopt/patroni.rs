//! Asks and changes Patroni through `patronictl`, which knows its store, its certificates and its passwords.

use crate::host::command::run_for_operator;
use pgstead_cli::Failure;
use pgstead_cli::adoption::read_patroni;
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};

pub struct Patroni {
    program: PathBuf,
    file: String,
    pub config: Value,
}

/// A row of `patronictl list`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    pub member: String,
    #[serde(default)]
    state: String,
    #[serde(default)]
    tags: Value,
}

impl Member {
    pub fn has_postgres(&self) -> bool {
        !matches!(self.state.as_str(), "" | "stopped" | "crashed" | "start failed")
    }

    /// With a synchronous mode, a member that never acknowledges never leads either.
    pub fn may_lead(&self) -> bool {
        !self.is_barred("nofailover", "failover_priority") && !self.is_barred("nosync", "sync_priority")
    }

    /// As in Patroni's `tags.py`, a priority of 0 means the same as the flag, unless the flag is given too.
    fn is_barred(&self, flag: &str, priority: &str) -> bool {
        let priority = &self.tags[priority];
        let number = priority.as_i64().or_else(|| priority.as_str()?.trim().parse::<i64>().ok());
        match self.tags[flag] {
            Value::Null => number.is_some_and(|it| it <= 0),
            Value::Bool(is_set) => is_set,
            _ => true,
        }
    }
}

impl Patroni {
    pub fn open(program: &Path, file: &Path) -> Result<Self, Failure> {
        let config = read_patroni(file).map_err(Failure::usage)?;
        if !config["name"].is_string() || !config["scope"].is_string() {
            return Err(Failure::usage(format!(
                "{} lacks name or scope; expected Patroni's configuration",
                file.display()
            )));
        }
        Ok(Self { program: program.to_path_buf(), file: file.to_string_lossy().into_owned(), config })
    }

    pub fn name(&self) -> &str {
        self.config["name"].as_str().unwrap_or_default()
    }

    pub fn data_dir(&self) -> Option<PathBuf> {
        self.config["postgresql"]["data_dir"].as_str().map(PathBuf::from)
    }

    async fn run(&self, words: &[&str]) -> Result<String, Failure> {
        let all = [&["-c", self.file.as_str()], words].concat();
        let failed = |why| Failure::failed(format!("`{} {}` failed: {why}", self.program.display(), words.join(" ")));
        run_for_operator(&self.program, &all).await.map_err(failed)
    }

    pub async fn members(&self) -> Result<Vec<Member>, Failure> {
        let listed = self.run(&["list", "--format", "json"]).await.map_err(|failure| {
            Failure::failed(format!("{}. If that program has another path, give --patronictl", failure.message))
        })?;
        serde_json::from_slice(listed.as_bytes())
            .map_err(|why| Failure::failed(format!("the output of `patronictl list` is not understood: {why}")))
    }

    /// Changes the dynamic configuration. The value `null` removes a key.
    pub async fn set(&self, key: &str, value: &str) -> Result<(), Failure> {
        self.run(&["edit-config", "--force", "--quiet", "--set", &format!("{key}={value}")]).await.map(drop)
    }

    /// Returns when this host's Patroni has saved the pause in `data`.
    pub async fn pause(&self, data: &Path) -> Result<(), Failure> {
        let is_paused = || dynamic_configuration(data).is_some_and(|config| config["pause"] == true);
        let asked = if is_paused() { Ok(String::new()) } else { self.run(&["pause", "--wait"]).await };
        match is_paused() {
            true => Ok(()),
            false => Err(asked.err().unwrap_or_else(|| Failure::failed("this host's Patroni is not paused yet"))),
        }
    }
}

/// The copy of the dynamic configuration that Patroni keeps in the data directory.
pub fn dynamic_configuration(data: &Path) -> Option<Value> {
    serde_json::from_slice(&pgstead_nofollow::read(data.join("patroni.dynamic.json")).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_priority_of_zero_bars_a_member_unless_its_flag_says_otherwise() {
        for (tags, may_lead) in [
            (Value::Null, true),
            (json!({ "sync_priority": 2, "failover_priority": 1 }), true),
            (json!({ "sync_priority": 0, "nosync": false }), true),
            (json!({ "sync_priority": 0 }), false),
            (json!({ "sync_priority": "0" }), false),
            (json!({ "failover_priority": 0 }), false),
            (json!({ "nofailover": true, "failover_priority": 1 }), false),
        ] {
            let member = Member { member: "db2".to_string(), state: "streaming".to_string(), tags };
            assert_eq!(member.may_lead(), may_lead, "{}", member.tags);
        }
    }
}
