//! Checks that a snapshot of the WAL volume has all WAL that an earlier snapshot of the data needs for recovery. The two file systems are
//! snapshotted one after the other, and a checkpoint in between may remove that WAL.

use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::DataSeen;
use pgstead_types::{Lsn, Timeline};
use std::collections::BTreeSet;

/// The REDO location and timelines before the data is snapshotted. The snapshot needs WAL from this location or a later one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalNeeded {
    redo: Lsn,
    history: History,
}

/// The timelines of a Postgres, compared to detect a promotion between the snapshot of its data and that of its WAL. Recovery from such
/// snapshots could choose a timeline that does not match the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct History {
    timeline: Timeline,
    /// The newest timeline that has a history file in `pg_wal`.
    newest: Option<Timeline>,
}

impl Instance {
    /// Notes which WAL a snapshot of the data will need. Call it before taking that snapshot. `None` if there is no complete data
    /// directory.
    pub async fn wal_needed(&self) -> Result<Option<WalNeeded>, InstanceError> {
        match self.data_seen(None).await {
            DataSeen::Present(_) => {}
            DataSeen::Absent | DataSeen::Partial => return Ok(None),
            // The data directory is lost or not this member's. Data may exist that cannot be read now, so fail instead of reporting that no
            // WAL is needed.
            DataSeen::Foreign { .. } | DataSeen::Lost { .. } => _ = self.present_data().await?,
        }
        let control = ControlData::read(&self.config()).await?;
        Ok(Some(WalNeeded { redo: control.redo, history: read_history(&self.config(), &control).await? }))
    }

    /// True if `pg_wal` still has the WAL that the snapshot of the data needs. Call it after taking the snapshot of the WAL volume. Removed
    /// segments never come back, so segments that exist now are also in that snapshot.
    pub async fn still_has_wal(&self, needed: &WalNeeded) -> Result<bool, InstanceError> {
        let config = self.config();
        let pg_wal = config.pg_wal();
        let list =
            move || fs::read_dir(pg_wal)?.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>();
        let there = on_disk("look into", &config.pg_wal(), list).await?;
        // Read the control file after the listing. A checkpoint updates it before removing segments, so none past its REDO location was
        // removed.
        let control = ControlData::read(&config).await?;
        if read_history(&self.config(), &control).await? != needed.history {
            return Ok(false);
        }
        let number = |name: &std::ffi::OsString| timelines::number_of_segment(name.to_str()?, control.segment_bytes);
        let there: BTreeSet<u64> = there.iter().filter_map(number).collect();
        // Check that every needed WAL segment exists, not only the oldest, because Postgres does not remove segments in order.
        Ok(has_all(&there, needed.redo, control.redo, control.segment_bytes))
    }
}

fn has_all(there: &BTreeSet<u64>, from: Lsn, to: Lsn, segment_bytes: u64) -> bool {
    (from.0 / segment_bytes..=to.0 / segment_bytes).all(|number| there.contains(&number))
}

async fn read_history(config: &InstanceConfig, control: &ControlData) -> Result<History, InstanceError> {
    let pg_wal = config.pg_wal();
    let looked_into = pg_wal.clone();
    let histories = on_disk("look into", &pg_wal, move || timelines::histories(&looked_into)).await?;
    Ok(History { timeline: control.timeline, newest: histories.last().copied() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_segment_from_the_old_checkpoint_to_the_new_one_is_needed() {
        let mib = |count: u64| Lsn(count << 20);
        let has = |there: &[u64], from, to| has_all(&there.iter().copied().collect(), mib(from), mib(to), 16 << 20);
        assert!(has(&[3, 4, 5], 50, 90));
        assert!(!has(&[4, 5], 50, 90), "the first is gone");
        assert!(!has(&[3, 5], 50, 90), "one of those between was the first to go");
        assert!(has(&[3], 50, 50), "no checkpoint since");
    }
}
