//! Gives some tables' columns, defaults, checks and `NOT NULL`s entries of their own. A dump has most of them inside `CREATE TABLE`.

use super::dump::{Entry, Object, Part, StoredColumn};
use super::session::{Result, Session, oid_array};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// A column or a check that a table inherits comes and goes with its parent's.
const PARTS: &str = "SELECT c.oid::int8 AS of_table, kind, class::int8, id::int8 AS oid, number, of_column, tag, text, stored,
      format('ALTER TABLE %s%s %s;', CASE WHEN kind = 'DEFAULT' THEN 'ONLY ' END, c.oid::regclass, adds) AS sql,
      coalesce('ALTER TABLE ' || CASE WHEN kind = 'DEFAULT' THEN 'ONLY ' ELSE '' END || c.oid::regclass || ' ' || drops || ';', '') AS drop,
      (SELECT json_build_object('kind', i.type, 'name', i.identity, 'address', to_json(a)::text, 'roles', '[]'::json,
           'validate', CASE WHEN kind = 'CHECK CONSTRAINT' THEN format('ALTER TABLE %s VALIDATE CONSTRAINT %I;', c.oid::regclass, tag) END)
         FROM pg_identify_object(nullif(class, 0), id, number) i, pg_identify_object_as_address(nullif(class, 0), id, number) a WHERE class <> 0) AS object
    FROM asked, unnest(tables) one JOIN pg_class c ON c.oid = one, LATERAL (
      SELECT p.*, format('%s.%I', c.oid::regclass, attname) FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef d ON (adrelid, adnum) = (attrelid, attnum),
        format_type(atttypid, atttypmod) base, concat(base, ' COLLATE ' || nullif(attcollation, typcollation)::regcollation) typed,
        concat(typed, CASE WHEN attgenerated <> '' THEN format(' GENERATED ALWAYS AS (%s)', pg_get_expr(adbin, adrelid)) END,
          CASE WHEN attgenerated = 's' THEN ' STORED' END) defined,
        LATERAL (SELECT 'COLUMN', c.tableoid, c.oid, attnum::int, 0, defined, format('ADD %I %s', attname, defined), NULL,
            CASE WHEN attgenerated = '' THEN json_build_object('table', c.oid::regclass, 'name', quote_ident(attname), 'kind', base) END
          WHERE attinhcount = 0
          UNION ALL SELECT 'DEFAULT', d.tableoid, d.oid, 0, attnum, pg_get_expr(adbin, adrelid),
            format('ALTER %I SET DEFAULT %s', attname, pg_get_expr(adbin, adrelid)), format('ALTER %I DROP DEFAULT', attname), NULL::json
          WHERE d.oid IS NOT NULL AND attgenerated = ''
          UNION ALL SELECT 'NOT NULL', 0, 0, 0, attnum, '', format('ALTER %I SET NOT NULL', attname), format('ALTER %I DROP NOT NULL', attname), NULL
          WHERE attnotnull AND attinhcount = 0) p (a, b, c, d, e, f, g, h, i)
      WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
      UNION ALL SELECT 'CHECK CONSTRAINT', tableoid, oid, 0, 0, pg_get_constraintdef(oid),
        format('ADD CONSTRAINT %I %s', conname, pg_get_constraintdef(oid)), format('DROP CONSTRAINT %I', conname), NULL::json, conname
      FROM pg_constraint WHERE conrelid = c.oid AND contype = 'c' AND coninhcount = 0
    ) parts (kind, class, id, number, of_column, text, adds, drops, stored, tag)
    ORDER BY 1, number = 0, number, of_column, 2, tag";

#[derive(Deserialize)]
struct Read {
    of_table: u32,
    kind: String,
    class: u32,
    oid: u32,
    number: u16,
    of_column: u16,
    tag: String,
    text: String,
    stored: Option<StoredColumn>,
    sql: String,
    drop: String,
    object: Option<Object>,
}

/// Appends the entries for the tables that `is_wanted` accepts.
pub(super) async fn add(session: Session<'_>, entries: &mut Vec<Entry>, is_wanted: impl Fn(&Entry) -> bool) -> Result {
    let tables = entries.iter().filter(|entry| entry.kind == "TABLE" && is_wanted(entry));
    let tables = Vec::from_iter(BTreeSet::from_iter(tables.map(|entry| entry.oid)));
    if tables.is_empty() {
        return Ok(());
    }
    let query = format!("WITH asked (tables) AS (VALUES ({})) {PARTS}", oid_array(&tables));
    let mut places: BTreeMap<_, _> = entries.iter().enumerate().map(|(at, entry)| (entry.id(), at)).collect();
    for read in session.rows::<Read>("describe the columns", &query).await? {
        let Read { of_table, kind, class, oid, number, of_column, tag, text, stored, sql, drop, object } = read;
        let part = Part { text, is_inline: true, stored };
        if let Some(&at) = places.get(&(class, oid, number)).filter(|_| class != 0) {
            entries[at].part = Some(Part { is_inline: false, ..part });
            continue;
        }
        let place = |column: u16| places.get(&(super::dump::PG_CLASS, of_table, column)).copied();
        let Some(table) = place(0) else { continue };
        let (schema, owner, home) =
            (entries[table].schema.clone(), entries[table].owner.clone(), place(of_column).or(Some(table)));
        places.insert((class, oid, number), entries.len());
        let (column, part) = (number, Some(part));
        entries.push(Entry {
            class,
            oid,
            column,
            kind,
            tag,
            sql,
            drop,
            schema,
            owner,
            home,
            object,
            part,
            ..Entry::default()
        });
    }
    Ok(())
}
