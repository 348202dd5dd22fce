//! Creates the data directory of a new cluster with `initdb`. Roles and the application's database are created in single-user mode, so that
//! no client can connect before they exist.

use crate::atomic_files::{self, Survives};
use crate::instance::clients::{gateway_role, internal_roles, scram_verifiers};
use crate::instance::config::postgresql_conf::{self, DEFAULTS_FILE};
use crate::instance::connection::role_names;
use crate::instance::data_directory::{create_data_directory, mark_complete, mark_partial};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::wal::wal_directory::{finish_wal_link, prepare_waldir_option};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use pgstead_nofollow as fs;
use pgstead_types::Secret;
use pgstead_types::locale::LocaleChoice;
use pgstead_types::report::{DataIdentity, DataSeen};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// `initdb` writes and syncs about 40 MB; slow disks take many seconds for it.
const INITDB_TIME_MAX: Duration = Duration::from_secs(300);
const KEPT: &str = "default_text_search_config";

/// The application's database and its owner, which a new cluster starts with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bootstrap {
    pub database: String,
    /// The role that owns the database and logs in with a password. It has neither `SUPERUSER` nor `REPLICATION`.
    pub owner: String,
    pub owner_password: Secret,
    /// The locale and encoding for a new cluster, if its spec names them.
    pub locale: Option<String>,
    pub encoding: Option<String>,
}

impl Instance {
    /// Creates the data directory of a new cluster. Does nothing if this incarnation's data exists. Unfinished data must be discarded
    /// first.
    pub async fn init_database(&self, bootstrap: &Bootstrap) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        match self.data_seen(None).await {
            DataSeen::Present(identity) if identity.incarnation == config.incarnation => return Ok(identity),
            DataSeen::Present(identity) => {
                return Err(InstanceError::OtherIncarnation {
                    found: identity.incarnation,
                    expected: config.incarnation,
                });
            }
            DataSeen::Absent => {}
            DataSeen::Partial | DataSeen::Lost { .. } | DataSeen::Foreign { .. } => return self.present_data().await,
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        mark_partial(&self.config(), "init").await?;
        create_data_directory(&self.config()).await?;
        let data_dir = config.data_dir.to_string_lossy().into_owned();
        let choice = LocaleChoice { locale: bootstrap.locale.as_deref(), encoding: bootstrap.encoding.as_deref() };
        let locale = format!("--locale={}", choice.locale());
        let args = [
            "--pgdata",
            &data_dir,
            "--username",
            role_names::SUPERUSER,
            "--data-checksums",
            &locale,
            // pgstead never uses the `pg_hba.conf` that initdb writes, but makes it as strict as possible anyway.
            "--auth-local=peer",
            "--auth-host=reject",
            "--no-instructions",
        ]
        .map(str::to_string);
        let args = args
            .into_iter()
            .chain(choice.encoding().map(|encoding| format!("--encoding={encoding}")))
            .chain(prepare_waldir_option(&self.config()).await?);
        let run = config.programs().command(Program::Initdb, args);
        run.deadline(INITDB_TIME_MAX).output().await?;
        keep_defaults(&self.config()).await?;
        finish_wal_link(&self.config()).await?;
        let mut args = vec!["--single".to_string(), "-D".to_string(), data_dir.clone()];
        // Make a failed statement fail the program, and keep its text, which may hold a verifier, out of logs and errors.
        let strict = [("exit_on_error", "on"), ("log_min_error_statement", "panic")];
        let strict = strict.map(|(name, value)| (name.to_string(), value.to_string()));
        // Store the spec's limits in the control file. It has initdb's values so far, and a standby does not start with lower ones.
        for (name, value) in strict.into_iter().chain(postgresql_conf::shared_with_standbys(&config)) {
            args.extend(["-c".to_string(), format!("{name}={value}")]);
        }
        args.push("postgres".to_string());
        let run = config.programs().command(Program::Postgres, args);
        let verifier = scram_verifiers::verifier(&config, &bootstrap.owner_password).await?;
        run.stdin(statements(bootstrap, &verifier).into_bytes()).deadline(INITDB_TIME_MAX).output().await?;
        mark_complete(&self.config()).await
    }
}

/// The bootstrap SQL, with one statement per line for single-user mode. It contains the SCRAM verifier instead of the password.
fn statements(bootstrap: &Bootstrap, verifier: &str) -> String {
    let (replication, rewind) = (role_names::REPLICATION_ROLE, role_names::REWIND_ROLE);
    let (owner, database) = (identifier(&bootstrap.owner), identifier(&bootstrap.database));
    let mut lines = vec![
        format!("CREATE ROLE {replication} LOGIN REPLICATION"),
        format!("CREATE ROLE {rewind} LOGIN"),
        // The rewind role runs a checkpoint on the leader before `pg_rewind`.
        format!("GRANT pg_checkpoint TO {rewind}"),
        format!("CREATE ROLE {owner} LOGIN NOSUPERUSER NOREPLICATION NOCREATEROLE NOBYPASSRLS PASSWORD '{verifier}'"),
        format!("CREATE DATABASE {database} OWNER {owner}"),
    ];
    lines.extend(internal_roles::READS.map(|function| format!("GRANT EXECUTE ON FUNCTION {function} TO {rewind}")));
    lines.extend(gateway_role::creation());
    lines.push(String::new());
    lines.join("\n")
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Saves `default_text_search_config` from initdb's `postgresql.conf`, which pgstead does not use. The value stays in the data directory,
/// because older clusters ran without it and their indexes and rows depend on the value that they had.
async fn keep_defaults(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    let (from, to) = (config.data_dir.join("postgresql.conf"), config.data_dir.join(DEFAULTS_FILE));
    on_disk("keep the defaults of", &from.clone(), move || {
        let text = fs::read_to_string(from)?;
        let kept: String = text.lines().filter(|line| line.starts_with(KEPT)).map(|line| format!("{line}\n")).collect();
        atomic_files::replace(&to, kept.as_bytes(), config.owner(), Survives::PowerLoss)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_itself_is_in_no_statement() {
        let bootstrap = Bootstrap {
            database: "app".to_string(),
            owner: "app".to_string(),
            owner_password: Secret::new("open sesame"),
            locale: None,
            encoding: None,
        };
        let text = statements(&bootstrap, "SCRAM-SHA-256$4096:c2FsdA==$a2V5:a2V5");
        assert!(!text.contains("sesame") && text.contains("SCRAM-SHA-256$"), "{text}");
        assert!(text.lines().all(|line| !line.is_empty()), "an empty line would end the input early");
    }
}
