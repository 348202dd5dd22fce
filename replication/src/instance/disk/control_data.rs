//! Reads Postgres' control file by running `pg_controldata`.

use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use pgstead_types::report::CleanStop;
use pgstead_types::{Lsn, Tick, Timeline};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControlData {
    pub system_identifier: String,
    /// The cluster state, such as `in production`, `shut down` or `in archive recovery`.
    pub state: String,
    pub checkpoint: Lsn,
    /// The REDO location of the latest checkpoint, where recovery starts to read WAL.
    pub redo: Lsn,
    pub timeline: Timeline,
    pub segment_bytes: u64,
    pub has_checksums: bool,
    /// True if the last primary had `wal_log_hints = on`.
    pub logs_hints: bool,
    /// The timeline of the minimum recovery point, which a standby must replay to after a restart. 0 if there is none.
    pub recovered_timeline: Timeline,
    /// The minimum recovery point. No page on a standby's disk is newer.
    pub recovered: Lsn,
    /// The next transaction id at the latest checkpoint, with its epoch.
    pub next_xid: u64,
    /// The last primary's values of the settings that a standby must not have lower, such as `max_connections`.
    pub floors: BTreeMap<String, u64>,
    /// True if the last primary had `wal_level = logical`.
    pub logical: bool,
}

/// The settings that a standby must not have lower than its primary, each with its label in the output of `pg_controldata`.
const FLOORS: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting"),
    ("max_worker_processes", "max_worker_processes setting"),
    ("max_wal_senders", "max_wal_senders setting"),
    ("max_prepared_transactions", "max_prepared_xacts setting"),
    ("max_locks_per_transaction", "max_locks_per_xact setting"),
];

/// How long to retry reading a control file with a wrong checksum. A concurrent write by Postgres takes far less.
pub(crate) const WRITE_TIME_MAX: Duration = Duration::from_secs(1);

/// The last output of `pg_controldata`, with the control file's modification time. Probes of a stopped Postgres read it often.
#[derive(Default)]
pub struct ControlCache(pub(crate) Mutex<Option<(SystemTime, ControlData)>>);

impl ControlData {
    pub async fn read(config: &InstanceConfig) -> Result<Self, InstanceError> {
        let begun = Tick::now();
        loop {
            let args = [config.data_dir.to_string_lossy().into_owned()];
            let run = config.programs().command(Program::PgControldata, args);
            let output = run.deadline(Duration::from_secs(10)).output().await?;
            if let Some(read) = Self::parse(&output.stdout) {
                return Ok(read);
            }
            // Retry, because a running Postgres may have been writing its control file while `pg_controldata` read it.
            if Tick::now().since(begun) > WRITE_TIME_MAX {
                return Err(InstanceError::ForeignData { why: "its control file is not readable".to_string() });
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn parse(text: &str) -> Option<Self> {
        // With a wrong checksum, `pg_controldata` prints a warning first, and then still prints the untrustworthy values.
        if !text.starts_with("pg_control version number") {
            return None;
        }
        let field =
            |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim);
        let (epoch, xid) = field("Latest checkpoint's NextXID")?.split_once(':')?;
        Some(Self {
            system_identifier: field("Database system identifier")?.to_string(),
            state: field("Database cluster state")?.to_string(),
            checkpoint: field("Latest checkpoint location")?.parse().ok()?,
            redo: field("Latest checkpoint's REDO location")?.parse().ok()?,
            timeline: Timeline(field("Latest checkpoint's TimeLineID")?.parse().ok()?),
            segment_bytes: field("Bytes per WAL segment")?.parse().ok().filter(|bytes| *bytes > 0)?,
            has_checksums: field("Data page checksum version") != Some("0"),
            logs_hints: field("wal_log_hints setting") == Some("on"),
            recovered_timeline: Timeline(field("Min recovery ending loc's timeline")?.parse().ok()?),
            recovered: field("Minimum recovery ending location")?.parse().ok()?,
            next_xid: epoch.parse::<u64>().ok()? << 32 | xid.parse::<u64>().ok()?,
            floors: FLOORS
                .iter()
                .map(|(name, called)| Some((name.to_string(), field(called)?.parse().ok()?)))
                .collect::<Option<_>>()?,
            logical: field("wal_level setting") == Some("logical"),
        })
    }

    /// The shutdown checkpoint, if Postgres was shut down cleanly as a primary. A standby's `shut down in recovery` does not tell where its
    /// WAL ends.
    pub fn clean_stop(&self) -> Option<CleanStop> {
        (self.state == "shut down").then_some(CleanStop { timeline: self.timeline, checkpoint: self.checkpoint })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_pg_controldata_prints() {
        let text = "pg_control version number:            1300\n\
                    Database system identifier:           7312345678901234567\n\
                    Database cluster state:               shut down\n\
                    Latest checkpoint location:           0/1700028\n\
                    Latest checkpoint's REDO location:    0/1600000\n\
                    Latest checkpoint's TimeLineID:       3\n\
                    Latest checkpoint's PrevTimeLineID:   1\n\
                    Latest checkpoint's NextXID:          1:5\n\
                    Bytes per WAL segment:                16777216\n\
                    Minimum recovery ending location:     0/1700090\n\
                    Min recovery ending loc's timeline:   2\n\
                    wal_level setting:                    logical\n\
                    max_connections setting:              100\n\
                    max_worker_processes setting:         8\n\
                    max_wal_senders setting:              20\n\
                    max_prepared_xacts setting:           0\n\
                    max_locks_per_xact setting:           64\n";
        let data = ControlData::parse(text).unwrap();
        assert_eq!((data.timeline, data.redo), (Timeline(3), Lsn(0x160_0000)));
        assert_eq!(data.recovered_timeline, Timeline(2));
        assert_eq!(data.floors["max_wal_senders"], 20);
        assert_eq!((data.recovered, data.next_xid), (Lsn(0x170_0090), (1 << 32) + 5));
        assert!(data.logical);
        assert_eq!(data.clean_stop().unwrap().checkpoint, Lsn(0x170_0028));
        let running = ControlData { state: "in production".to_string(), ..data };
        assert_eq!(running.clean_stop(), None);
        let torn = format!("WARNING: Calculated CRC checksum does not match value stored in file.\n\n{text}");
        assert_eq!(ControlData::parse(&torn), None, "half of it may be of another checkpoint");
    }
}
