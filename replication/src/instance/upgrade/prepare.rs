//! The head's work before the pause: `initdb` of the new version beside the running data, and the search for obstacles.

use super::collations::{self, Change, Collation};
use super::outcome::{LISTED_MAX, Obstacle, UpgradeError, refuse_if_any};
use super::private_server::{self, PrivateServer};
use super::session::{STEP_TIME_MAX, Session};
use super::workspace::{NewVersion, clear_workspace, read_note, write_note};
use super::{checks, quick_programs, subscriptions};
use crate::atomic_files::{self, Survives};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::wal::wal_directory::finish_wal_link;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use pgstead_nofollow as fs;
use pgstead_types::majors;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// What to do if the new installation has another version of a collation that is in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChangedCollations {
    Refuse,
    Reindex,
}

/// What the operator should know about an upgrade that has no obstacle.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct UpgradeSurvey {
    pub tables: u64,
    /// The first unlogged tables, which will be empty.
    pub unlogged: Vec<String>,
    /// The first updates of extensions that the operator should run afterwards.
    pub to_do: Vec<String>,
    /// The databases whose text indexes will be rebuilt in the pause.
    pub reindex: Vec<String>,
}

/// The facts of the old cluster that `initdb` must repeat.
#[derive(Serialize, Deserialize)]
pub(super) struct Origin {
    /// The bootstrap superuser.
    pub superuser: String,
    checksums: bool,
}

/// The note that the staging directory is ready for `pg_upgrade`.
#[derive(Serialize, Deserialize)]
pub(super) struct Prepared {
    new: NewVersion,
    pub origin: Origin,
    pub collations: ChangedCollations,
}

impl Prepared {
    fn path(config: &InstanceConfig) -> PathBuf {
        config.work_dir().join("prepared.json")
    }

    pub fn read(config: &InstanceConfig, new: &NewVersion) -> Result<Self, UpgradeError> {
        let prepared = read_note::<Self>(&Self::path(config))?;
        prepared
            .filter(|prepared| prepared.new == *new && fs::exists(config.staging_dir()))
            .ok_or(UpgradeError::Interrupted)
    }
}

impl Instance {
    /// Prepares [`Instance::convert`], or lists the obstacles. Postgres must accept connections, and its data is only read. Every call
    /// starts afresh.
    pub async fn prepare_upgrade(
        &self,
        new: &NewVersion,
        collations: ChangedCollations,
    ) -> Result<UpgradeSurvey, UpgradeError> {
        let config = self.config();
        let staged = config.staged(new);
        let pg_upgrade = staged.programs().file_of(Program::PgUpgrade);
        if !fs::exists(&pg_upgrade) {
            let remedy = format!("install all programs of Postgres {}", new.major);
            return Err(Obstacle::new(format!("{} is missing", pg_upgrade.display()), remedy).into());
        }
        let old = Session::shared(&config).await?;
        let query = "SELECT rolname AS superuser, current_setting('data_checksums')::bool AS checksums FROM pg_roles WHERE oid = 10";
        let origin: Origin = old.row("find the bootstrap superuser", query).await?;
        let control = self.control_data().await?;
        clear_workspace(&config).await?;
        initdb(&config, &staged, &origin, control.segment_bytes).await?;

        let mut obstacles = checks::check_cluster(&old).await?;
        obstacles.extend(checks::check_spec(&staged, &config.work_dir()).await?);
        // The other checks must also run if the spec's settings are an obstacle.
        private_server::configure(&InstanceConfig { settings: Default::default(), ..staged.clone() }, &control).await?;
        let server = PrivateServer::start(&staged, &origin.superuser).await?;
        let empty = server.session("postgres").await?;
        obstacles.extend(checks::check_stored_settings(&old, &empty).await?);
        let mut survey = UpgradeSurvey::default();
        for database in old.databases().await? {
            let inside = Session::open(&config, &database.name).await?;
            obstacles.extend(survey.add_database(&inside, &empty, &database.name, collations).await?);
        }
        server.stop().await?;
        refuse_if_any(obstacles)?;

        quick_programs::install(&config, &staged).await?;
        // The stop in the pause then has fewer pages to write.
        old.checkpoint().await?;
        let flushed = staged.data_dir.clone();
        on_disk("sync", &staged.data_dir, move || super::table_files::Listing::of(&flushed)?.sync(&flushed)).await?;
        let prepared = Prepared { new: new.clone(), origin, collations };
        write_note(&config, Prepared::path(&config), prepared, Survives::PowerLoss).await?;
        survey.unlogged.truncate(LISTED_MAX);
        survey.to_do.truncate(LISTED_MAX);
        Ok(survey)
    }
}

impl UpgradeSurvey {
    async fn add_database(
        &mut self,
        old: &Session,
        new: &Session,
        database: &str,
        choice: ChangedCollations,
    ) -> Result<Vec<Obstacle>, InstanceError> {
        #[derive(Deserialize)]
        struct Tables {
            count: u64,
            unlogged: Vec<String>,
        }
        let query = "SELECT count(*), coalesce(array_agg(oid::regclass) FILTER (WHERE relpersistence = 'u'), '{}') AS unlogged \
                     FROM pg_class WHERE relkind IN ('r', 'm') AND oid >= 16384 AND relpersistence <> 't'";
        let tables: Tables = old.row("count the tables", query).await?;
        self.tables += tables.count;
        self.unlogged.extend(tables.unlogged.iter().map(|table| format!("{table}, in database {database}")));
        let (mut obstacles, updates) = checks::check_extensions(old, new, database).await?;
        self.to_do.extend(updates);
        obstacles.extend(subscriptions::read(old).await?.iter().filter_map(|found| found.obstacle(database)));
        let changes = collations::changed(collations::used(old).await?, new).await?;
        self.reindex.extend((!changes.is_empty()).then(|| database.to_string()));
        if changes.iter().any(|(_, change)| matches!(change, Change::Words)) {
            self.to_do.push(format!(
                "compute the stored tsvector columns of database {database} again, if they have words outside ASCII"
            ));
        }
        obstacles.extend(choice.obstacles(database, &changes));
        Ok(obstacles)
    }
}

impl ChangedCollations {
    pub(super) fn obstacles(self, database: &str, changes: &[(Collation, Change)]) -> Vec<Obstacle> {
        let same_library = "install a build of the new version that uses the same collation library";
        let obstacle = |(collation, change): &(Collation, Change)| {
            let uses = format!("database {database} uses the collation {}", collation.name);
            let changes = match change {
                Change::Version(version) => {
                    format!("{uses}, whose version changes from {} to {version}", collation.version)
                }
                Change::Words => format!("{uses}, by which the new version changes the case of words in text search"),
                Change::Unavailable { why } => {
                    return Some(Obstacle::new(format!("{uses}, which the new version lacks: {why}"), same_library));
                }
            };
            if collation.bounds_partitions && !matches!(change, Change::Words) {
                return Some(Obstacle::new(
                    format!("{changes}, so rows could be in the wrong range partition"),
                    same_library,
                ));
            }
            let remedy = "add --reindex to rebuild the indexes during the pause";
            (self == Self::Refuse).then(|| Obstacle::new(format!("{changes}, so indexes could miss rows"), remedy))
        };
        changes.iter().filter_map(obstacle).collect()
    }
}

async fn initdb(
    config: &InstanceConfig,
    staged: &InstanceConfig,
    origin: &Origin,
    segment_bytes: u64,
) -> Result<(), InstanceError> {
    let of = config.clone();
    let wal_directory = on_disk("make", &staged.data_dir, move || {
        atomic_files::ensure_directory(&of.work_dir(), of.owner())?;
        atomic_files::ensure_directory(&of.staging_dir(), of.owner())?;
        of.new_wal_directory()
    });
    // pg_upgrade replaces the locale and the encoding with the old cluster's.
    let mut args =
        ["--pgdata", &staged.data_dir.to_string_lossy(), "--locale=C", "--encoding=UTF8", "--auth=reject", "--no-sync"]
            .map(str::to_string)
            .to_vec();
    args.extend([format!("--username={}", origin.superuser), format!("--wal-segsize={}", segment_bytes >> 20)]);
    args.extend(wal_directory.await?.map(|directory| format!("--waldir={}", directory.display())));
    match origin.checksums {
        true => args.push("--data-checksums".to_string()),
        false if majors::CHECKSUMS_BY_DEFAULT.is_in(staged.major) => args.push("--no-data-checksums".to_string()),
        false => {}
    }
    staged.programs().command(Program::Initdb, args).deadline(STEP_TIME_MAX).output().await?;
    finish_wal_link(staged).await
}
