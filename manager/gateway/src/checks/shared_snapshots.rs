//! Programs that read with one snapshot over several connections, as `pg_dump -j` does. One connection exports the snapshot,
//! the others ask for it by name, and only the member that exported it knows the name. So while it is exported, read-only
//! connections from the same host to the same database go to that member.

use pgstead_types::ClusterId;
use pgstead_types::routes::Endpoint;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Identifies the connections that may import an exported snapshot, as far as the gateway can tell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reader {
    pub cluster: ClusterId,
    pub host: IpAddr,
    pub database: String,
}

/// The exported snapshots: one for each session at most, and none of a session that has ended.
#[derive(Clone, Default)]
pub struct SharedSnapshots(Arc<Mutex<Vec<Exported>>>);

struct Exported {
    reader: Reader,
    member: Endpoint,
    exporter: u64,
}

impl SharedSnapshots {
    fn exported(&self) -> MutexGuard<'_, Vec<Exported>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The member that knows the snapshot which this reader exported last.
    pub fn member_for(&self, reader: &Reader) -> Option<Endpoint> {
        let exported = self.exported();
        exported.iter().rev().find(|snapshot| snapshot.reader == *reader).map(|snapshot| snapshot.member.clone())
    }
}

/// Registers the snapshot that one session exports.
pub struct Exporter {
    snapshots: SharedSnapshots,
    reader: Reader,
    member: Endpoint,
    id: u64,
    has_exported: bool,
}

impl Exporter {
    pub fn new(snapshots: &SharedSnapshots, reader: Reader, member: Endpoint) -> Box<Self> {
        static EXPORTERS: AtomicU64 = AtomicU64::new(0);
        let id = EXPORTERS.fetch_add(1, Ordering::Relaxed);
        Box::new(Self { snapshots: snapshots.clone(), reader, member, id, has_exported: false })
    }

    /// The session has a backend on this member now.
    pub fn follow(&mut self, member: Endpoint) {
        self.member = member;
    }

    /// The session has sent a statement that exports a snapshot.
    pub fn note(&mut self) {
        let mut exported = self.snapshots.exported();
        exported.retain(|snapshot| snapshot.exporter != self.id);
        exported.push(Exported { reader: self.reader.clone(), member: self.member.clone(), exporter: self.id });
        self.has_exported = true;
    }

    /// The session's transaction has ended, and its snapshot with it.
    pub fn forget(&mut self) {
        if std::mem::take(&mut self.has_exported) {
            self.snapshots.exported().retain(|snapshot| snapshot.exporter != self.id);
        }
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.forget();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    fn reader(host: u8) -> Reader {
        Reader { cluster: ClusterId::from_u128(1), host: IpAddr::from([10, 0, 0, host]), database: "app".into() }
    }

    fn session(snapshots: &SharedSnapshots, member: u128) -> Box<Exporter> {
        let member = Endpoint { member: MemberId::from_u128(member), host: "db".into(), port: 1, local_address: None };
        Exporter::new(snapshots, reader(1), member)
    }

    fn member_for(snapshots: &SharedSnapshots, host: u8) -> Option<MemberId> {
        snapshots.member_for(&reader(host)).map(|endpoint| endpoint.member)
    }

    #[test]
    fn a_snapshot_ends_with_its_transaction_or_its_session() {
        let snapshots = SharedSnapshots::default();
        let mut exporter = session(&snapshots, 7);
        exporter.note();
        assert!(member_for(&snapshots, 1).is_some(), "the transaction goes on");
        assert_eq!(member_for(&snapshots, 2), None, "another host");
        exporter.forget();
        assert_eq!(member_for(&snapshots, 1), None);
        exporter.note();
        exporter.note();
        assert_eq!(snapshots.exported().len(), 1, "one for each session");
        drop(exporter);
        assert_eq!(member_for(&snapshots, 1), None);
    }

    #[test]
    fn the_last_export_of_a_reader_counts() {
        let snapshots = SharedSnapshots::default();
        let mut first = session(&snapshots, 7);
        let mut second = session(&snapshots, 8);
        first.note();
        second.note();
        assert_eq!(member_for(&snapshots, 1), Some(MemberId::from_u128(8)));
        drop(second);
        assert_eq!(member_for(&snapshots, 1), Some(MemberId::from_u128(7)));
    }
}
