//! Hands the old leader's logical slots over. The new cluster cannot decode the old WAL, so each consumer must have confirmed the last
//! commit.
//!
//! Before version 17, Postgres does not save a slot's confirmed position at shutdown. So the running leader notes the next transaction id
//! once its consumers have confirmed everything. The shutdown checkpoint then proves that no transaction has followed.

use super::outcome::{LISTED_MAX, Obstacle, UpgradeError, refuse_if_any};
use super::session::Session;
use super::workspace::{NewVersion, read_note, write_note};
use crate::atomic_files::Survives;
use crate::instance::clients::terminate::CLIENTS;
use crate::instance::handle::applied_config::DynamicConfig;
use crate::instance::slots::logical::copy_tracking::slots_on_disk;
use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use pgstead_types::report::ClientAccess;
use pgstead_types::slots::{ALLOWED_PLUGINS, allows_plugin};
pub use pgstead_types::upgrades::CarriedSlot;
use pgstead_types::{Lsn, Tick};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::PoisonError;
use std::time::Duration;

const DOING: &str = "wait for the consumers of logical slots";
const LOGICAL: &str = "FROM pg_replication_slots s WHERE slot_type = 'logical' AND NOT temporary";
const NOTE: &str = "drained-slots.json";
const DESCRIBE_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
struct Drained {
    slots: Vec<CarriedSlot>,
    next_xid: u64,
}

/// An empty transaction after the last commit of a client.
#[derive(Clone, Copy, Deserialize)]
struct Mark {
    lsn: Lsn,
    next_xid: u64,
    is_alone: bool,
}

impl Instance {
    /// Lists the obstacles that only the leader can see: logical slots without a consumer, or whose plugin the new version lacks or refuses.
    pub async fn leader_obstacles(&self, new: &NewVersion) -> Result<Vec<Obstacle>, UpgradeError> {
        let (config, doing) = (self.config(), "list the logical slots");
        let session = Session::shared(&config).await?;
        let unused = format!(
            "SELECT format('the logical slot %s has no consumer that could confirm the last commit', slot_name) AS problem, \
             format('start its consumer, or run SELECT pg_drop_replication_slot(%L)', slot_name) AS remedy \
             {LOGICAL} AND NOT active LIMIT {LISTED_MAX}"
        );
        let mut obstacles = session.rows(doing, &unused).await?;
        let programs = config.of_version(new).programs();
        for plugin in session.run(doing, &format!("SELECT DISTINCT plugin {LOGICAL}")).await? {
            let libraries = programs.query(Program::PgConfig, "--pkglibdir").await.map_err(InstanceError::from)?;
            let library = programs.on_host(Path::new(libraries.trim())).join(&plugin).with_extension("so");
            let run = programs.command(Program::Postgres, ["--describe-config".to_string()]);
            let described = run.deadline(DESCRIBE_TIME_MAX).output().await.map_err(InstanceError::from)?.stdout;
            // The fifth column is the default.
            let built_in = described.lines().find(|line| line.starts_with(ALLOWED_PLUGINS));
            let asked = config.settings.iter().find(|(name, _)| name.eq_ignore_ascii_case(ALLOWED_PLUGINS));
            let allowed = asked.map(|(_, list)| list.as_str()).or_else(|| built_in?.split('\t').nth(4));
            if !pgstead_nofollow::exists(library) {
                let problem = format!("a logical slot uses the plugin {plugin}, which Postgres {} lacks", new.major);
                obstacles.push(Obstacle::new(problem, "install it on every node of the cluster, or drop the slot"));
            } else if allowed.is_some_and(|list| !allows_plugin(list, &plugin)) {
                let problem = format!("a logical slot uses the plugin {plugin}, which {ALLOWED_PLUGINS} does not list");
                let remedy = "add it to that setting, after a minor upgrade if the present version lacks the setting";
                obstacles.push(Obstacle::new(problem, remedy));
            }
        }
        Ok(obstacles)
    }

    /// Disconnects the leader's clients, and waits until the consumers of its logical slots have confirmed every commit. The caller must
    /// stop Postgres next. Does nothing without logical slots.
    pub async fn drain_slots(&self, within: Duration) -> Result<(), UpgradeError> {
        let config = self.config();
        if self.logical_slots_on_disk()?.is_empty() {
            return Ok(());
        }
        {
            let _changing = self.changing.lock().await;
            self.applied.lock().unwrap_or_else(PoisonError::into_inner).workers_held = true;
            self.load_config(DynamicConfig { access: ClientAccess::Holding, ..self.wanted() }).await?;
        }
        let session = Session::shared(&config).await?;
        let next_xid = await_consumers(&session, Tick::now() + within).await?;
        let slots = format!(
            "SELECT slot_name AS name, database, plugin, two_phase, coalesce((to_jsonb(s) ->> 'failover')::bool, true) AS failover {LOGICAL}"
        );
        let drained = Drained { slots: session.rows(DOING, &slots).await?, next_xid };
        write_note(&config, config.run_file(NOTE), drained, Survives::Processes).await?;
        Ok(())
    }

    /// The logical slots of a leader that has stopped cleanly after [`Instance::drain_slots`]. A slot that may lack a commit is an obstacle.
    pub async fn sealed_slots(&self) -> Result<Vec<CarriedSlot>, UpgradeError> {
        let names = self.logical_slots_on_disk()?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let control = self.control_data().await?;
        control.clean_stop().ok_or(InstanceError::StillRunning)?;
        let drained =
            read_note::<Drained>(&self.config().run_file(NOTE))?.filter(|drained| drained.next_xid == control.next_xid);
        let mut slots = drained.map(|drained| drained.slots).unwrap_or_default();
        slots.retain(|slot| names.contains(&slot.name));
        refuse_if_any(
            names.iter().filter(|name| slots.iter().all(|slot| slot.name != **name)).map(|name| behind(name)).collect(),
        )?;
        Ok(slots)
    }

    fn logical_slots_on_disk(&self) -> Result<Vec<String>, InstanceError> {
        let config = self.config();
        let slots = slots_on_disk(&config).map_err(InstanceError::file("inspect the slots in", &config.data_dir))?;
        Ok(slots.into_iter().filter_map(|(name, state)| state.map(|_| name)).collect())
    }
}

fn behind(slot: &str) -> Obstacle {
    Obstacle::new(
        format!("the consumer of the logical slot {slot} has not confirmed the last commit"),
        "let it catch up and report its position more often, pause jobs that write as a superuser, or drop the slot",
    )
}

/// Returns the next transaction id, at a moment when all earlier transactions have ended and the consumers have confirmed them.
async fn await_consumers(session: &Session, until: Tick) -> Result<u64, UpgradeError> {
    let end_writers = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
         WHERE ({CLIENTS} AND backend_type <> 'walsender') OR pid IN (SELECT pid FROM pg_stat_subscription)"
    );
    // The commit of this message flushes all earlier commits, also asynchronous ones. It is the last one if no other transaction is running.
    let mark = "SELECT pg_logical_emit_message(true, 'pgstead', 'upgrade') AS lsn, pg_current_xact_id()::text::int8 + 1 AS next_xid, \
                pg_snapshot_xmin(pg_current_snapshot()) = pg_current_xact_id() AS is_alone";
    let mut last: Option<Mark> = None;
    loop {
        if session.run(DOING, &end_writers).await?.is_empty() && last.is_none() {
            last = Some(session.row::<Mark>(DOING, mark).await?).filter(|mark| mark.is_alone);
        }
        let goal = last.map_or(Lsn(u64::MAX), |mark| mark.lsn);
        let lagging = session
            .run(DOING, &format!("SELECT slot_name {LOGICAL} AND (confirmed_flush_lsn >= '{goal}') IS NOT TRUE"))
            .await?;
        if let Some(Mark { next_xid, .. }) = last {
            // `age` counts up to the next transaction id without taking one.
            if session.run(DOING, &format!("SELECT age('{next_xid}'::xid8::xid)")).await? != ["0"] {
                last = None;
            } else if lagging.is_empty() {
                return Ok(next_xid);
            }
        }
        if Tick::now() > until {
            let names = if lagging.is_empty() {
                session.run(DOING, &format!("SELECT slot_name {LOGICAL}")).await?
            } else {
                lagging
            };
            return Err(UpgradeError::Obstacles(names.iter().take(LISTED_MAX).map(|name| behind(name)).collect()));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
