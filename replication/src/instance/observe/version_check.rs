//! Checks that the running version of Postgres understands its databases. It is meant for the fork that rehearses a minor version.
//! No function of a user runs, as one could in the restore of a dump.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use std::time::Duration;

/// For all databases together. It is below the time for which nodes wait for each other.
const TIME_MAX: Duration = Duration::from_secs(50);
const WARNINGS_MAX: usize = 10;

const DATABASES: &str = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1";
const LIBRARIES: &str = "SELECT DISTINCT format('LOAD %L', probin) FROM pg_proc WHERE prolang = 13 AND oid >= 16384";
/// Postgres must parse the stored node trees to print them.
const DEFINITIONS: &str = "SELECT count(pg_get_ruledef(oid)) FROM pg_rewrite WHERE oid >= 16384; \
     SELECT count(pg_get_indexdef(indexrelid)) FROM pg_index; \
     SELECT count(pg_get_constraintdef(oid)) FROM pg_constraint; \
     SELECT count(pg_get_expr(adbin, adrelid)) FROM pg_attrdef";
/// Postgres ignores a stored option that it does not know, but refuses it in a dump. This lists one use of each option.
const OPTIONS: &str = "SELECT format('%sSET (%I = %L)', target, option_name, min(option_value)) FROM (\
     SELECT 'ALTER COLUMN c ', attoptions FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE relkind = 'r' \
     UNION SELECT '', reloptions FROM pg_class WHERE relkind = 'r') AS stored (target, options), \
     pg_options_to_table(options) GROUP BY target, option_name";

impl Instance {
    /// Loads every library that a database uses, and reads its definitions. Returns warnings. The error names the database.
    pub async fn check_version_fits(&self) -> Result<Vec<String>, (String, InstanceError)> {
        let databases = self.query_kept("list the databases", DATABASES).await;
        let databases = databases.map_err(|error| ("postgres".to_string(), InstanceError::from(error)))?;
        let (mut warnings, mut left) = (Vec::new(), databases.len());
        let check_all = async {
            for database in databases.into_iter().flatten() {
                warnings.extend(self.check_version_in(&database).await.map_err(|error| (database.clone(), error))?);
                left -= 1;
            }
            Ok::<_, (String, InstanceError)>(())
        };
        tokio::time::timeout(TIME_MAX, check_all).await.unwrap_or(Ok(()))?;
        warnings.truncate(WARNINGS_MAX);
        warnings.extend((left > 0).then(|| format!("{left} databases were not checked within {TIME_MAX:?}")));
        Ok(warnings)
    }

    /// The value of `output_plugin_libraries`. `None` if the running version allows every plugin.
    pub async fn allowed_plugins(&self) -> Result<Option<String>, InstanceError> {
        let query = format!("SELECT current_setting('{}', true)", pgstead_types::slots::ALLOWED_PLUGINS);
        Sql::connect(&self.config()).await?.value("read the allowed plugins", &query).await
    }

    async fn check_version_in(&self, database: &str) -> Result<Vec<String>, InstanceError> {
        let sql = Sql::try_connect_to(&self.config(), database).await?;
        for load in sql.values_within("list the libraries", LIBRARIES, TIME_MAX).await?.into_iter().flatten() {
            sql.values_within("load a library", &load, TIME_MAX).await?;
        }
        sql.values_within("read the definitions", DEFINITIONS, TIME_MAX).await?;
        let (doing, mut warnings) = ("try the tables' options", Vec::new());
        for option in sql.values_within(doing, OPTIONS, TIME_MAX).await?.into_iter().flatten() {
            // Event triggers would run as the superuser. The rollback brings them back.
            let begin = "BEGIN; UPDATE pg_event_trigger SET evtenabled = 'D'; CREATE TEMP TABLE probe (c int)";
            sql.values_within(doing, begin, TIME_MAX).await?;
            if sql.values_within(doing, &format!("ALTER TABLE pg_temp.probe {option}"), TIME_MAX).await.is_err() {
                warnings
                    .push(format!("this version cannot restore a dump of database {database:?}: it refuses {option}"));
            }
            sql.values_within(doing, "ROLLBACK", TIME_MAX).await?;
        }
        Ok(warnings)
    }
}
