//! Asks Postgres what `CASCADE` takes with some objects: it drops them in the copy, compares the catalogs, and rolls back.

use super::dump::Entry;
use super::parts;
use super::session::{Result, Session};
use crate::remote::quote_literal;
use serde::Deserialize;
use std::collections::BTreeSet;

/// Every object of a user, and every column. A part of a table has that table's OID.
const OBJECTS: &str = "SELECT classid::int8 AS class, objid::int8 AS oid, 0 AS number, coalesce(conrelid, adrelid, 0)::int8 AS of_table
    FROM pg_depend LEFT JOIN pg_constraint k ON (k.tableoid, k.oid) = (classid, objid) LEFT JOIN pg_attrdef d ON (d.tableoid, d.oid) = (classid, objid)
    WHERE objid >= 16384
    UNION SELECT 1259, attrelid::int8, attnum, attrelid::int8 FROM pg_attribute WHERE attrelid >= 16384 AND attnum > 0 AND NOT attisdropped";

/// An earlier drop may have taken the object, or its schema.
const DROP_ALL: &str = "DO $$ DECLARE one text; BEGIN
      FOR one IN SELECT json_array_elements_text(current_setting('pgstead.asked')::json) LOOP
        BEGIN EXECUTE one;
        EXCEPTION WHEN undefined_object OR undefined_table OR undefined_function OR invalid_schema_name OR dependent_objects_still_exist THEN NULL;
        END;
      END LOOP;
    END $$";

#[derive(Deserialize)]
struct Gone {
    class: u32,
    oid: u32,
    number: u16,
    of_table: u32,
}

/// Returns the entries that go with `taken`. It adds entries for the parts of other tables that go.
pub(super) async fn list(copy: Session<'_>, entries: &mut Vec<Entry>, taken: &BTreeSet<usize>) -> Result<Vec<usize>> {
    let doing = "find the dependent objects";
    let dropped = taken.iter().map(|at| &entries[*at]).filter(|entry| entry.home.is_none() || entry.is_relation());
    let drops = dropped.filter_map(|entry| Some(format!("{} CASCADE", entry.drop.trim().strip_suffix(';')?)));
    let drops = quote_literal(&serde_json::Value::from_iter(drops).to_string());
    copy.run(
        doing,
        &format!("BEGIN; CREATE TEMP TABLE had AS {OBJECTS}; SET LOCAL pgstead.asked = {drops}; {DROP_ALL}"),
    )
    .await?;
    let query = format!(
        "SELECT * FROM (TABLE pg_temp.had EXCEPT ({OBJECTS})) gone WHERE of_table = 0 OR of_table IN (SELECT oid::int8 FROM pg_class)"
    );
    let gone: Vec<Gone> = copy.rows(doing, &query).await?;
    copy.run(doing, "ROLLBACK").await?;
    let tables = BTreeSet::from_iter(gone.iter().map(|one| one.of_table));
    parts::add(copy, entries, |table| tables.contains(&table.oid)).await?;
    let gone = BTreeSet::from_iter(gone.iter().map(|one| (one.class, one.oid, one.number)));
    Ok((0..entries.len()).filter(|at| !taken.contains(at) && gone.contains(&entries[*at].id())).collect())
}
