//! Finds the tables whose rows may have changed without a replicated write, and compares them before a cutover. `ALTER TABLE` can rewrite
//! a table or fill a new column, and each side then computes its own values.

use super::error::{Result, refuse_any};
use super::session::Session;
use super::tables::{QUOTED, STORED};
use std::collections::{BTreeMap, BTreeSet};

const KIND: &str = "storage";
const DOING: &str = "look for rewritten tables";

/// The query for each table's name, and a text that changes with its file and its columns.
fn storage() -> String {
    format!(
        "SELECT {QUOTED}, concat(relfilenode, ' ', (SELECT md5(string_agg(xmin::text, ' ' ORDER BY attnum)) FROM pg_attribute
           WHERE attrelid = c.oid AND attnum > 0)) FROM {STORED} c"
    )
}

/// Notes the tables as the copy begins with them.
pub async fn note(session: &Session) -> Result<()> {
    let (link, storage) = (&session.link, storage());
    let replace = format!(
        "DELETE FROM {link}.notes WHERE kind = '{KIND}'; INSERT INTO {link}.notes SELECT '{KIND}', * FROM ({storage}) o"
    );
    session.run(DOING, &replace).await
}

async fn changed(session: &Session) -> Result<BTreeMap<String, String>> {
    let (noted, now) = (session.notes(KIND).await?, session.rows(DOING, &storage()).await?);
    Ok(now
        .into_iter()
        .map(|[table, state]| (table, state))
        .filter(|(table, state)| noted.get(table) != Some(state))
        .collect())
}

/// The published tables that have changed on either side since their last comparison.
pub struct Rewritten {
    pub tables: BTreeSet<String>,
    /// The states on the writer and on the reader. They are read before the comparison, so a change during it counts again.
    states: [BTreeMap<String, String>; 2],
}

impl Rewritten {
    pub async fn find(writer: &Session, reader: &Session) -> Result<Self> {
        let (of_writer, of_reader) = tokio::try_join!(changed(writer), changed(reader))?;
        let tables = &of_writer.keys().chain(of_reader.keys()).cloned().collect() & &writer.published().await?;
        Ok(Self { tables, states: [of_writer, of_reader] })
    }

    /// Notes the tables that were equal, and refuses the `differing` ones.
    pub async fn settle(self, writer: &Session, reader: &Session, differing: Vec<String>) -> Result<()> {
        for (session, states) in [writer, reader].into_iter().zip(&self.states) {
            let equal = states.iter().filter(|(table, _)| self.tables.contains(*table) && !differing.contains(table));
            session
                .run_all(DOING, &equal.map(|(table, state)| session.noting(KIND, table, state)).collect::<Vec<_>>())
                .await?;
        }
        let describe = |table| {
            format!(
                "table {table} of database {} was altered or rewritten, and its rows now differ between the sides; send them again: on \
                 the publisher, UPDATE each changed column to its own value",
                writer.database
            )
        };
        refuse_any(differing.iter().map(describe).collect())
    }
}
