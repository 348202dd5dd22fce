//! Tests whether Postgres would start with new settings, before they are recorded. It runs `postgres -C` in a scratch directory, which
//! parses the settings, loads the preloaded libraries, and computes the size of shared memory.

use super::postgresql_conf::quoted;
use crate::atomic_files::{self, Survives};
use crate::instance::InstanceError;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::instance_config::ServerTls;
use crate::postgres_programs::{PostgresPrograms, Program};
use crate::run::RunError;
use pgstead_types::Bytes;
use pgstead_types::settings::Settings;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// The time limit for checking settings with `postgres -C`. That takes about 40 ms, but preloaded libraries may make it slower.
const CHECK_TIME_MAX: Duration = Duration::from_secs(20);
/// The time limit for creating a control file for the check, if the cluster has none yet.
const INITDB_TIME_MAX: Duration = Duration::from_secs(120);

/// The result of a check of settings that Postgres has accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingsChecked {
    /// The shared memory that Postgres would allocate with these settings.
    pub shared_memory: Bytes,
    /// The names of all settings of this Postgres version that need a restart, without the settings of libraries.
    pub at_start: BTreeSet<String>,
}

/// The reason why a check of settings did not pass.
#[derive(Debug, thiserror::Error)]
pub enum SettingsRefused {
    /// Postgres has rejected the settings with this message.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Failed(#[from] InstanceError),
}

/// The Postgres installation with which settings are tried out.
#[derive(Clone, Debug)]
pub struct SettingsTrial {
    pub programs: PostgresPrograms,
    pub major: u16,
}

impl SettingsTrial {
    /// Checks `settings` in a temporary directory below `scratch`, which must belong to Postgres' OS user. `control` is the cluster's
    /// control file, if it has one. `tls` can be any valid certificate; Postgres reads the `ssl_*` settings only with one.
    pub async fn check_settings(
        &self,
        settings: &Settings,
        scratch: &Path,
        control: Option<Vec<u8>>,
        tls: ServerTls,
    ) -> Result<SettingsChecked, SettingsRefused> {
        let directory = scratch.join("settings-check");
        let checked = self.check_in(settings, &directory, control, tls).await;
        let remove = directory.clone();
        on_disk("remove", &directory, move || atomic_files::remove_directory(&remove)).await?;
        checked
    }

    async fn check_in(
        &self,
        settings: &Settings,
        directory: &Path,
        control: Option<Vec<u8>>,
        tls: ServerTls,
    ) -> Result<SettingsChecked, SettingsRefused> {
        let (programs, owner) = (self.programs.clone().with_directory(directory), self.programs.user());
        let made = directory.to_path_buf();
        on_disk("make", directory, move || {
            atomic_files::remove_directory(&made)?;
            atomic_files::ensure_directory(&made, owner)
        })
        .await?;
        let data_dir = directory.join("data");
        // `pg_resetwal` turns an empty control file into a valid one, in a tenth of the time of `initdb`. An image may lack it.
        let resets = control.is_none() && pgstead_nofollow::exists(programs.file_of(Program::PgResetwal));
        let control = control.or_else(|| resets.then(Vec::new));
        if control.is_none() {
            let data = data_dir.to_string_lossy().into_owned();
            let args = [
                "--pgdata",
                &data,
                "--no-sync",
                "--no-instructions",
                "--locale=C.UTF-8",
                "--encoding=UTF8",
                "--auth=reject",
            ];
            let run = programs.command(Program::Initdb, args.map(str::to_string));
            run.deadline(INITDB_TIME_MAX).output().await.map_err(InstanceError::from)?;
        }
        let text = render(settings);
        let (data, major) = (data_dir.clone(), self.major);
        on_disk("write", directory, move || {
            let write =
                |name: &str, bytes: &[u8]| atomic_files::ensure(&data.join(name), bytes, owner, Survives::Processes);
            if let Some(control) = control {
                for directory in ["", "global", "pg_wal", "pg_wal/archive_status", "pg_wal/summaries"] {
                    atomic_files::ensure_directory(&data.join(directory), owner)?;
                }
                write("global/pg_control", &control)?;
                write("PG_VERSION", format!("{major}\n").as_bytes())?;
            }
            write("root.crt", tls.ca_pem.as_bytes())?;
            write("server.crt", tls.cert_pem.as_bytes())?;
            write("server.key", tls.key_pem.expose().as_bytes())?;
            write("postgresql.conf", text.as_bytes())?;
            write("postgresql.auto.conf", b"")
        })
        .await?;
        if resets {
            let args = ["--force", "--pgdata", &data_dir.to_string_lossy()].map(str::to_string);
            let run = programs.command(Program::PgResetwal, args);
            run.deadline(INITDB_TIME_MAX).output().await.map_err(InstanceError::from)?;
        }
        // Postgres computes `shared_memory_size` only after it has processed all other settings, and before it allocates memory.
        let args = ["-C", "shared_memory_size", "-D", &data_dir.to_string_lossy()].map(str::to_string);
        let run = programs.command(Program::Postgres, args).deadline(CHECK_TIME_MAX);
        let mebibytes = match run.output().await {
            Ok(output) => output.stdout.trim().parse::<u64>().unwrap_or_default(),
            Err(RunError::Failed { stderr, .. }) => return Err(SettingsRefused::Refused(extract_error_text(&stderr))),
            Err(error) => return Err(InstanceError::from(error).into()),
        };
        let run = programs.command(Program::Postgres, ["--describe-config".to_string()]);
        let described = run.deadline(CHECK_TIME_MAX).output().await.map_err(InstanceError::from)?.stdout;
        let at_start = described.lines().filter_map(|line| {
            let mut columns = line.split('\t');
            let (name, context) = (columns.next()?, columns.next()?);
            (context == "postmaster").then(|| name.to_ascii_lowercase())
        });
        Ok(SettingsChecked { shared_memory: Bytes(mebibytes << 20), at_start: at_start.collect() })
    }
}

/// The `postgresql.conf` for the check: the settings, after those of pgstead's own that affect how Postgres validates them.
fn render(settings: &Settings) -> String {
    let mut text = "wal_level = 'replica'\nlisten_addresses = ''\nssl = on\nssl_ca_file = 'root.crt'\n".to_string();
    for (name, value) in settings {
        text.push_str(&format!("{name} = {}\n", quoted(value)));
    }
    text
}

/// Extracts the reason for a failure from Postgres' log output, without timestamps, pids and the names of temporary files.
pub fn extract_error_text(log: &str) -> String {
    const SAID_MAX: usize = 1000;
    let mut said: Vec<String> = Vec::new();
    for line in log.lines() {
        let found = ["FATAL:", "PANIC:", "ERROR:", "LOG:", "HINT:", "DETAIL:"]
            .into_iter()
            .find_map(|level| line.split_once(level).map(|(_, text)| (level, text.trim())));
        let sentence = match found {
            // Skip the summary line, because each error in the configuration file has its own line before it.
            Some(("FATAL:", text)) if text.starts_with("configuration file") && !said.is_empty() => continue,
            Some(("LOG:", text)) if !text.contains("parameter") => continue,
            Some((_, text)) => text,
            None => match line.split_once("postgres: ") {
                Some((_, text)) => text.trim(),
                None => continue,
            },
        };
        let sentence = sentence.split_once(" in file \"").map_or(sentence, |(before, _)| before).to_string();
        if !said.contains(&sentence) {
            said.push(sentence);
        }
    }
    let text = if said.is_empty() { log.trim().to_string() } else { said.join("; ") };
    text.chars().take(SAID_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_of_the_error_is_extracted() {
        let log = "2026-12-20 10:07:50.253 GMT [15462] LOG:  invalid value for parameter \"search_path\": \"x, \"\"\n\
                   2026-12-20 10:07:50.253 GMT [15462] DETAIL:  List syntax is invalid.\n\
                   2026-12-20 10:07:50.253 GMT [15462] LOG:  unrecognized configuration parameter \"max_connection\" in file \"/x/postgresql.conf\" line 1\n\
                   2026-12-20 10:07:50.253 GMTFATAL:  configuration file \"/x/postgresql.conf\" contains errors\n";
        let said = "invalid value for parameter \"search_path\": \"x, \"\"; List syntax is invalid.; unrecognized configuration \
                    parameter \"max_connection\"";
        assert_eq!(extract_error_text(log), said);
        let stderr = "postgres: superuser_reserved_connections (300) must be less than max_connections (100)";
        assert_eq!(
            extract_error_text(stderr),
            "superuser_reserved_connections (300) must be less than max_connections (100)"
        );
        assert_eq!(extract_error_text("Killed\n"), "Killed");
    }
}
