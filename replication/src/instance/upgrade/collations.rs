//! Compares the collation versions in the old catalog with the new installation's. `pg_upgrade` records the new versions of built-in
//! collations without a warning, although the indexes are still sorted by the old ones.

use super::session::Session;
use crate::instance::InstanceError;
use crate::instance::clients::objects::literal;
use pgstead_types::majors;
use serde::Deserialize;

/// Lists the versioned collations that a database uses. OID 100 is its default. Postgres 17 renamed the columns of ICU locales.
const USED: &str = "SELECT name, provider, locale, version, \
    EXISTS (SELECT FROM pg_partitioned_table WHERE partstrat = 'r' AND used.oid = ANY (partcollation)) AS bounds_partitions, \
    oid = 100 AND provider <> 'c' AND EXISTS (SELECT FROM pg_index JOIN pg_opclass o ON o.oid = ANY (indclass) \
        WHERE opcname ~ 'tsvector|trgm') AS indexes_words, current_setting('server_version_num')::int / 10000 AS major FROM (\
    SELECT oid, oid::regcollation::text, collprovider, collversion, \
        coalesce(to_jsonb(c) ->> 'colliculocale', to_jsonb(c) ->> 'colllocale', collcollate) FROM pg_collation c WHERE oid <> 100 AND oid IN \
        (SELECT attcollation FROM pg_attribute UNION SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass) \
    UNION ALL SELECT 100, '\"default\"', datlocprovider, datcollversion, \
        coalesce(to_jsonb(d) ->> 'daticulocale', to_jsonb(d) ->> 'datlocale', datcollate) FROM pg_database d WHERE datname = current_database()\
    ) used (oid, name, provider, version, locale) WHERE version IS NOT NULL";

#[derive(Deserialize)]
pub(super) struct Collation {
    pub name: String,
    provider: char,
    locale: String,
    pub version: String,
    /// True if it orders range partitions. Rebuilding indexes moves no row to another partition.
    pub bounds_partitions: bool,
    /// True for a database's default collation that is not the C library's, if there is an index for text search or of `pg_trgm`.
    indexes_words: bool,
    /// The old server's major version.
    major: u16,
}

pub(super) enum Change {
    Version(String),
    /// The order stays, but indexed words may get other lower-case forms.
    Words,
    Unavailable {
        why: String,
    },
}

pub(super) async fn used(old: &Session) -> Result<Vec<Collation>, InstanceError> {
    old.rows("list the collations in use", USED).await
}

/// Lists the collations that differ under the new installation. `new` may be a session in any of its databases.
pub(super) async fn changed(used: Vec<Collation>, new: &Session) -> Result<Vec<(Collation, Change)>, InstanceError> {
    #[derive(Deserialize)]
    struct Server {
        major: u16,
    }
    let (doing, by_provider) = ("compare the versions of collations", majors::TEXT_SEARCH_BY_PROVIDER);
    let server: Server = new.row(doing, "SELECT current_setting('server_version_num')::int / 10000 AS major").await?;
    let mut changes = Vec::new();
    for collation in used {
        // `CREATE COLLATION` would refuse a locale whose encoding is not that of the empty cluster.
        let locale = literal(&collation.locale);
        let trial = format!(
            "BEGIN; INSERT INTO pg_collation SELECT (jsonb_populate_record(c, jsonb_build_object('oid', 1, 'collname', 'pgstead_trial', \
             'collprovider', {}, 'collcollate', {locale}, 'colliculocale', {locale}, 'colllocale', {locale}))).* \
             FROM pg_collation c WHERE oid = 100; SELECT pg_collation_actual_version(1)",
            literal(&collation.provider.to_string())
        );
        let version = new.attempt(doing, &trial).await?.map(|mut versions| versions.pop());
        new.run(doing, "ROLLBACK").await?;
        match version {
            Ok(Some(version)) if version == collation.version => {
                if collation.indexes_words && by_provider.is_in(server.major) != by_provider.is_in(collation.major) {
                    changes.push((collation, Change::Words));
                }
            }
            Ok(Some(version)) => changes.push((collation, Change::Version(version))),
            Ok(None) => {
                changes.push((collation, Change::Unavailable { why: "it was built without that provider".to_string() }))
            }
            Err(why) => changes.push((collation, Change::Unavailable { why })),
        }
    }
    Ok(changes)
}
