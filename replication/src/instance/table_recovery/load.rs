//! Starts the copy for pgstead alone, plans, and loads the objects up to the commit. The caller records the proof, and then commits.

use super::comparison::Expectations;
use super::copy::{self, Prepared};
use super::definitions::Builder;
use super::entries;
use super::outcome::{staging_database, write_proof};
use super::plan::{self, Plan};
use super::session::{Result, Session, enter, enter_alone, obstacle, unreachable_cluster};
use super::undo;
use super::waits::Waits;
use crate::atomic_files;
use crate::instance::disk::control_data::ControlData;
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::handle::processes::end_private_server;
use crate::instance::upgrade::private_server::{self, PORT, PrivateServer};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::remote::{Remote, quote_identifier, quote_literal};
use pgstead_types::Bytes;
use pgstead_types::backups::{Objects, RecoveryReport, Wanted};
use pgstead_types::server_address::ServerAddress;
use serde::{Deserialize, Serialize};
use std::sync::PoisonError;

/// The loaded transaction holds locks, so it ends if its commit does not come.
const AWAIT_COMMIT: &str = "SET idle_in_transaction_session_timeout = '60s'";
/// A database may have user mappings, whose definitions have passwords.
const UNLOGGED: &str =
    "SET log_statement = none; SET log_min_duration_statement = -1; SET log_min_error_statement = panic;
    SET pg_stat_statements.track_utility = off; SET pgaudit.log = none";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoadOrder {
    pub wanted: Wanted,
    /// The running cluster, with a superuser that nothing else uses. Its other sessions are ended.
    pub into: ServerAddress,
    pub dry_run: bool,
    /// The least space that a member can spare. Only an undo checks it, because its size is known without a dry run.
    #[serde(default)]
    pub room: Option<Bytes>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Loaded {
    pub report: RecoveryReport,
    /// Present if the objects await [`Instance::commit_objects`]. Absent after a dry run, and if the report has obstacles.
    pub proof: Option<String>,
}

impl InstanceError {
    /// True if [`Instance::load_objects`] needed a file that a partial restore has left out, and made unreadable.
    pub fn lacks_file_of_copy(&self) -> bool {
        self.sql_state() == Some("42501")
    }
}

impl Instance {
    /// Loads objects of this replayed copy into a running cluster, where they stay invisible. After an error, another attempt may succeed.
    /// Afterwards the copy is only good for such an attempt, and for deleting.
    pub async fn load_objects(&self, order: &LoadOrder, progress: CloneProgress<'_>) -> Result<Loaded> {
        drop(self.take_load());
        let config = InstanceConfig { port: PORT, ..(*self.config()).clone() };
        let mut report = RecoveryReport::default();
        let (loaded, stopped) = if let Objects::Accident(_) = order.wanted.objects {
            (Box::pin(undo_accident(&config, order, &mut report, progress)).await, Ok(()))
        } else {
            let server = start_copy(&config).await?;
            (Box::pin(load(&config, order, &mut report, progress)).await, server.stop().await)
        };
        let (open, proof) = match loaded {
            Ok(loaded) => loaded.unzip(),
            Err(InstanceError::ObjectRefused { why }) => {
                report.obstacles.push(why);
                (None, None)
            }
            Err(error) => return Err(error),
        };
        stopped?;
        *self.load.lock().unwrap_or_else(PoisonError::into_inner) = open;
        Ok(Loaded { report, proof })
    }

    /// Commits the last load. After an error, only [`settle_load`](super::outcome::settle_load) knows the outcome.
    pub async fn commit_objects(&self) -> Result {
        let open = self.take_load().ok_or_else(|| InstanceError::Source { why: "no load awaits its commit".into() })?;
        open.rows("commit the load", "COMMIT").await.map(drop).map_err(unreachable_cluster)
    }

    fn take_load(&self) -> Option<Remote> {
        self.load.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

async fn start_copy(config: &InstanceConfig) -> Result<PrivateServer> {
    end_private_server(config).await?;
    let lock = config.data_dir.join("postmaster.pid");
    atomic_files::remove(&lock).map_err(InstanceError::file("remove", &lock))?;
    private_server::configure(config, &ControlData::read(config).await?).await?;
    let started = PrivateServer::start(config, "").await;
    started.map_err(|error| InstanceError::SingleUserMode { doing: "start on the copy".into(), why: error.to_string() })
}

async fn enter_database(order: &LoadOrder) -> Result<Remote> {
    let gone =
        format!("the cluster has no database {}; create it, or recover the whole database", order.wanted.database);
    enter(&order.into, &order.wanted.database).await?.ok_or_else(|| obstacle(gone))
}

/// Ends the work of the open transaction. Returns its proof.
async fn await_commit(cluster: Session<'_>, order: &LoadOrder, progress: CloneProgress<'_>) -> Result<String> {
    let proof = cluster.run("finish the load", "SELECT gen_random_uuid()").await?.concat();
    cluster
        .run("finish the load", &format!("DISCARD TEMP; {}; {AWAIT_COMMIT}", write_proof(&order.into, &proof)))
        .await?;
    progress(100);
    Ok(proof)
}

/// Like [`load`], from what [`Instance::read_accident`] has stored.
async fn undo_accident(
    config: &InstanceConfig,
    order: &LoadOrder,
    report: &mut RecoveryReport,
    progress: CloneProgress<'_>,
) -> Result<Option<(Remote, String)>> {
    drop(enter_alone(&order.into).await?);
    let (leader, address) = (enter_database(order).await?, order.into.with_database(&order.wanted.database));
    let cluster = Session::Cluster(leader.client());
    let mut undoing = undo::Undoing::prepare(config, cluster, &address, order.room, progress).await?;
    if order.dry_run {
        *report = undoing.describe().await?;
        return Ok(None);
    }
    *report = undoing.run(config, &order.wanted.database).await?;
    let proof = await_commit(cluster, order, progress).await?;
    Ok(Some((leader, proof)))
}

/// Returns the session with the open transaction, and its proof.
async fn load(
    config: &InstanceConfig,
    order: &LoadOrder,
    report: &mut RecoveryReport,
    progress: CloneProgress<'_>,
) -> Result<Option<(Remote, String)>> {
    let (wanted, doing) = (&order.wanted, "look at the cluster");
    let is_whole = wanted.objects == Objects::Database;
    let mut leader = enter_alone(&order.into).await?;
    if !is_whole {
        leader = enter_database(order).await?;
    }
    let cluster = Session::Cluster(leader.client());
    let extensions = cluster.run(doing, "SELECT extname FROM pg_extension").await?;
    let Prepared { sql, roots, database } = copy::prepare(config, wanted, &extensions).await?;
    let copy = Session::Copy(sql.client());
    let entries = entries::read(config, copy, &database).await?;
    let (plan, planned) = plan::make(copy, cluster, entries, &roots, wanted.rename.is_some(), !order.dry_run).await?;
    *report = planned;
    let find = format!("SELECT 1 FROM pg_database WHERE datname = {}", quote_literal(&database));
    if is_whole && !cluster.run(doing, &find).await?.is_empty() {
        report.obstacles.push(format!("database {database} exists; choose another name with --as"));
    }
    if order.dry_run || !report.obstacles.is_empty() {
        return Ok(None);
    }
    if is_whole {
        let staging = staging_database(&order.into.user);
        create_database(cluster, &plan, &staging).await?;
        fill_database(&order.into, &staging, copy, &plan, report, progress).await?;
        name_database(cluster, &staging, &database).await?;
        Builder { plan: &plan, cluster, report }.finish_database().await?;
    } else {
        let mut waits = Waits::new(cluster, &order.into.with_database(&database)).await?;
        cluster.run(doing, "BEGIN").await?;
        Builder { plan: &plan, cluster, report }.fill(copy, progress).await?;
        let filled = report.clone();
        while waits.attempt(Builder { plan: &plan, cluster, report }.join()).await?.is_none() {
            report.clone_from(&filled);
        }
    }
    let mut expected = Expectations::default();
    plan.taken.iter().chain(&plan.compared).for_each(|at| expected.created(&plan.entries, *at));
    expected.save(config, &database, report).await?;
    let proof = await_commit(cluster, order, progress).await?;
    Ok(Some((leader, proof)))
}

/// `CREATE DATABASE` cannot be part of a transaction. So the database is loaded under another name, and closed to users.
async fn create_database(cluster: Session<'_>, plan: &Plan, staging: &str) -> Result {
    let (doing, staging) = ("create the database", quote_identifier(staging));
    let create = plan.entries.iter().filter(|entry| entry.kind == "DATABASE").find_map(|entry| {
        let options =
            entry.sql.strip_prefix(&format!("CREATE DATABASE {} ", entry.names().1))?.trim_end().strip_suffix(';')?;
        Some(format!("CREATE DATABASE {staging} {options} OWNER {} CONNECTION LIMIT 0", quote_identifier(&entry.owner)))
    });
    let create =
        create.ok_or_else(|| obstacle("the dump does not define the database; use `cluster restore`".into()))?;
    cluster.run(doing, &format!("DROP DATABASE IF EXISTS {staging} WITH (FORCE)")).await?;
    cluster.run(doing, &create).await.map(drop)
}

async fn fill_database(
    into: &ServerAddress,
    staging: &str,
    copy: Session<'_>,
    plan: &Plan,
    report: &mut RecoveryReport,
    progress: CloneProgress<'_>,
) -> Result {
    let gone = || InstanceError::Source { why: format!("database {staging} is gone") };
    let inside = enter(into, staging).await?.ok_or_else(gone)?;
    let (cluster, doing) = (Session::Cluster(inside.client()), "load the database");
    cluster.run(doing, &format!("BEGIN; {UNLOGGED}")).await?;
    let mut builder = Builder { plan, cluster, report };
    builder.fill(copy, progress).await?;
    builder.join().await?;
    cluster.run(doing, "DISCARD TEMP; COMMIT").await.map(drop)
}

/// Begins the transaction that makes the database appear. A session in it would prevent the renaming.
async fn name_database(cluster: Session<'_>, staging: &str, database: &str) -> Result {
    let (doing, old, new) = ("name the database", quote_identifier(staging), quote_identifier(database));
    cluster.run(doing, &format!("ALTER DATABASE {old} ALLOW_CONNECTIONS false")).await?;
    let name = format!(
        "BEGIN; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = {};
         ALTER DATABASE {old} RENAME TO {new}; ALTER DATABASE {new} ALLOW_CONNECTIONS true CONNECTION LIMIT -1",
        quote_literal(staging)
    );
    cluster.run(doing, &name).await.map(drop)
}
