//! Says for every catalog of Postgres how a move treats its contents. A server with any other catalog is refused.

use super::error::Result;
use super::session::{Session, text_array};

/// `definitions.sql` describes these, so a difference between the sides blocks the cutover.
const DESCRIBED: &str = "pg_aggregate pg_amop pg_amproc pg_attrdef pg_attribute pg_class pg_collation pg_constraint \
    pg_default_acl pg_description pg_enum pg_extension pg_foreign_table pg_index pg_inherits pg_init_privs pg_namespace \
    pg_opfamily pg_parameter_acl pg_partitioned_table pg_policy pg_proc pg_publication pg_publication_namespace \
    pg_publication_rel pg_range pg_rewrite pg_seclabel pg_sequence pg_statistic_ext pg_subscription pg_trigger \
    pg_ts_config_map pg_type pg_user_mapping";
/// These are compared too. Postgres cannot print their definitions, so their columns and dependencies stand for them.
pub const COMPARED_BY_COLUMNS: &str = "pg_am pg_cast pg_conversion pg_event_trigger pg_foreign_data_wrapper \
    pg_foreign_server pg_language pg_opclass pg_operator pg_transform pg_ts_config pg_ts_dict pg_ts_parser pg_ts_template";
/// `roles` and `large_objects` copy these at the cutover.
const COPIED: &str = "pg_auth_members pg_authid pg_database pg_db_role_setting pg_largeobject pg_largeobject_metadata \
    pg_shdescription";
/// Each server derives these from its own objects, rows and replication.
const DERIVED: &str = "pg_depend pg_pltemplate pg_replication_origin pg_shdepend pg_statistic pg_statistic_ext_data \
    pg_subscription_rel";
/// A move leaves these out, and an import's notes say so.
const LEFT_OUT: &str = "pg_shseclabel pg_tablespace";

pub async fn unknown(session: &Session) -> Result<Vec<String>> {
    let known = [DESCRIBED, COMPARED_BY_COLUMNS, COPIED, DERIVED, LEFT_OUT].into_iter().flat_map(str::split_whitespace);
    let query = format!(
        "SELECT format('Postgres {} has the catalog %I, which this pgstead cannot compare; upgrade pgstead', relname) FROM pg_class
         WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND oid < 16384 AND relname <> ALL ({})",
        session.major,
        text_array(known)
    );
    session.values("list the catalogs", &query).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_read_every_catalog_that_they_answer_for() {
        let sql = include_str!("definitions.sql");
        let words: Vec<&str> = sql.split(|letter: char| !letter.is_alphanumeric() && letter != '_').collect();
        for catalog in DESCRIBED.split_whitespace() {
            // The view and the function read the catalog of that name.
            let readers = [
                catalog.to_string(),
                format!("{catalog}s"),
                catalog.replace("pg_partitioned_table", "pg_get_partkeydef"),
            ];
            assert!(readers.iter().any(|reader| words.contains(&reader.as_str())), "{catalog}");
        }
    }
}
