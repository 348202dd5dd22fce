//! The new leader's work after an upgrade. Reading a table can prune its pages, so `REINDEX` and `ANALYZE` run only here, where the
//! standbys receive their WAL.

use super::outcome::{LISTED_MAX, Obstacle, UpgradeError};
use super::session::Session;
use super::slots::CarriedSlot;
use super::subscriptions::IN_THIS_DATABASE;
use super::workspace::{LeftToDo, read_note};
use crate::instance::clients::objects::literal;
use crate::instance::connection::role_names::REWIND_ROLE;
use crate::instance::restore::data_checks::{OUTDATED, TEXT_INDEXES, search_path_of};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_types::majors;

/// Lists the tables, beginning with those that lack statistics after an upgrade. Autovacuum never analyzes partitioned tables.
const TABLES: &str = "SELECT oid::regclass AS name, relowner FROM pg_class c WHERE oid >= 16384 AND relkind IN ('r', 'm', 'p') \
    AND relpersistence <> 't' AND NOT relispartition ORDER BY oid IN (SELECT stxrelid FROM pg_statistic_ext) DESC, \
    (SELECT count(*) FROM pg_statistic WHERE starelid = c.oid) < relnatts DESC";

const SEARCH_PATH_REMEDY: &str =
    "if an index or statistics call a function that needs a search path, run ALTER FUNCTION ... SET search_path";

/// How far the work has come. It is a comment on one of pgstead's roles, so that the next leader knows it too. `pg_upgrade` keeps
/// comments, so it names the version.
#[derive(Clone, Copy)]
enum Stage {
    Finished,
    Subscribed,
}

impl Stage {
    fn comment(self, major: u16) -> String {
        match self {
            Self::Finished => format!("upgraded to {major}"),
            Self::Subscribed => format!("upgraded to {major} and subscribed"),
        }
    }

    async fn is_reached(self, shared: &Session, major: u16) -> Result<bool, InstanceError> {
        let query = format!("SELECT shobj_description('{REWIND_ROLE}'::regrole, 'pg_authid')");
        Ok(shared.run("read the stage of the upgrade", &query).await?.concat().starts_with(&self.comment(major)))
    }

    /// The commit waits for the standbys, so a failover keeps all work before it.
    async fn reach(self, shared: &Session, major: u16) -> Result<(), InstanceError> {
        let text = format!("SET synchronous_commit = on; COMMENT ON ROLE {REWIND_ROLE} IS '{}'", self.comment(major));
        shared.run("note the stage of the upgrade", &text).await.map(drop)
    }
}

#[derive(serde::Deserialize)]
struct Relation {
    name: String,
    search_path: String,
}

impl Instance {
    /// Creates the old leader's slots and rebuilds the indexes of changed collations. It must succeed before any client is admitted.
    /// After that it does nothing, on any leader: a slot that was created later would silently skip commits.
    pub async fn finish_upgrade(&self, slots: &[CarriedSlot]) -> Result<(), UpgradeError> {
        let config = self.config();
        let left: LeftToDo = read_note(&config.left_to_do_file())?.unwrap_or_default();
        if slots.is_empty() && left.reindex.is_empty() && left.analyze.is_empty() {
            return Ok(());
        }
        let shared = Session::shared(&config).await?;
        if Stage::Finished.is_reached(&shared, config.major).await? {
            return Ok(());
        }
        for slot in slots {
            create_slot(&config, slot).await?;
        }
        for database in &left.reindex {
            reindex(&config, database).await?;
        }
        for database in &left.analyze {
            // A failure keeps no client out. `analyze_upgraded` reports it.
            run_on_each(&config, database, "ANALYZE", TABLES).await?;
        }
        Ok(Stage::Finished.reach(&shared, config.major).await?)
    }

    /// Enables the subscriptions that were enabled at the seal, once. Call it after [`Instance::finish_upgrade`], and only if the upgrade
    /// can no longer be abandoned: a publisher forgets the rows that it has sent.
    pub async fn enable_subscriptions(&self) -> Result<(), UpgradeError> {
        let (config, doing) = (self.config(), "enable a subscription");
        let left: LeftToDo = read_note(&config.left_to_do_file())?.unwrap_or_default();
        if left.subscriptions.is_empty() {
            return Ok(());
        }
        let shared = Session::shared(&config).await?;
        if Stage::Subscribed.is_reached(&shared, config.major).await? {
            return Ok(());
        }
        for (database, name) in &left.subscriptions {
            let inside = match Session::open(&config, database).await {
                Err(error) if error.lacks_database() => continue,
                opened => opened?,
            };
            let statement = format!(
                "SELECT format('ALTER SUBSCRIPTION %I ENABLE', subname) FROM pg_subscription \
                 WHERE subname = {} AND subslotname IS NOT NULL AND {IN_THIS_DATABASE}",
                literal(name)
            );
            inside.run(doing, &inside.run(doing, &statement).await?.concat()).await?;
        }
        Ok(Stage::Subscribed.reach(&shared, config.major).await?)
    }

    /// Analyzes every table, and returns the failures. Clients may work meanwhile.
    pub async fn analyze_upgraded(&self) -> Result<Vec<Obstacle>, UpgradeError> {
        let config = self.config();
        let mut obstacles = Vec::new();
        for database in Session::shared(&config).await?.databases().await? {
            obstacles.extend(run_on_each(&config, &database.name, "ANALYZE", TABLES).await?);
        }
        obstacles.truncate(LISTED_MAX);
        Ok(obstacles)
    }
}

async fn create_slot(config: &InstanceConfig, slot: &CarriedSlot) -> Result<(), UpgradeError> {
    let (name, plugin) = (literal(&slot.name), literal(&slot.plugin));
    let failover = if majors::SLOT_SYNC.is_in(config.major) { format!(", {}", slot.failover) } else { String::new() };
    let statement = format!(
        "SELECT pg_create_logical_replication_slot({name}, {plugin}, false, {}{failover}) \
         WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {name})",
        slot.two_phase
    );
    let created = Session::open(config, &slot.database).await?.attempt("create a logical slot", &statement).await?;
    let refused = |why| {
        let remedy = format!(
            "install the plugin {} for Postgres {} on every node of the cluster, and list it in output_plugin_libraries",
            slot.plugin, config.major
        );
        Obstacle::new(format!("the logical slot {} cannot be created: {why}", slot.name), remedy).into()
    };
    created.map(drop).map_err(refused)
}

async fn reindex(config: &InstanceConfig, database: &str) -> Result<(), UpgradeError> {
    super::outcome::refuse_if_any(run_on_each(config, database, "REINDEX INDEX", TEXT_INDEXES).await?)?;
    let (session, doing) = (Session::open(config, database).await?, "refresh the versions of collations");
    let statements = format!(
        "SELECT CASE name::oid WHEN 100 THEN format('ALTER DATABASE %I REFRESH COLLATION VERSION;', current_database()) \
         ELSE format('ALTER COLLATION %s REFRESH VERSION;', name) END FROM ({OUTDATED}) outdated"
    );
    session.run(doing, &session.run(doing, &statements).await?.concat()).await?;
    Ok(())
}

/// Runs `command` on each relation that `query` lists, and returns the failures. Postgres runs functions in indexes as the table's owner,
/// so they get that role's search path. From version 17 on, Postgres ignores it.
async fn run_on_each(
    config: &InstanceConfig,
    database: &str,
    command: &str,
    query: &str,
) -> Result<Vec<Obstacle>, InstanceError> {
    let (session, doing) = (Session::open(config, database).await?, "rebuild indexes or statistics");
    let query = format!("SELECT name, {} AS search_path FROM ({query}) listed", search_path_of(config, "relowner"));
    let mut obstacles = Vec::new();
    for Relation { name, search_path } in session.rows(doing, &query).await? {
        let statement = format!("SELECT set_config('search_path', {}, true); {command} {name}", literal(&search_path));
        let Err(why) = session.attempt(doing, &statement).await? else { continue };
        // A client may have dropped the table since it was listed.
        if !session.run(doing, &format!("SELECT to_regclass({})", literal(&name))).await?.is_empty() {
            let remedy = if why.contains("unique index") { "remove the duplicate rows" } else { SEARCH_PATH_REMEDY };
            obstacles.push(Obstacle::new(format!("{command} {name} fails in database {database}: {why}"), remedy));
        }
    }
    Ok(obstacles)
}
