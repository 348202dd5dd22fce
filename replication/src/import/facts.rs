//! Reads everything that decides whether a server can be imported. It changes nothing there.

use super::sample_order::hash_of_order;
use crate::instance::imported_roles::{REPLICATION_ROLES, superusers_query};
use crate::remote::{Remote, RemoteError};
use pgstead_types::majors;
use pgstead_types::server_address::ServerAddress;
use pgstead_types::software::{library_key, locale_key};
use pgstead_types::source_facts::{CollationVersion, SampleOrder, SourceFacts};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const DOING: &str = "examine the server";

/// Every role can ask this of every version.
const BASICS: &str = "'version', split_part(current_setting('server_version'), ' ', 1), \
    'major', current_setting('server_version_num')::int / 10000, 'is_superuser', current_setting('is_superuser')::bool";

/// `pg_settings` lacks applications' own variables, and hides a value that this session overrides. `pg_file_settings` has both.
pub const SETTINGS: &str = "SELECT coalesce(json_object_agg(name, value), '{}') FROM (SELECT DISTINCT ON (1) * FROM (\
    SELECT lower(name) AS name, current_setting(name) AS value, 1 FROM pg_settings \
      WHERE source IN ('configuration file', 'command line') \
    UNION ALL SELECT lower(name), setting, 2 FROM pg_file_settings WHERE applied) AS found ORDER BY 1, 3) AS settings";

/// Version 17 has renamed the columns with ICU's locale. Collation 100 is the database's default, and language 13 is C.
const IN_DATABASE: &str = "SELECT json_build_object(\
    'extensions', (SELECT coalesce(json_object_agg(extname, extversion), '{}') FROM pg_extension), \
    'libraries', ARRAY(SELECT DISTINCT probin FROM pg_proc WHERE prolang = 13 AND probin IS NOT NULL), \
    'locales', (SELECT ARRAY[datcollate, datctype] FROM pg_database WHERE datname = current_database()), \
    'unlogged', ARRAY(SELECT format('%I.%s', current_database(), oid::regclass) FROM pg_class \
      WHERE relpersistence = 'u' AND relkind = 'r' LIMIT 100), \
    'has_unicode', getdatabaseencoding() = 'UTF8', \
    'collations', ARRAY(SELECT DISTINCT ON (provider, locale, version, rules) json_build_object('name', name, 'is_icu', provider = 'i', \
        'locale', locale, 'version', coalesce(version, ''), 'rules', coalesce(rules, '')) FROM (\
      SELECT '\"default\"', datlocprovider, coalesce(j ->> 'daticulocale', j ->> 'datlocale', datcollate), datcollversion, j ->> 'daticurules' \
        FROM pg_database AS d, to_jsonb(d) j WHERE datname = current_database() \
      UNION ALL SELECT oid::regcollation::text, collprovider, coalesce(j ->> 'colliculocale', j ->> 'colllocale', collcollate), collversion, \
          j ->> 'collicurules' FROM pg_collation AS c, to_jsonb(c) j WHERE oid <> 100 AND oid IN (SELECT attcollation FROM pg_attribute \
          UNION SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)\
      ) AS used (name, provider, locale, version, rules) WHERE provider = 'i' OR provider = 'c' AND locale NOT IN ('C', 'POSIX')))";

#[derive(Deserialize)]
struct UsedCollation {
    /// Quoted.
    name: String,
    #[serde(flatten)]
    collation: CollationVersion,
}

#[derive(Deserialize)]
struct InDatabase {
    extensions: BTreeMap<String, String>,
    libraries: Vec<String>,
    locales: Vec<String>,
    unlogged: Vec<String>,
    has_unicode: bool,
    collations: Vec<UsedCollation>,
}

/// `primary` is a session on the primary of `address`. Each database gets one more session, one after the other.
pub async fn read_facts(address: &ServerAddress, primary: &Remote) -> Result<SourceFacts, RemoteError> {
    let basics: SourceFacts = read_json(primary, &format!("SELECT json_build_object({BASICS})")).await?;
    if !majors::KNOWN.contains(&basics.major) || !basics.is_superuser {
        return Ok(basics);
    }
    let mut facts: SourceFacts = read_json(primary, &server_query()).await?;
    // A connection limit of -2 marks a database whose `DROP DATABASE` was interrupted.
    for name in
        primary.values(DOING, "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2").await?
    {
        let session = Remote::connect(&address.with_database(&name), primary.host()).await?;
        let found: InDatabase = read_json(&session, IN_DATABASE).await?;
        facts.software.extensions.extend(found.extensions);
        facts.software.libraries.extend(found.libraries.iter().map(|path| library_key(path)));
        facts.software.locales.extend(found.locales.iter().map(|name| locale_key(name)));
        facts.unlogged_tables.extend(found.unlogged);
        for UsedCollation { name, collation } in found.collations {
            let has_unicode = found.has_unicode;
            let hash = session.value(DOING, &format!("SELECT {}", hash_of_order(&name, has_unicode))).await?;
            let order = Some(SampleOrder { has_unicode, hash: hash.unwrap_or_default() });
            facts.collations.insert(CollationVersion { order, ..collation });
        }
    }
    Ok(facts)
}

fn server_query() -> String {
    format!(
        "SELECT json_build_object({BASICS}, \
         'system_identifier', (SELECT system_identifier::text FROM pg_control_system()), \
         'size', (SELECT sum(pg_database_size(oid)) FROM pg_database), \
         'has_checksums', current_setting('data_checksums') = 'on', \
         'has_patroni', (pg_stat_file('patroni.dynamic.json', true)).size IS NOT NULL, \
         'is_patroni_paused', coalesce(pg_read_file('patroni.dynamic.json', 0, 1048576, true) ~ '\"pause\": *true', false), \
         'databases', (SELECT coalesce(json_object_agg(datname, pg_get_userbyid(datdba)), '{{}}') FROM pg_database WHERE NOT datistemplate), \
         'tablespaces', ARRAY(SELECT spcname FROM pg_tablespace WHERE spcname !~ '^pg_'), \
         'relative_tablespaces', ARRAY(SELECT spcname FROM pg_tablespace WHERE pg_tablespace_location(oid) !~ '^(/|pg_tblspc/|$)'), \
         'roles', ARRAY(SELECT rolname FROM pg_authid), \
         'md5_roles', ARRAY(SELECT rolname FROM pg_authid WHERE rolcanlogin AND rolpassword LIKE 'md5%' AND rolname <> 'postgres'), \
         'replication_roles', ARRAY({REPLICATION_ROLES}), \
         'superusers', ARRAY({}), \
         'settings', ({SETTINGS}), \
         'max_wal_senders', current_setting('max_wal_senders')::int, \
         'free_wal_senders', current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication), \
         'free_slots', current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots), \
         'logical_slots', ARRAY(SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'), \
         'importers', (SELECT coalesce(json_object_agg(application_name, slot_name), '{{}}') FROM pg_stat_replication \
           JOIN pg_replication_slots ON active_pid = pid WHERE application_name ~ '^pgstead_[0-9a-f]{{32}}$'), \
         'architecture', coalesce(substring(version() FROM ' on ([a-z0-9_]+)-'), ''), \
         'standbys', (SELECT count(*) FROM pg_stat_activity \
           WHERE backend_type = 'walsender' AND datid IS NULL AND application_name !~ '^pgstead'))",
        superusers_query()
    )
}

async fn read_json<T: DeserializeOwned>(server: &Remote, query: &str) -> Result<T, RemoteError> {
    serde_json::from_str(&server.value(DOING, query).await?.unwrap_or_default()).map_err(|error| RemoteError::Sql {
        host: server.host().clone(),
        doing: DOING,
        code: None,
        why: format!("its answer is not that of Postgres: {error}"),
    })
}
