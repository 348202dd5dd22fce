//! Carries the values of sequences, which logical replication leaves out.

use super::error::Result;
use super::session::{Session, text_array};
use super::tables::{ALL_RELATIONS, relations};
use crate::remote::quote_literal;
use std::collections::BTreeSet;

const DOING: &str = "copy the sequences";

/// The values are exact if `writer` is fenced.
pub async fn copy(writer: &Session, reader: &Session) -> Result<()> {
    let all = format!(
        "{ALL_RELATIONS} c WHERE relkind = 'S' AND (oid IN (SELECT oid FROM {} c) OR has_table_privilege(oid, 'SELECT'))",
        relations()
    );
    let names = Vec::from_iter(writer.names(&all).await?);
    // Each sequence takes a lock until the commit.
    for some in names.chunks(500) {
        let read: Vec<String> =
            some.iter().map(|name| format!("SELECT concat(last_value, is_called) FROM {name}")).collect();
        let values = writer.read(some, &read).await?;
        let set = |(name, state): (&String, String)| {
            let value = quote_literal(state.trim_end_matches(['t', 'f']));
            format!("SELECT setval({}, {value}, {})", quote_literal(name), state.ends_with('t'))
        };
        reader.run_all(DOING, &some.iter().zip(values).map(set).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

/// Lists each sequence with a column that it fills, by a default or as an identity.
const FILLED: &str = "(SELECT seqrelid, seqincrement, seqmin, seqmax, attrelid, attname, atttypid FROM (
      SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef d ON d.oid = objid
        WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass
      UNION SELECT objid, refobjid, refobjsubid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype IN ('a', 'i')
    ) uses (sequence, relation, number) JOIN pg_sequence ON seqrelid = sequence
    JOIN pg_attribute ON attrelid = relation AND attnum = number) filled";

/// The query for each sequence, a table that it fills, and the query for that table's value if the sequence has not passed it.
fn overtaken() -> String {
    format!(
        "SELECT seqrelid::regclass, attrelid::regclass, format('SELECT used::text FROM (SELECT %4$s(%2$I)::int8 AS used FROM %3$s) t, %1$s s
             WHERE used %5$s s.last_value AND used BETWEEN %6$s AND %7$s', seqrelid::regclass, attname, attrelid::regclass,
           CASE WHEN seqincrement > 0 THEN 'max' ELSE 'min' END, CASE WHEN seqincrement > 0 THEN '>=' ELSE '<=' END,
           seqmin, seqmax)
         FROM {FILLED} WHERE atttypid::regtype IN ('int2', 'int4', 'int8') AND has_table_privilege(seqrelid, 'UPDATE')
           AND attrelid IN (SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND relpersistence <> 't')"
    )
}

/// The query for the statements that do the work of [`advance_past_rows`], with their caller's rights.
pub fn advancing() -> String {
    let all = overtaken();
    format!(
        "SELECT format('SELECT setval(%L, used::int8) FROM (%s) u', sequence, query) FROM ({all}) o (sequence, relation, query)"
    )
}

/// Moves each sequence past the values in its columns, for a promotion whose source is lost.
pub async fn advance_past_rows(session: &Session) -> Result<()> {
    for [sequence, table, query] in session.rows(DOING, &overtaken()).await? {
        let name = quote_literal(&sequence);
        for used in session.read(&[sequence, table], &[query]).await? {
            session.run(DOING, &format!("SELECT setval({name}, {})", quote_literal(&used))).await?;
        }
    }
    Ok(())
}

/// Doubles the step of the tables' sequences, and gives `to` the values that `from` skips.
pub async fn interleave(from: &Session, to: &Session, tables: &BTreeSet<String>) -> Result<()> {
    const KIND: &str = "interleaved";
    let used = format!(
        "SELECT DISTINCT seqrelid::regclass, seqincrement FROM {FILLED} WHERE attrelid IN
           (SELECT unnest(ARRAY[to_regclass(name), pg_partition_root(to_regclass(name))]) FROM unnest({}) name)",
        text_array(tables)
    );
    let (doubled, shifted) = (from.notes(KIND).await?, to.notes(KIND).await?);
    for [name, step] in from.rows(DOING, &used).await?.into_iter().filter(|[name, _]| !shifted.contains_key(name)) {
        let step: i128 = doubled.get(&name).unwrap_or(&step).parse().unwrap_or(1);
        let double =
            format!("ALTER SEQUENCE {name} INCREMENT BY {}; {}", 2 * step, from.noting(KIND, &name, &step.to_string()));
        from.run(DOING, &double).await?;
        let next = from.read_one(&name, format!("SELECT (last_value + {step})::text FROM {name}")).await?;
        to.run(DOING, &format!("{double}; SELECT setval({}, {}, false)", quote_literal(&name), quote_literal(&next)))
            .await?;
    }
    Ok(())
}
