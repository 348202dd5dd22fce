//! Tests on one node, with its own Postgres programs, whether it could stream from a source and read the source's indexes.

use super::sample_order::hash_of_order;
use crate::atomic_files;
use crate::instance::{InstanceError, extract_error_text};
use crate::postgres_programs::{PostgresPrograms, Program};
use crate::remote::{quote_literal, write_conninfo};
use crate::run::RunError;
use pgstead_types::server_address::ServerAddress;
use pgstead_types::source_facts::CollationVersion;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PROGRAM_TIME_MAX: Duration = Duration::from_secs(50);
/// Far above the OIDs that `CREATE COLLATION` takes in a new cluster.
const UNUSED_OID: usize = 1 << 30;

/// Its directory holds the source's password, and is removed when this is dropped.
pub struct NodeTrial {
    programs: PostgresPrograms,
    directory: PathBuf,
}

impl NodeTrial {
    /// `scratch` must belong to Postgres' OS user, and only one trial may use it at a time.
    pub fn new(programs: PostgresPrograms, scratch: &Path) -> Result<Self, InstanceError> {
        let directory = scratch.join("import-check");
        atomic_files::remove_directory(&directory)
            .and_then(|()| atomic_files::ensure_directory(&directory, programs.user()))
            .map_err(InstanceError::file("make", &directory))?;
        Ok(Self { programs: programs.with_directory(&directory), directory })
    }

    /// Returns libpq's error if a replication connection fails. `pg_hba.conf` has separate lines for those.
    pub async fn replication_failure(&self, address: &ServerAddress) -> Result<Option<String>, InstanceError> {
        let conninfo = write_conninfo(address, &self.directory, self.programs.user());
        let conninfo = conninfo.map_err(InstanceError::file("write into", &self.directory))? + " replication=true";
        let args = ["--no-psqlrc", "--no-password", "--command=IDENTIFY_SYSTEM", "--dbname", &conninfo];
        match self.programs.command(Program::Psql, args.map(str::to_string)).deadline(PROGRAM_TIME_MAX).output().await {
            Ok(_) => Ok(None),
            Err(RunError::Failed { stderr, .. }) => {
                Ok(Some(stderr.trim_start_matches("psql: error: ").split_whitespace().collect::<Vec<_>>().join(" ")))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Describes each collation that this host lacks, has in another version, or sorts differently. Only a server can tell, so this runs `initdb`.
    pub async fn other_collations(&self, used: &BTreeSet<CollationVersion>) -> Result<Vec<String>, InstanceError> {
        if used.is_empty() {
            return Ok(Vec::new());
        }
        let data = self.directory.join("data").to_string_lossy().into_owned();
        let args = ["--pgdata", &data, "--no-sync", "--locale=C", "--encoding=UTF8", "--auth=reject"];
        self.programs.command(Program::Initdb, args.map(str::to_string)).deadline(PROGRAM_TIME_MAX).output().await?;
        let args = ["--single", "-F", "-D", &data, "postgres"].map(str::to_string);
        let script: String = used.iter().enumerate().map(|(number, used)| version_query(number, used)).collect();
        let run = self.programs.command(Program::Postgres, args).stdin(script.into_bytes());
        let output = run.deadline(PROGRAM_TIME_MAX).output().await?;
        let describe = |(number, used): (usize, &CollationVersion)| {
            let CollationVersion { locale, version, order, .. } = used;
            let answer =
                output.stdout.split_once(&format!(" v{number} = \"")).and_then(|(_, rest)| rest.split_once('"'));
            match answer.and_then(|(answer, _)| answer.split_once(' ')) {
                None => Some(format!("{locale} cannot be used ({})", extract_error_text(&output.stderr))),
                Some((_, here)) if !version.is_empty() && here != version => {
                    Some(format!("{locale} has version {here}, and the source's indexes need {version}"))
                }
                Some((hash, _)) if order.as_ref().is_some_and(|order| order.hash != hash) => Some(format!(
                    "{locale} sorts differently from the source's, so the copied indexes would be corrupt"
                )),
                Some(_) => None,
            }
        };
        Ok(used.iter().enumerate().filter_map(describe).collect())
    }
}

/// Lines for single-user mode. They insert a libc collation into the catalog, because `CREATE COLLATION` refuses locales of other encodings.
/// The row must have its locale from the start: a backend keeps the first locale that it has seen for a collation's OID.
fn version_query(number: usize, used: &CollationVersion) -> String {
    let [locale, rules] = [&used.locale, &used.rules].map(|text| quote_literal(&text.replace(char::is_control, " ")));
    let name = format!("c{number}");
    let create = match (used.is_icu, used.rules.is_empty()) {
        (true, true) => format!("CREATE COLLATION {name} (provider = icu, locale = {locale})"),
        (true, false) => format!("CREATE COLLATION {name} (provider = icu, locale = {locale}, rules = {rules})"),
        (false, _) => format!(
            "INSERT INTO pg_collation SELECT (jsonb_populate_record(c, jsonb_build_object('oid', {}, 'collname', '{name}', \
             'collcollate', {locale}, 'collctype', {locale}))).* FROM pg_collation c WHERE collname = 'C'",
            UNUSED_OID + number
        ),
    };
    let order = hash_of_order(&name, used.order.as_ref().is_some_and(|order| order.has_unicode));
    format!(
        "{create}\nSELECT concat({order}, ' ', pg_collation_actual_version(oid)) AS v{number} FROM pg_collation WHERE collname = '{name}'\n"
    )
}

impl Drop for NodeTrial {
    fn drop(&mut self) {
        if let Err(error) = atomic_files::remove_directory(&self.directory) {
            tracing::warn!(%error, "cannot remove the files of an import's check");
        }
    }
}
