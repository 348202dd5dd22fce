//! A new database cluster: `initdb`, then roles and the application's database through a single-user backend, so that
//! nobody can connect before they are right.

use crate::files::{self, Survives};
use crate::instance::clients::{internal_roles, scram_verifiers};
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
use std::time::Duration;

/// `initdb` writes and syncs about 40 MB; slow disks take many seconds for it.
const INITDB_TIME_MAX: Duration = Duration::from_secs(300);
const KEPT: &str = "default_text_search_config";

/// What the application gets.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    pub database: String,
    /// Logs in with a password and owns the database. Not a superuser, and never a replicating role.
    pub owner: String,
    pub owner_password: Secret,
    /// As in the spec.
    pub locale: Option<String>,
    pub encoding: Option<String>,
}

impl Instance {
    /// Makes the data directory of a new cluster. Nothing happens when this incarnation's data is there already; an unfinished
    /// folder has to be discarded first.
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
            // Nothing of initdb's own access rules is used; they are the strictest all the same.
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
        // A failed statement fails the program, and what it was stays out of logs and errors.
        let strict = [("exit_on_error", "on"), ("log_min_error_statement", "panic")];
        let strict = strict.map(|(name, value)| (name.to_string(), value.to_string()));
        // A standby start refuses settings below those in the control file, which are initdb's choice until now.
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

/// One statement per line, as a single-user backend reads them. The password goes in as its SCRAM verifier.
fn statements(bootstrap: &Bootstrap, verifier: &str) -> String {
    let (replication, rewind) = (role_names::REPLICATION_ROLE, role_names::REWIND_ROLE);
    let (owner, database) = (identifier(&bootstrap.owner), identifier(&bootstrap.database));
    let mut lines = vec![
        format!("CREATE ROLE {replication} LOGIN REPLICATION"),
        format!("CREATE ROLE {rewind} LOGIN"),
        // For the checkpoint before a rewind.
        format!("GRANT pg_checkpoint TO {rewind}"),
        format!("CREATE ROLE {owner} LOGIN NOSUPERUSER NOREPLICATION NOCREATEROLE NOBYPASSRLS PASSWORD '{verifier}'"),
        format!("CREATE DATABASE {database} OWNER {owner}"),
    ];
    lines.extend(internal_roles::READS.map(|function| format!("GRANT EXECUTE ON FUNCTION {function} TO {rewind}")));
    lines.push(String::new());
    lines.join("\n")
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// `initdb` writes some defaults into a file that is not used here. The one that changes what applications get stays with the data: older
/// clusters went without, and have indexes and rows by it.
async fn keep_defaults(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    let (from, to) = (config.data_dir.join("postgresql.conf"), config.data_dir.join(DEFAULTS_FILE));
    on_disk("keep the defaults of", &from.clone(), move || {
        let text = fs::read_to_string(from)?;
        let kept: String = text.lines().filter(|line| line.starts_with(KEPT)).map(|line| format!("{line}\n")).collect();
        files::replace(&to, kept.as_bytes(), config.owner(), Survives::PowerLoss)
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
