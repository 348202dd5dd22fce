//! The head's work during the pause: it stops at the seal, runs `pg_upgrade` on its own copy of the data, adds what `pg_upgrade` leaves out,
//! and writes the delta. Nothing here may write a table file, because standbys link their own.

use super::collations::{self, Collation};
use super::delta::{self, Manifest};
use super::outcome::{Obstacle, UpgradeError, refuse_if_any};
use super::prepare::Prepared;
use super::private_server::{self, PrivateServer};
use super::session::{Database, STEP_TIME_MAX, Session};
use super::subscriptions::{self, Subscription};
use super::table_files::Listing;
use super::workspace::{Converted, LeftToDo, NewVersion, write_note};
use super::{checks, pg_upgrade, statistics};
use crate::atomic_files::{self, Survives};
use crate::guard::StopMode;
use crate::instance::config::postgresql_conf::DEFAULTS_FILE;
use crate::instance::copy::linked_tablespaces::LinkedTablespaces;
use crate::instance::data_directory::mark_partial;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::lifecycle::single_user_recovery::remove_signals;
use crate::instance::wal::timelines::number_of_segment;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use pgstead_nofollow as fs;
use pgstead_types::majors;
use pgstead_types::report::CleanStop;
use pgstead_types::upgrades::CarriedSlot;
use std::io;

/// Most of the time for a small database is the start of its session, so several are read at once.
const SESSIONS_MAX: usize = 3;

/// The state of the old cluster that `pg_upgrade` does not carry.
struct Carried {
    /// The statement that gives the bootstrap superuser its attributes back.
    superuser: String,
    databases: Vec<CarriedDatabase>,
}

struct CarriedDatabase {
    database: Database,
    has_statistics: bool,
    subscriptions: Vec<Subscription>,
    collations: Vec<Collation>,
}

impl Instance {
    /// Converts the data of a running member, after [`Instance::prepare_upgrade`]. Afterwards the configuration names the new version, and
    /// Postgres is down. Without a seal, Postgres stops wherever it is, and subscriptions lose their slots.
    ///
    /// A failure destroys this copy of the data, so it must belong to a fork.
    pub async fn convert(
        &self,
        new: &NewVersion,
        seal: Option<CleanStop>,
        slots: &[CarriedSlot],
    ) -> Result<Converted, UpgradeError> {
        if let Some(converted) = self.earlier_conversion(new).await? {
            return Ok(converted);
        }
        let config = self.config();
        let (staged, prepared) = (config.staged(new), Prepared::read(&config, new)?);
        if let Some(seal) = seal {
            self.await_seal(seal).await?;
        }
        // The restartpoint leaves the stop nothing to write.
        let flush = async { Ok::<_, UpgradeError>(Session::shared(&config).await?.checkpoint().await?) };
        let (carried, ()) = tokio::try_join!(Carried::read(&config, new), flush)?;
        self.stop(StopMode::Fast, STEP_TIME_MAX).await?;
        if let Some(seal) = seal {
            self.stop_at_seal(seal).await?;
        }
        let control = ControlData::read(&config).await?;
        mark_partial(&config, "upgrade").await?;
        private_server::configure(&config, &control).await?;
        private_server::configure(&staged, &control).await?;
        // At the seal, the end of recovery must change no table either, so it needs no sync. Elsewhere it replays WAL.
        let sealed_files = list(&config).await?;
        end_recovery(&config, if seal.is_some() { "fsync=off" } else { "fsync=on" }).await?;
        let old_files = if seal.is_some() { sealed_files } else { list(&config).await? };

        let linked = LinkedTablespaces::unfold(&config).await?;
        pg_upgrade::run(&config, &staged, &prepared.origin.superuser).await?;
        linked.fold_into(vec![config.data_dir.clone(), staged.data_dir.clone()]).await?;
        let server = PrivateServer::start(&staged, &prepared.origin.superuser).await?;
        let shared = server.session("template1").await?;
        refuse_if_any(checks::check_plugins(&shared, slots).await?)?;
        let mut left = carried.restore(&server, &shared, &config, &prepared).await?;
        if seal.is_none() {
            subscriptions::detach_all(&shared).await?;
            left.subscriptions.clear();
        }
        server.stop().await?;
        write_note(&config, staged.left_to_do_file(), left, Survives::Processes).await?;

        let converted = self.pack(&staged, &old_files, control.system_identifier, seal).await?;
        self.adopt_staged(new, &converted).await?;
        Ok(converted)
    }

    /// Checks the linked files, syncs the others, and writes them into the delta.
    async fn pack(
        &self,
        staged: &InstanceConfig,
        old_files: &Listing,
        old_system_identifier: String,
        seal: Option<CleanStop>,
    ) -> Result<Converted, UpgradeError> {
        let control = ControlData::read(staged).await?;
        let start = control.clean_stop().ok_or(UpgradeError::Interrupted)?;
        let (major, system_identifier) = (staged.major, control.system_identifier.clone());
        let (old, new) = (self.config(), staged.clone());
        on_disk("complete", &staged.data_dir, move || tidy_up(&old, &new, &control)).await?;
        let mut files = list(staged).await?;
        let linked = files.take_linked(old_files).map_err(|file| {
            let problem =
                format!("the table file {file} changed during pg_upgrade, and standbys would lack that change");
            Obstacle::new(problem, "disable the event trigger or the preloaded library that uses this table")
        })?;
        let manifest = Manifest {
            format: delta::FORMAT,
            old_system_identifier,
            seal,
            major,
            system_identifier: system_identifier.clone(),
            start,
            directories: files.directories.clone(),
            files: files.files.iter().map(|(path, file)| (path.clone(), file.bytes)).collect(),
            linked,
        };
        let (path, packed, synced) = (self.config().delta_path(), staged.data_dir.clone(), staged.data_dir.clone());
        let ((delta_sha256, delta_bytes), ()) = tokio::try_join!(
            on_disk("pack", &staged.data_dir, move || delta::write(&path, &manifest, &packed)),
            on_disk("sync", &staged.data_dir, move || files.sync(&synced)),
        )?;
        Ok(Converted { major, system_identifier, delta_sha256, delta_bytes, start })
    }
}

impl CarriedDatabase {
    async fn read(config: &InstanceConfig, new: &NewVersion, database: Database) -> Result<Self, InstanceError> {
        let old = Session::open(config, &database.name).await?;
        let has_statistics =
            !majors::UPGRADE_KEEPS_STATISTICS.is_in(new.major) && statistics::export(&old, config, &database).await?;
        let (subscriptions, collations) = (subscriptions::read(&old).await?, collations::used(&old).await?);
        Ok(Self { database, has_statistics, subscriptions, collations })
    }
}

impl Carried {
    /// Also repeats the checks whose result may have changed since the preparation.
    async fn read(config: &InstanceConfig, new: &NewVersion) -> Result<Self, UpgradeError> {
        let shared = Session::shared(config).await?;
        let mut obstacles = checks::check_cluster(&shared).await?;
        let superuser = "SELECT format('UPDATE pg_authid SET rolcanlogin = %L WHERE oid = 10', rolcanlogin) FROM pg_roles WHERE oid = 10";
        let superuser = shared.run("read the bootstrap superuser", superuser).await?.concat();
        let (listed, mut databases) = (shared.databases().await?, Vec::<CarriedDatabase>::new());
        for some in listed.chunks(SESSIONS_MAX) {
            let reading: Vec<_> = some.iter().map(|one| CarriedDatabase::read(config, new, one.clone())).collect();
            databases.extend(futures::future::try_join_all(reading).await?);
        }
        for CarriedDatabase { database, subscriptions, .. } in &databases {
            obstacles.extend(subscriptions.iter().filter_map(|found| found.obstacle(&database.name)));
        }
        refuse_if_any(obstacles)?;
        Ok(Self { superuser, databases })
    }

    async fn restore(
        self,
        server: &PrivateServer,
        shared: &Session,
        config: &InstanceConfig,
        prepared: &Prepared,
    ) -> Result<LeftToDo, UpgradeError> {
        let mut left = LeftToDo::default();
        for CarriedDatabase { database, has_statistics, subscriptions, collations } in self.databases {
            let changes = collations::changed(collations, shared).await?;
            refuse_if_any(prepared.collations.obstacles(&database.name, &changes))?;
            left.reindex.extend((!changes.is_empty()).then(|| database.name.clone()));
            if !has_statistics && subscriptions.is_empty() {
                continue;
            }
            let new = server.session(&database.name).await?;
            if has_statistics && !statistics::import(&new, config, &database).await? {
                tracing::warn!(database = %database.name, "the new version refused the old statistics; ANALYZE will lengthen the pause");
                left.analyze.push(database.name.clone());
            }
            for subscription in subscriptions {
                subscription.restore(&new).await?;
                left.subscriptions.extend(subscription.enabled.then(|| (database.name.clone(), subscription.name)));
            }
        }
        shared.run("restore the bootstrap superuser", &self.superuser).await?;
        Ok(left)
    }
}

async fn list(config: &InstanceConfig) -> Result<Listing, InstanceError> {
    let data_dir = config.data_dir.clone();
    on_disk("list", &config.data_dir, move || Listing::of(&data_dir)).await
}

/// Gives a stopped standby the clean shutdown of a primary, which `pg_upgrade` requires. No worker starts in single-user mode.
async fn end_recovery(config: &InstanceConfig, fsync: &str) -> Result<(), InstanceError> {
    remove_signals(config).await?;
    // pg_upgrade would check and carry this member's copies of slots. The old leader has the originals.
    let slots = config.data_dir.join("pg_replslot");
    on_disk("empty", &slots.clone(), move || {
        fs::read_dir(slots)?.try_for_each(|slot| fs::remove_dir_all(slot?.path()))
    })
    .await?;
    let args =
        ["--single", "-D", &config.data_dir.to_string_lossy(), "-c", "exit_on_error=on", "-c", fsync, "template1"];
    // pg_upgrade logs in as the bootstrap superuser, which an administrator may have locked.
    let unlock = "SET search_path = pg_catalog\n\
                  UPDATE pg_authid SET rolcanlogin = true, rolsuper = true WHERE oid = 10 AND NOT (rolcanlogin AND rolsuper)\n";
    let run = config.programs().command(Program::Postgres, args.map(str::to_string));
    run.stdin(unlock.into()).deadline(STEP_TIME_MAX).output().await?;
    Ok(())
}

/// Gives the new data directory the old one's defaults, and removes the WAL that its first start does not read.
fn tidy_up(old: &InstanceConfig, staged: &InstanceConfig, control: &ControlData) -> io::Result<()> {
    private_server::unconfigure(staged)?;
    if fs::exists(old.data_dir.join(DEFAULTS_FILE)) {
        let defaults = fs::read(old.data_dir.join(DEFAULTS_FILE))?;
        atomic_files::replace(&staged.data_dir.join(DEFAULTS_FILE), &defaults, staged.owner(), Survives::Processes)?;
    }
    for entry in fs::read_dir(staged.pg_wal())? {
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|name| number_of_segment(name, control.segment_bytes));
        if number.is_some_and(|number| number < control.redo.0 / control.segment_bytes) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
