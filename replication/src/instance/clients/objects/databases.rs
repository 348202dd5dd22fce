//! Writes the statements that create a database or an extension, and compares an existing database with the requested locale and encoding.

use super::statements::{ask, name, text};
use crate::instance::InstanceError;
use crate::instance::connection::local_sql::Sql;
use pgstead_types::objects::DatabaseSpec;
use pgstead_types::software::locale_key;

pub fn create_database(database: &str, owner: &str, spec: &DatabaseSpec) -> String {
    let statement = format!("CREATE DATABASE {} OWNER {}", name(database), name(owner));
    let choice = spec.locale_choice();
    if choice.is_default() {
        return statement;
    }
    let encoding = choice.encoding().map_or_else(String::new, |encoding| format!(" ENCODING {}", text(encoding)));
    // `CREATE DATABASE` accepts a locale that differs from its template's only if the template is `template0`.
    format!("{statement} TEMPLATE template0 LOCALE {}{encoding}", text(choice.locale()))
}

/// Says how the database differs from the locale or encoding that `spec` names. `None` if it does not, or does not exist.
pub async fn locale_mismatch(sql: &Sql, database: &str, spec: &DatabaseSpec) -> Result<Option<String>, InstanceError> {
    let choice = spec.locale_choice();
    if choice.is_default() {
        return Ok(None);
    }
    let question = format!(
        "SELECT coalesce((SELECT json_build_array(datcollate, pg_encoding_to_char(encoding)) FROM pg_database WHERE datname = {}), \
         'null')",
        text(database)
    );
    let Some((locale, encoding)) = ask::<Option<(String, String)>>(sql, &question).await? else { return Ok(None) };
    // Postgres may store `POSIX` as `C`.
    let key = |locale: &str| locale_key(if locale == "POSIX" { "C" } else { locale });
    let differs = choice.locale.is_some_and(|asked| key(asked) != key(&locale))
        || (choice.encoding.is_some() && choice.encoding() != Some(encoding.as_str()));
    Ok(differs.then(|| {
        format!(
            "it exists with the locale {locale} and the encoding {encoding}, and Postgres cannot change them; create another \
             database and copy the data"
        )
    }))
}

/// The statement that creates an extension and its dependencies. It sets `search_path` to `public` for extensions that name no schema,
/// because pgstead's sessions have only `pg_catalog` in their path.
pub fn create_extension(extension: &str) -> String {
    format!("SET search_path = public; CREATE EXTENSION IF NOT EXISTS {} CASCADE", name(extension))
}
