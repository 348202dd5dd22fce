//! Lists the extensions, shared libraries and locales that the databases of a primary use.

use crate::instance::connection::local_sql::{BRIEF_QUERY_TIME_MAX, Sql};
use crate::instance::{Instance, InstanceError};
use pgstead_types::Epoch;
use pgstead_types::software::{NAMES_MAX, PRELOADING, SoftwareUsed, library_key, library_names, locale_key};
use pgstead_types::spec::tuning::STATEMENTS_LIBRARY;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

/// The time limit for querying all databases together. Each database needs its own connection.
const TIME_MAX: Duration = Duration::from_secs(10);
const DATABASES_MAX: usize = 200;

/// Lists one database's extensions, the shared libraries of its C functions, the locales of the libc collations that it uses, and
/// the files of its own text search dictionaries.
const IN_DATABASE: &str = "SELECT json_build_object(\
    'extensions', (SELECT coalesce(json_object_agg(extname, extversion), '{}') FROM pg_extension \
      WHERE (extname, extnamespace::regnamespace::text) <> ('pg_stat_statements', 'pgstead')), \
    'locales', ARRAY(SELECT DISTINCT unnest(ARRAY[collcollate, collctype]) FROM pg_collation WHERE collprovider = 'c' AND oid IN \
      (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass \
       UNION SELECT attcollation FROM pg_attribute WHERE attcollation >= 10000)), \
    'text_search_files', ARRAY(SELECT DISTINCT option[2] || CASE option[1] \
        WHEN 'dictfile' THEN CASE tmplname WHEN 'thesaurus' THEN '.ths' ELSE '.dict' END WHEN 'afffile' THEN '.affix' \
        WHEN 'stopwords' THEN '.stop' WHEN 'synonyms' THEN '.syn' ELSE '.rules' END \
      FROM pg_ts_dict d JOIN pg_ts_template t ON t.oid = dicttemplate, \
        regexp_matches(dictinitoption, '(dictfile|afffile|stopwords|synonyms|rules) = .([a-z0-9_]+)', 'g') option \
      WHERE d.oid >= 16384 AND tmplname IN ('simple', 'synonym', 'ispell', 'thesaurus', 'snowball', 'unaccent', 'xsyn_template')), \
    'libraries', (SELECT coalesce(json_agg(DISTINCT probin), '[]') FROM pg_proc WHERE prolang = 13 AND probin IS NOT NULL \
      AND (probin, pronamespace::regnamespace::text) <> ('$libdir/pg_stat_statements', 'pgstead')))";

/// A text that changes with each start, each reload, each slot's plugin, and the end of each transaction that has written.
const MARK: &str = "SELECT concat_ws(' ', pg_postmaster_start_time(), pg_conf_load_time(), pg_current_snapshot(), \
    ARRAY(SELECT DISTINCT plugin FROM pg_get_replication_slots()))";

#[derive(Deserialize)]
struct InDatabase {
    extensions: BTreeMap<String, String>,
    libraries: Vec<String>,
    locales: Vec<String>,
    text_search_files: Vec<String>,
}

impl Instance {
    /// Queries the running primary of `epoch`. A database that does not answer is skipped, and is covered by a later call. An idle Postgres
    /// gets no login: the last list is returned if nothing can have changed it.
    pub async fn software_used(&self, epoch: Epoch) -> Result<SoftwareUsed, InstanceError> {
        // The mark is read first, so a change during the listing causes another one.
        let mark = self.query_periodically("look for changes", &[MARK], BRIEF_QUERY_TIME_MAX).await;
        let mark = mark.ok().and_then(|mut mark| mark.pop().flatten());
        let last = self.software.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((_, used)) = last.filter(|(of, _)| mark.as_ref() == Some(of)) {
            return Ok(SoftwareUsed { epoch, ..used });
        }
        let (used, unanswered) = self.list_software(epoch).await?;
        let last = mark.filter(|_| unanswered == 0).map(|mark| (mark, used.clone()));
        *self.software.lock().unwrap_or_else(PoisonError::into_inner) = last;
        Ok(used)
    }

    /// Also returns the number of databases that did not answer.
    async fn list_software(&self, epoch: Epoch) -> Result<(SoftwareUsed, usize), InstanceError> {
        let sql = Sql::connect(&self.config()).await?;
        let mut used = SoftwareUsed { epoch, ..SoftwareUsed::default() };
        for setting in PRELOADING {
            let text = format!("SELECT setting FROM pg_settings WHERE name = '{setting}'");
            let value = sql.value("ask for preloaded libraries", &text).await?;
            used.libraries.extend(value.iter().flat_map(|value| library_names(value)));
        }
        // A member starts without this library if its host lacks it. A database that has the extension still needs it.
        used.libraries.remove(STATEMENTS_LIBRARY);
        // Postgres loads these only at a login of one role, or when a slot is read.
        let late = format!(
            "SELECT substr(setting, strpos(setting, '=') + 1) FROM pg_db_role_setting, unnest(setconfig) setting \
             WHERE split_part(setting, '=', 1) IN ('{}') UNION SELECT plugin::text FROM pg_replication_slots LIMIT {NAMES_MAX}",
            PRELOADING.join("', '")
        );
        let late = sql.values("ask for the libraries of roles and slots", &late).await?;
        used.libraries.extend(late.iter().flatten().flat_map(|value| library_names(value)));
        // List both `LC_COLLATE` and `LC_CTYPE` of each database. Postgres sets both at every login, so the host needs these locales even
        // for a database that uses ICU.
        let locales = format!("SELECT DISTINCT unnest(ARRAY[datcollate, datctype]) FROM pg_database LIMIT {NAMES_MAX}");
        used.locales = sql
            .values("list the locales", &locales)
            .await?
            .into_iter()
            .flatten()
            .map(|name| locale_key(&name))
            .collect();
        let (answers, unanswered) =
            sql.of_databases(&self.config(), "list the extensions", IN_DATABASE, DATABASES_MAX, TIME_MAX).await?;
        for found in answers.iter().filter_map(|answer| serde_json::from_str::<InDatabase>(answer).ok()) {
            for (name, version) in found.extensions {
                let newest = used.extensions.entry(name).or_default();
                let numbers = |version: &str| Vec::from_iter(version.split('.').map(|part| part.parse::<u64>().ok()));
                if numbers(&version) >= numbers(newest) {
                    *newest = version;
                }
            }
            used.locales.extend(found.locales.iter().map(|name| locale_key(name)));
            used.text_search_files.extend(found.text_search_files.into_iter().take(NAMES_MAX));
            used.libraries.extend(found.libraries.iter().map(|path| library_key(path)));
        }
        while used.extensions.len() > NAMES_MAX {
            used.extensions.pop_last();
        }
        while used.libraries.len() > NAMES_MAX {
            used.libraries.pop_last();
        }
        Ok((used, unanswered))
    }
}
