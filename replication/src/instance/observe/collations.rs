//! Compares the collation versions in the catalog with this host's glibc and ICU. A standby has the leader's catalog, so the same check
//! finds a host whose libraries differ from the leader's, before it is elected.

use crate::instance::connection::local_sql::{BRIEF_QUERY_TIME_MAX, Sql};
use crate::instance::restore::data_checks::OUTDATED;
use crate::instance::{Instance, InstanceError};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DATABASES_MAX: usize = 200;
const TIME_MAX: Duration = Duration::from_secs(10);

/// Selects how thoroughly pgstead searches the databases for collations whose version has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CollationScan {
    /// Connects to each database only if the default collation of some database has changed its version.
    Defaults,
    /// The collation check always connects to each database, and so also finds changed collations of single columns and indexes.
    All,
}

impl Instance {
    /// Lists each database whose indexes may be sorted by another collation version, with the collations: `shop ("default", "de-x-icu")`.
    pub async fn changed_collations(&self, scan: CollationScan) -> Result<Vec<String>, InstanceError> {
        let doing = "compare the versions of collations";
        let defaults = "SELECT datname FROM pg_database \
                        WHERE datallowconn AND datcollversion <> pg_database_collation_actual_version(oid)";
        if scan == CollationScan::Defaults
            && self.query_periodically(doing, &[defaults], BRIEF_QUERY_TIME_MAX).await?.is_empty()
        {
            return Ok(Vec::new());
        }
        let config = self.config();
        let in_database = format!(
            "SELECT format('%I (%s)', current_database(), left(string_agg(name::text, ', ' ORDER BY name::text), 200)) \
             FROM ({OUTDATED}) AS outdated HAVING count(*) > 0"
        );
        let sql = Sql::connect(&config).await?;
        Ok(sql.of_databases(&config, doing, &in_database, DATABASES_MAX, TIME_MAX).await?.0)
    }
}
