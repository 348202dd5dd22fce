//! Finds obstacles by asking the old version's Postgres, and an empty cluster of the new version. `pg_upgrade` finds the others.

use super::outcome::{LISTED_MAX, Obstacle};
use super::session::Session;
use crate::instance::clients::objects::literal;
use crate::instance::config::settings_check::{SettingsRefused, SettingsTrial};
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::upgrades::CarriedSlot;
use serde::Deserialize;
use std::path::Path;

const IN_CLUSTER: &str = "\
    SELECT format('transaction %L is prepared in database %I', gid, database) AS problem, \
        format('run COMMIT PREPARED %L or ROLLBACK PREPARED %1$L there', gid) AS remedy FROM pg_prepared_xacts \
    UNION ALL SELECT format('tablespace %I is outside of the volume', spcname), \
        format('move its tables and indexes to pg_default, then run DROP TABLESPACE %I', spcname) FROM pg_tablespace \
        WHERE oid >= 16384 AND pg_tablespace_location(oid) <> 'pg_tblspc/' || oid \
    UNION ALL SELECT format('database %I allows no connections', datname), \
        format('run ALTER DATABASE %I ALLOW_CONNECTIONS true, or drop it', datname) \
        FROM pg_database WHERE NOT datallowconn AND datname <> 'template0' \
    UNION ALL SELECT format('database %I was dropped only in part', datname), format('run DROP DATABASE %I', datname) \
        FROM pg_database WHERE datconnlimit = -2 \
    UNION ALL SELECT format('replication origin %L belongs to no subscription, and would lose its position', roname), \
        format('stop the tool that uses it, such as pglogical, then run SELECT pg_replication_origin_drop(%L)', roname) \
        FROM pg_replication_origin WHERE roname !~ '^pg_[0-9_]+$'";

/// The obstacles in the shared catalogs.
pub(super) async fn check_cluster(old: &Session) -> Result<Vec<Obstacle>, InstanceError> {
    old.rows("look for obstacles to an upgrade", &format!("{IN_CLUSTER} LIMIT {LISTED_MAX}")).await
}

/// Tries the spec's settings with the new version, in a directory below `scratch`.
pub(super) async fn check_spec(staged: &InstanceConfig, scratch: &Path) -> Result<Option<Obstacle>, InstanceError> {
    let path = staged.data_dir.join("global/pg_control");
    let control = fs::read(&path).map_err(InstanceError::file("read", &path))?;
    let trial = SettingsTrial { programs: staged.programs(), major: staged.major };
    match trial.check_settings(&staged.settings, scratch, Some(control), staged.tls.clone()).await {
        Ok(_) => Ok(None),
        Err(SettingsRefused::Failed(error)) => Err(error),
        Err(SettingsRefused::Refused(why)) => Ok(Some(Obstacle::new(
            format!("Postgres {} refuses the cluster's settings: {why}", staged.major),
            "change or remove the setting in the cluster's spec, or install the library that it names",
        ))),
    }
}

/// Finds settings of roles and databases that the new version does not have. `pg_upgrade --check` misses them.
pub(super) async fn check_stored_settings(old: &Session, new: &Session) -> Result<Vec<Obstacle>, InstanceError> {
    #[derive(Deserialize)]
    struct Stored {
        name: String,
        holders: Vec<String>,
    }
    let doing = "check the settings of roles and databases";
    let query = "SELECT name, array_agg(CASE WHEN setrole <> 0 THEN 'ROLE ' || setrole::regrole \
        || coalesce(' IN DATABASE ' || quote_ident(datname), '') ELSE coalesce('DATABASE ' || quote_ident(datname), 'ROLE ALL') END) AS holders \
        FROM pg_db_role_setting LEFT JOIN pg_database ON oid = setdatabase, unnest(setconfig) setting, split_part(setting, '=', 1) name \
        WHERE name NOT LIKE '%.%' GROUP BY name";
    let mut obstacles = Vec::new();
    for Stored { name, holders } in old.rows(doing, query).await? {
        if new.run(doing, &format!("SELECT current_setting({}, true)", literal(&name))).await?.is_empty() {
            obstacles.extend(holders.iter().map(|holder| {
                let problem = format!("{holder} sets {name}, which the new version does not have");
                Obstacle::new(problem, format!("run ALTER {holder} RESET {name}"))
            }));
        }
    }
    Ok(obstacles)
}

/// Loads the slots' output plugins. The slots themselves are created only when the upgrade can no longer be abandoned.
pub(super) async fn check_plugins(new: &Session, slots: &[CarriedSlot]) -> Result<Vec<Obstacle>, InstanceError> {
    let mut obstacles = Vec::new();
    for slot in slots {
        if let Err(why) = new.attempt("load an output plugin", &format!("LOAD {}", literal(&slot.plugin))).await? {
            let problem = format!("the new version cannot load the plugin of the logical slot {}: {why}", slot.name);
            obstacles.push(Obstacle::new(problem, "install it on every node of the cluster, or drop the slot"));
        }
    }
    Ok(obstacles)
}

/// Returns an obstacle for each extension of `old`'s database that the new version lacks, and the updates that it offers for the others.
pub(super) async fn check_extensions(
    old: &Session,
    new: &Session,
    database: &str,
) -> Result<(Vec<Obstacle>, Vec<String>), InstanceError> {
    #[derive(Deserialize)]
    struct Extension {
        name: String,
        version: Option<String>,
    }
    let doing = "compare the extensions";
    let available = "SELECT quote_ident(name) AS name, default_version AS version FROM pg_available_extensions";
    let available: Vec<Extension> = new.rows(doing, available).await?;
    let used = "SELECT quote_ident(extname) AS name, extversion AS version FROM pg_extension ORDER BY 1";
    let (mut obstacles, mut updates) = (Vec::new(), Vec::new());
    for Extension { name, version } in old.rows(doing, used).await? {
        match available.iter().find(|offered| offered.name == name) {
            Some(offered) if offered.version == version => {}
            // pgaudit has no update scripts between major versions, and holds no data.
            Some(_) if name == "pgaudit" => {
                updates.push(format!("DROP EXTENSION {name}; CREATE EXTENSION {name}, in database {database}"));
            }
            Some(_) => updates.push(format!("ALTER EXTENSION {name} UPDATE, in database {database}")),
            None => obstacles.push(Obstacle::new(
                format!("database {database} uses the extension {name}, which is not installed for the new version"),
                format!("install it on every node of the cluster, or run DROP EXTENSION {name}"),
            )),
        }
    }
    Ok((obstacles, updates))
}
