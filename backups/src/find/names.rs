//! The committed rows of the catalogs at one position: which tables there are, what they are called, and which files they have.
//!
//! The layouts are those of Postgres' `catalog/pg_*.h`. Version 18 has added one column to `pg_class`.

use crate::wal::extract::{CATALOGS, PG_CLASS, PG_DATABASE, PG_INDEX, PG_INHERITS, PG_NAMESPACE};
use crate::wal::layout::{Relation, number_at};
use pgstead_types::Lsn;
use pgstead_types::majors;
use std::collections::BTreeMap;

/// Objects with lower OIDs come from `initdb`.
pub const FIRST_USER_OID: u32 = 16384;
/// `datconnlimit` of a database whose drop has begun.
const INVALID_DATABASE: i32 = -2;
/// Of one table. Damaged catalogs could have a circle.
const ANCESTORS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Key {
    /// Zero for `pg_database`.
    pub database: u32,
    pub catalog: u32,
    pub oid: u32,
    /// The parent of a child, or the table of an index. Otherwise zero.
    pub owner: u32,
}

impl Key {
    pub fn new(database: u32, catalog: u32, oid: u32) -> Self {
        Self { database, catalog, oid, owner: 0 }
    }
}

/// A column of the type `name`.
pub fn read_name(data: &[u8], at: usize) -> Option<String> {
    Some(String::from_utf8_lossy(data.get(at..at + 64)?.split(|byte| *byte == 0).next()?).into_owned())
}

/// A row of any of the catalogs. The fields between `name` and `is_invalid` are those of `pg_class`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Row {
    pub name: String,
    pub namespace: u32,
    pub file: u32,
    pub tablespace: u32,
    pub toast: u32,
    /// The table whose new file this relation holds during a rewrite.
    pub rewrites: u32,
    /// Zero if it is unknown.
    pub estimated_rows: u64,
    pub kind: u8,
    pub is_temporary: bool,
    pub is_invalid: bool,
}

impl Row {
    /// `data` follows the tuple's header. None of these columns is null, or follows one of variable length.
    pub fn parse(database: u32, catalog: u32, major: u16, data: &[u8]) -> Option<(Key, Self)> {
        let key = Key::new(database, catalog, number_at(data, 0)?);
        if let PG_INDEX | PG_INHERITS = catalog {
            return Some((Key { owner: number_at(data, 4)?, ..key }, Self::default()));
        }
        let name = read_name(data, 4)?;
        let added = if majors::RELALLFROZEN.is_in(major) { 4 } else { 0 };
        let row = match catalog {
            PG_CLASS => Self {
                name,
                namespace: number_at(data, 68)?,
                file: number_at(data, 88)?,
                tablespace: number_at(data, 92)?,
                estimated_rows: f32::from_bits(number_at(data, 100)?) as u64,
                toast: number_at(data, 108 + added)?,
                is_temporary: *data.get(114 + added)? == b't',
                kind: *data.get(115 + added)?,
                rewrites: number_at(data, 128 + added)?,
                is_invalid: false,
            },
            PG_DATABASE => {
                Self { name, is_invalid: number_at(data, 80)? as i32 == INVALID_DATABASE, ..Self::default() }
            }
            _ => Self { name, ..Self::default() },
        };
        Some((key, row))
    }

    /// A user's plain or partitioned table.
    pub fn is_table(&self, key: Key) -> bool {
        self.is_lasting(key) && matches!(self.kind, b'r' | b'p')
    }

    /// A user's relation of any kind that is neither temporary nor transient.
    pub fn is_lasting(&self, key: Key) -> bool {
        key.catalog == PG_CLASS && key.oid >= FIRST_USER_OID && !self.is_temporary && self.rewrites == 0
    }

    /// The file and the catalog, if this row of `pg_class` names a file that holds one of the catalogs or is about to.
    pub fn catalog_file(&self, key: Key) -> Option<(Relation, u32)> {
        let catalog = if self.file != 0 && self.rewrites == 0 { key.oid } else { self.rewrites };
        // `pg_class` and `pg_database` have no file in their rows. A new file has the number of its transient relation.
        let file = if self.file == 0 { key.oid } else { self.file };
        let database = if catalog == PG_DATABASE { 0 } else { key.database };
        CATALOGS.contains(&catalog).then_some((Relation { database, file }, catalog))
    }
}

/// Of a table. A schema has an empty `table`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Name {
    pub schema: String,
    pub table: String,
}

impl Name {
    /// `asked` is `name` or `schema.name`.
    pub fn is_called(&self, asked: &str) -> bool {
        let unqualified = asked.strip_prefix(&self.schema).and_then(|rest| rest.strip_prefix('.'));
        !self.table.is_empty() && (asked == self.table || unqualified == Some(self.table.as_str()))
    }

    pub fn qualified(&self) -> String {
        format!("{}.{}", self.schema, self.table)
    }
}

#[derive(Default)]
pub struct Names {
    rows: BTreeMap<Key, Row>,
    by_file: BTreeMap<Relation, u32>,
    /// Where the drop of a database has begun. No connection to it is possible from there on.
    pub doomed: BTreeMap<u32, Lsn>,
}

impl Names {
    pub fn get(&self, key: Key) -> Option<&Row> {
        self.rows.get(&key)
    }

    pub fn set(&mut self, key: Key, row: Option<Row>) {
        let file = |row: &Row| Relation { database: key.database, file: row.file };
        // Two relations swap their files in a rewrite.
        if let Some(old) = self.rows.remove(&key).filter(|old| self.by_file.get(&file(old)) == Some(&key.oid)) {
            self.by_file.remove(&file(&old));
        }
        if let Some(row) = row {
            self.by_file.extend((row.file != 0).then_some((file(&row), key.oid)));
            self.rows.insert(key, row);
        }
    }

    pub fn remove_database(&mut self, database: u32) {
        self.rows.retain(|key, _| key.database != database);
        self.by_file.retain(|relation, _| relation.database != database);
    }

    pub fn all(&self, database: u32, catalog: u32) -> impl Iterator<Item = (Key, &Row)> {
        let range = Key::new(database, catalog, 0)..Key::new(database, catalog + 1, 0);
        self.rows.range(range).map(|(key, row)| (*key, row))
    }

    pub fn owner_of(&self, file: Relation) -> Option<Key> {
        self.by_file.get(&file).map(|oid| Key::new(file.database, PG_CLASS, *oid))
    }

    pub fn table_of_index(&self, index: Key) -> Option<Key> {
        let first = Key { catalog: PG_INDEX, ..index };
        let (key, _) = self.rows.range(first..=Key { owner: u32::MAX, ..first }).next()?;
        Some(Key { oid: key.owner, ..index })
    }

    /// The name of a database or a schema, or else its OID.
    pub fn label(&self, key: Key) -> String {
        self.get(key).map_or_else(|| format!("(oid {})", key.oid), |row| row.name.clone())
    }

    pub fn name(&self, key: Key, row: &Row) -> Name {
        Name { schema: self.label(Key::new(key.database, PG_NAMESPACE, row.namespace)), table: row.name.clone() }
    }

    /// The table itself, and then its ancestors, the nearest first.
    pub fn lineage(&self, table: Key) -> Vec<Key> {
        let (mut lineage, mut next) = (vec![table], 0);
        while let Some(child) = lineage.get(next).filter(|_| lineage.len() < ANCESTORS_MAX) {
            let first = Key { catalog: PG_INHERITS, ..*child };
            let parents = self.rows.range(first..=Key { owner: u32::MAX, ..first });
            lineage.extend(parents.map(|(key, _)| Key { oid: key.owner, ..table }));
            next += 1;
        }
        lineage
    }
}
