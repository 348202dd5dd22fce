//! Reads the table of contents of `pg_dump --format=custom` (`ReadHead` and `ReadToc` in `pg_backup_archiver.c`). It has each object's
//! SQL, owner and dependencies. In a plain dump, a function's body could imitate the comments that give those facts.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The archive versions 1.14 to 1.16, which Postgres 15 to 18 write.
const MINORS: std::ops::RangeInclusive<u8> = 14..=16;
const POST_DATA: i64 = 4;
pub(super) const PG_CLASS: u32 = 1259;

/// One object, or one addition to an object such as its grants. Entries refer to each other by their index in the list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The OID of the object's catalog. It is 0 for an addition.
    pub class: u32,
    pub oid: u32,
    /// The number of a column. It is 0 for all other entries.
    pub column: u16,
    /// As `pg_restore --list` shows it, such as `FK CONSTRAINT`.
    pub kind: String,
    pub tag: String,
    pub sql: String,
    /// The statement that drops the object, if there is one.
    pub drop: String,
    pub schema: String,
    pub owner: String,
    pub access_method: String,
    pub is_post_data: bool,
    pub needs: Vec<usize>,
    /// The entry that this one is dropped with: an index's table, a partition's parent, a comment's object.
    pub home: Option<usize>,
    pub object: Option<Object>,
    /// For a column, a default, a check or a `NOT NULL` of a table.
    pub part: Option<Part>,
    /// The running cluster has the object, and `sql` changes it.
    pub exists: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Part {
    /// Its definition, which is the same whether a dump has it inside `CREATE TABLE` or not.
    pub text: String,
    /// The table's own entry creates it.
    pub is_inline: bool,
    /// For a column that stores values.
    pub stored: Option<StoredColumn>,
}

/// All names are quoted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredColumn {
    pub table: String,
    pub name: String,
    /// Its type, without the collation.
    pub kind: String,
}

/// The facts about an entry that only the copy's catalogs have.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Object {
    /// The type and the quoted name, from `pg_identify_object`.
    pub kind: String,
    pub name: String,
    /// The row of `pg_identify_object_as_address`, as JSON. It finds the object in another cluster.
    pub address: String,
    /// The roles that a policy names.
    pub roles: Vec<String>,
    /// For a foreign key or a check of a table, the statement that validates it.
    pub validate: Option<String>,
}

impl Entry {
    pub fn is_relation(&self) -> bool {
        ["TABLE", "VIEW", "MATERIALIZED VIEW", "FOREIGN TABLE"].contains(&self.kind.as_str())
    }

    /// The kind in lower case, and the name.
    pub fn names(&self) -> (String, String) {
        match &self.object {
            Some(object) => (object.kind.clone(), object.name.clone()),
            None => (self.kind.to_lowercase(), self.tag.clone()),
        }
    }

    /// It finds the same object in the dump of another moment.
    pub fn key(&self) -> String {
        match self.object {
            Some(_) => self.title(),
            None => format!("{}\0{}\0{}", self.kind, self.schema, self.tag),
        }
    }

    /// It stays the same when the object is renamed.
    pub fn id(&self) -> (u32, u32, u16) {
        (self.class, self.oid, self.column)
    }

    pub fn is_published(&self) -> bool {
        self.kind.starts_with("PUBLICATION") || self.kind.starts_with("SUBSCRIPTION")
    }

    pub fn title(&self) -> String {
        let (kind, name) = self.names();
        format!("{kind} {name}")
    }
}

/// The chain of homes, beginning with the entry itself.
pub(super) fn homes(entries: &[Entry], at: usize) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(at), move |at| entries[*at].home).take(entries.len())
}

/// The table of an index or a trigger, the domain of a constraint, or the entry itself.
pub(super) fn whole(entries: &[Entry], at: usize) -> usize {
    homes(entries, at).find(|at| entries[*at].is_relation() || entries[*at].home.is_none()).unwrap_or(at)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self) -> Option<i64> {
        let (sign, digits) = self.bytes(5)?.split_first()?;
        let value = i64::from(u32::from_le_bytes(digits.try_into().ok()?));
        Some(if *sign == 0 { value } else { -value })
    }

    /// NULL reads as an empty text.
    fn text(&mut self) -> Option<String> {
        let length = usize::try_from(self.number()?).unwrap_or(0);
        String::from_utf8(self.bytes(length)?.to_vec()).ok()
    }

    fn skip_texts(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.text().map(drop))
    }

    /// Returns the entry's id in the dump, and the ids of the entries that it needs.
    fn entry(&mut self, minor: u8) -> Option<(i64, Entry, Vec<i64>)> {
        let (id, _has_data) = (self.number()?, self.number()?);
        let (class, oid) = (self.text()?.parse().ok()?, self.text()?.parse().ok()?);
        let (tag, kind, is_post_data, sql) = (self.text()?, self.text()?, self.number()? == POST_DATA, self.text()?);
        let (drop, _copy_statement) = (self.text()?, self.text()?);
        let (schema, _tablespace, access_method) = (self.text()?, self.text()?, self.text()?);
        if minor >= 16 {
            let _relkind = self.number()?;
        }
        let (owner, _with_oids) = (self.text()?, self.text()?);
        let mut needs = Vec::new();
        while let Ok(need) = self.text()?.parse() {
            needs.push(need);
        }
        let _data_offset = self.bytes(9)?;
        let entry =
            Entry { class, oid, kind, tag, sql, drop, schema, owner, access_method, is_post_data, ..Entry::default() };
        Some((id, entry, needs))
    }
}

/// The entries in the order of a restore. `None` for another format, or for a damaged file.
pub(super) fn parse(dump: &[u8]) -> Option<Vec<Entry>> {
    let mut reader = Reader(dump.strip_prefix(b"PGDMP")?);
    // The version, the sizes of a number and of an offset, and the format.
    let &[1, minor, _, 4, 8, 1] = reader.bytes(6)? else { return None };
    let (compression, date) = (if minor >= 15 { 1 } else { 5 }, 7 * 5);
    reader.bytes(compression + date).filter(|_| MINORS.contains(&minor))?;
    reader.skip_texts(3)?;
    let (mut read, mut places) = (Vec::new(), BTreeMap::new());
    for _ in 0..reader.number()? {
        let (id, entry, needs) = reader.entry(minor)?;
        places.insert(id, read.len());
        read.push((entry, needs));
    }
    let resolve = |(entry, needs): (Entry, Vec<i64>)| Entry {
        needs: needs.iter().filter_map(|id| places.get(id).copied()).collect(),
        ..entry
    };
    Some(read.into_iter().map(resolve).collect())
}

/// Splits an entry of grants or of settings into its statements. Those have no comments and no dollar quotes.
pub(super) fn statements(sql: &str) -> Vec<&str> {
    let (mut found, mut start, mut quote) = (Vec::new(), 0, None);
    for (at, letter) in sql.char_indices() {
        match (letter, quote) {
            ('"' | '\'', None) => quote = Some(letter),
            (';', None) => {
                found.push(sql[start..=at].trim());
                start = at + 1;
            }
            _ if quote == Some(letter) => quote = None,
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<u8> {
        let number = |value: usize| [&[0][..], &(value as u32).to_le_bytes()].concat();
        let texts = |texts: &[&str]| -> Vec<u8> {
            texts.iter().flat_map(|text| [number(text.len()), text.as_bytes().to_vec()].concat()).collect()
        };
        let mut dump =
            [b"PGDMP\x01\x0f\x00\x04\x08\x01".to_vec(), vec![0; 36], texts(&["app", "16", "16"]), number(2)].concat();
        for (id, need) in [(7, "99"), (3, "7")] {
            dump.extend([number(id), number(0), texts(&["1259", "16400", "t", "TABLE"]), number(2)].concat());
            dump.extend(texts(&["CREATE", "", "", "shop", "", "heap", "ann", "false", need, ""]));
            dump.extend([0; 9]);
        }
        dump
    }

    #[test]
    fn a_cut_dump_is_refused_and_no_changed_byte_causes_a_panic() {
        let dump = sample();
        let entries = parse(&dump).unwrap();
        assert_eq!((entries[0].needs.len(), entries[1].needs[0], entries[1].owner.as_str()), (0, 0, "ann"));
        for at in 0..dump.len() {
            assert!(parse(&dump[..at]).is_none(), "{at}");
            for byte in 0..=u8::MAX {
                let mut changed = dump.clone();
                changed[at] = byte;
                let entries = parse(&changed).unwrap_or_default();
                assert!(entries.iter().flat_map(|entry| &entry.needs).all(|need| *need < entries.len()));
            }
        }
    }

    #[test]
    fn a_semicolon_in_quotes_ends_no_statement() {
        assert_eq!(statements("A \"x;\"\"';\";\nB 'y\";''';\n"), ["A \"x;\"\"';\";", "B 'y\";''';"]);
    }
}
