//! Inspects all WAL that a restore will replay, before Postgres can start on it.
//!
//! The catalog knows only the tablespace records that have a mark, and version 0.2.0 stored none. This check needs no mark.

use crate::error::{Error, Result};
use crate::wal::parameters::Parameters;
use crate::wal::records::{Kind, Records};
use pgstead_types::{Bytes, Lsn};

#[derive(Default)]
pub struct Inspected {
    /// The changes of parameters, each with its position.
    pub changes: Vec<(Lsn, Parameters)>,
    /// A database is made of its template's files.
    pub copies_database: bool,
}

/// `bytes` begin at `from`, and replay begins at `start`.
pub fn inspect(bytes: &[u8], from: Lsn, start: Lsn, segment_size: Bytes) -> Result<Inspected> {
    let mut found = Inspected::default();
    for record in Records::new(bytes, from, segment_size).filter(|record| record.end > start) {
        match record.kind {
            Kind::Parameters(parameters) => found.changes.push((record.end, parameters)),
            Kind::CopyDatabase => found.copies_database = true,
            Kind::CreateTablespace => {
                return Err(Error::Refused(format!(
                    "the WAL creates a tablespace at {0}, and a replay would overwrite that tablespace's files; choose --position {0}, an earlier target, or a backup from after the DROP TABLESPACE",
                    record.begin
                )));
            }
            _ => {}
        }
    }
    Ok(found)
}
