//! Finds the state that pgstead 0.2.0 would drop when it reads a snapshot of the record. Such a snapshot gets format version 9.

use super::Record;

/// One check for each kind of data in the record that version 0.2.0 does not know, and would drop when it reads the record.
const CHECKS: &[fn(&Record) -> bool] = &[Record::has_overrides, Record::has_newer_repositories, |record| {
    record.clusters.values().any(|cluster| cluster.spec.has_newer_object_options())
}];

impl Record {
    /// True if the record holds state that needs the format version [`super::SAFEGUARDS`].
    pub fn has_safeguards(&self) -> bool {
        CHECKS.iter().any(|check| check(self))
    }
}
