//! Programs that read with one snapshot over several connections, as `pg_dump -j` does. One connection exports the snapshot,
//! the others ask for it by name, and only the member that exported it knows the name. So while it is exported, read-only
//! connections from the same host to the same database go to that member.

use super::commit_watch::CommitWatch;
use pgstead_types::ClusterId;
use pgstead_types::routes::Endpoint;
use std::net::IpAddr;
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
    /// Tracks the session that exported the snapshot. The snapshot ends with that session's transaction.
    watch: Arc<CommitWatch>,
}

impl SharedSnapshots {
    fn exported(&self) -> MutexGuard<'_, Vec<Exported>> {
        let mut exported = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        exported.retain(|snapshot| !snapshot.watch.is_idle());
        exported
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
    watch: Arc<CommitWatch>,
    /// How much of the function's name the text has matched so far.
    matched: usize,
}

impl ExportScan {
    pub fn new(snapshots: &SharedSnapshots, reader: Reader, member: Endpoint, watch: Arc<CommitWatch>) -> Self {
        Self { snapshots: snapshots.clone(), reader, member, watch, matched: 0 }
    }

    /// The text of a statement begins.
    pub fn begin(&mut self) {
        self.matched = 0;
    }

    /// The next piece of that text.
    pub fn feed(&mut self, piece: &[u8]) {
        for byte in piece {
            let byte = byte.to_ascii_lowercase();
            self.matched =
                if byte == FUNCTION[self.matched] { self.matched + 1 } else { usize::from(byte == FUNCTION[0]) };
            if self.matched == FUNCTION.len() {
                self.matched = 0;
                self.note();
            }
        }
    }

    fn note(&self) {
        let mut exported = self.snapshots.exported();
        exported.retain(|snapshot| !Arc::ptr_eq(&snapshot.watch, &self.watch));
        let (reader, member, watch) = (self.reader.clone(), self.member.clone(), self.watch.clone());
        exported.push(Exported { reader, member, watch });
    }
}

impl Drop for ExportScan {
    fn drop(&mut self) {
        self.snapshots.exported().retain(|snapshot| !Arc::ptr_eq(&snapshot.watch, &self.watch));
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
    fn busy_session(snapshots: &SharedSnapshots, host: u8, member: u128) -> (ExportScan, Arc<CommitWatch>) {
        let watch = Arc::new(CommitWatch::default());
        watch.on_ready(b'I').unwrap();
        watch.on_client_message(b'Q');
        let member = Endpoint { member: MemberId::from_u128(member), host: "db".into(), port: 1, local_address: None };
        (ExportScan::new(snapshots, reader(host), member, watch.clone()), watch)
    }

    fn member_for(snapshots: &SharedSnapshots, host: u8) -> Option<MemberId> {
        snapshots.member_for(&reader(host)).map(|endpoint| endpoint.member)
    }

    #[test]
    fn an_export_is_seen_however_the_statement_is_cut() {
        for at in 0..QUERY.len() {
            let snapshots = SharedSnapshots::default();
            let (mut scan, _watch) = busy_session(&snapshots, 1, 7);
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
        let (mut scan, watch) = busy_session(&snapshots, 1, 7);
        scan.feed(QUERY);
        watch.on_ready(b'T').unwrap();
        assert!(member_for(&snapshots, 1).is_some(), "the transaction goes on");
        watch.on_client_message(b'Q');
        watch.on_ready(b'I').unwrap();
        assert_eq!(member_for(&snapshots, 1), None);
        watch.on_client_message(b'Q');
        scan.feed(QUERY);
        scan.feed(QUERY);
        assert_eq!(snapshots.exported().len(), 1, "one for each session");
        drop(scan);
        assert_eq!(member_for(&snapshots, 1), None);
    }

    #[test]
    fn the_last_export_of_a_reader_counts() {
        let snapshots = SharedSnapshots::default();
        let (mut first, _busy) = busy_session(&snapshots, 1, 7);
        let (mut second, _too) = busy_session(&snapshots, 1, 8);
        first.feed(QUERY);
        second.feed(QUERY);
        assert_eq!(member_for(&snapshots, 1), Some(MemberId::from_u128(8)));
        drop(second);
        assert_eq!(member_for(&snapshots, 1), Some(MemberId::from_u128(7)));
    }
}
