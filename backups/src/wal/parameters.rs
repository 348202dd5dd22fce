//! The settings that Postgres copies into its control file and its WAL, because a replay depends on them.
//!
//! The layouts are `ControlFileData` in `pg_control.h` and `xl_parameter_change` in `xlog_internal.h`.

use pgstead_types::majors::ControlFile;

const WAL_LEVEL_LOGICAL: u32 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Parameters {
    pub max_connections: u32,
    pub max_worker_processes: u32,
    pub max_wal_senders: u32,
    pub max_prepared_transactions: u32,
    pub max_locks_per_transaction: u32,
    pub is_wal_logical: bool,
    pub track_commit_timestamp: bool,
}

impl Parameters {
    pub fn from_control_file(bytes: &[u8]) -> Option<Self> {
        Self::read(bytes, ControlFile::LIMITS_AT, ControlFile::WAL_LEVEL_AT, ControlFile::TRACK_COMMIT_TIMESTAMP_AT)
    }

    /// From the main data of a `PARAMETER_CHANGE` record.
    pub fn from_record(data: &[u8]) -> Option<Self> {
        Self::read(data, 0, 20, 25)
    }

    /// Both layouts have the five limits in the same order.
    fn read(bytes: &[u8], limits_at: usize, wal_level_at: usize, timestamps_at: usize) -> Option<Self> {
        let number = |at: usize| bytes.get(at..)?.first_chunk().copied().map(u32::from_le_bytes);
        Some(Self {
            max_connections: number(limits_at)?,
            max_worker_processes: number(limits_at + 4)?,
            max_wal_senders: number(limits_at + 8)?,
            max_prepared_transactions: number(limits_at + 12)?,
            max_locks_per_transaction: number(limits_at + 16)?,
            is_wal_logical: number(wal_level_at)? == WAL_LEVEL_LOGICAL,
            track_commit_timestamp: *bytes.get(timestamps_at)? != 0,
        })
    }

    /// The lines of a configuration file. A hot standby stops replaying if it has less.
    pub fn standby_limits(self) -> String {
        let limits = [
            ("max_connections", self.max_connections),
            ("max_worker_processes", self.max_worker_processes),
            ("max_wal_senders", self.max_wal_senders),
            ("max_prepared_transactions", self.max_prepared_transactions),
            ("max_locks_per_transaction", self.max_locks_per_transaction),
        ];
        limits.map(|(name, value)| format!("{name} = {value}\n")).concat()
    }

    /// A replay through both needs the greater limits, and ends with the later switches.
    pub fn followed_by(self, later: Self) -> Self {
        Self {
            max_connections: self.max_connections.max(later.max_connections),
            max_worker_processes: self.max_worker_processes.max(later.max_worker_processes),
            max_wal_senders: self.max_wal_senders.max(later.max_wal_senders),
            max_prepared_transactions: self.max_prepared_transactions.max(later.max_prepared_transactions),
            max_locks_per_transaction: self.max_locks_per_transaction.max(later.max_locks_per_transaction),
            ..later
        }
    }
}
