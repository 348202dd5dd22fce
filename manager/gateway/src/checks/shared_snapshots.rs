//! Programs that read with one snapshot over several connections, as `pg_dump -j` does. One connection exports the snapshot,
//! the others ask for it by name, and only the member that exported it knows the name. So while it is exported, read-only
//! connections from the same host to the same database go to that member.

use pgstead_types::ClusterId;
use pgstead_types::routes::Endpoint;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The only way to export a snapshot.
const FUNCTION: &[u8] = b"pg_export_snapshot";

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
    /// The scan of the session that exported the snapshot.
    scan: u64,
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

/// Scans a client's messages for the export of a snapshot.
pub struct ExportScan {
    snapshots: SharedSnapshots,
    reader: Reader,
    member: Endpoint,
    id: u64,
    /// How much of the function's name the text has matched so far. `None` outside a statement.
    matched: Option<usize>,
    has_exported: bool,
}

impl ExportScan {
    pub fn new(snapshots: &SharedSnapshots, reader: Reader, member: Endpoint) -> Self {
        static SCANS: AtomicU64 = AtomicU64::new(0);
        let id = SCANS.fetch_add(1, Ordering::Relaxed);
        Self { snapshots: snapshots.clone(), reader, member, id, matched: None, has_exported: false }
    }

    /// The session has a backend on this member now.
    pub fn follow(&mut self, member: Endpoint) {
        self.member = member;
    }

    /// The text of a statement begins.
    pub fn begin(&mut self) {
        self.matched = Some(0);
    }

    /// A message without a statement begins.
    pub fn end(&mut self) {
        self.matched = None;
    }

    /// The next piece of the message.
    pub fn feed(&mut self, piece: &[u8]) {
        let Some(mut matched) = self.matched else { return };
        for byte in piece {
            let byte = byte.to_ascii_lowercase();
            matched = if byte == FUNCTION[matched] { matched + 1 } else { usize::from(byte == FUNCTION[0]) };
            if matched == FUNCTION.len() {
                matched = 0;
                self.note();
            }
        }
        self.matched = Some(matched);
    }

    fn note(&mut self) {
        let mut exported = self.snapshots.exported();
        exported.retain(|snapshot| snapshot.scan != self.id);
        exported.push(Exported { reader: self.reader.clone(), member: self.member.clone(), scan: self.id });
        self.has_exported = true;
    }

    /// The session's transaction has ended, and its snapshot with it.
    pub fn forget(&mut self) {
        if std::mem::take(&mut self.has_exported) {
            self.snapshots.exported().retain(|snapshot| snapshot.scan != self.id);
        }
    }
}

impl Drop for ExportScan {
    fn drop(&mut self) {
        self.forget();
    }
}

impl std::fmt::Debug for ExportScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ExportScan for {:?}", self.reader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    const QUERY: &[u8] = b"SELECT pg_catalog.PG_export_snapshot()\0";

    fn reader(host: u8) -> Reader {
        Reader { cluster: ClusterId::from_u128(1), host: IpAddr::from([10, 0, 0, host]), database: "app".into() }
    }

    /// A session with a member that runs a statement.
    fn busy_session(snapshots: &SharedSnapshots, host: u8, member: u128) -> ExportScan {
        let member = Endpoint { member: MemberId::from_u128(member), host: "db".into(), port: 1, local_address: None };
        let mut scan = ExportScan::new(snapshots, reader(host), member);
        scan.begin();
        scan
    }

    fn member_for(snapshots: &SharedSnapshots, host: u8) -> Option<MemberId> {
        snapshots.member_for(&reader(host)).map(|endpoint| endpoint.member)
    }

    #[test]
    fn an_export_is_seen_however_the_statement_is_cut() {
        for at in 0..QUERY.len() {
            let snapshots = SharedSnapshots::default();
            let mut scan = busy_session(&snapshots, 1, 7);
            scan.begin();
            scan.feed(&QUERY[..at]);
            scan.feed(&QUERY[at..]);
            assert_eq!(member_for(&snapshots, 1), Some(MemberId::from_u128(7)), "cut at {at}");
            assert_eq!(member_for(&snapshots, 2), None, "another host");
        }
    }

    #[test]
    fn a_snapshot_ends_with_its_transaction_or_its_session() {
        let snapshots = SharedSnapshots::default();
        let mut scan = busy_session(&snapshots, 1, 7);
        scan.feed(QUERY);
        assert!(member_for(&snapshots, 1).is_some(), "the transaction goes on");
        scan.forget();
        assert_eq!(member_for(&snapshots, 1), None);
        scan.feed(QUERY);
        scan.feed(QUERY);
        assert_eq!(snapshots.exported().len(), 1, "one for each session");
        drop(scan);
        assert_eq!(member_for(&snapshots, 1), None);
    }

    #[test]
    fn the_last_export_of_a_reader_counts() {
        let snapshots = SharedSnapshots::default();
        let mut first = busy_session(&snapshots, 1, 7);
        let mut second = busy_session(&snapshots, 1, 8);
        first.feed(QUERY);
        second.feed(QUERY);
        assert_eq!(member_for(&snapshots, 1), Some(MemberId::from_u128(8)));
        drop(second);
        assert_eq!(member_for(&snapshots, 1), Some(MemberId::from_u128(7)));
    }
}
