//! Whether a copy of the log that was made after one of the data has all that recovery of that data reads. Storage that copies two file
//! systems copies them one after the other, and a checkpoint in between may remove log that only the first copy needs.

use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::DataSeen;
use pgstead_types::{Lsn, Timeline};
use std::collections::BTreeSet;

/// What the data needs, as of before it is copied: at the copy it needs as much, or less.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalNeeded {
    redo: Lsn,
    history: History,
}

/// A promotion in between would have recovery choose a history that the data may have left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct History {
    timeline: Timeline,
    /// Of all that the log knows.
    newest: Option<Timeline>,
}

impl Instance {
    /// Asked before the data is copied. `None`: there is no complete data.
    pub async fn wal_needed(&self) -> Result<Option<WalNeeded>, InstanceError> {
        match self.data_seen(None).await {
            DataSeen::Present(_) => {}
            DataSeen::Absent | DataSeen::Partial => return Ok(None),
            // There may be some that cannot be read now.
            DataSeen::Foreign { .. } | DataSeen::Lost { .. } => _ = self.present_data().await?,
        }
        let control = ControlData::read(&self.config()).await?;
        Ok(Some(WalNeeded { redo: control.redo, history: read_history(&self.config(), &control).await? }))
    }

    /// Asked after the log was copied: what is there now was there then, for log is removed and never comes back.
    pub async fn still_has_wal(&self, needed: &WalNeeded) -> Result<bool, InstanceError> {
        let config = self.config();
        let pg_wal = config.pg_wal();
        let list =
            move || fs::read_dir(pg_wal)?.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>();
        let there = on_disk("look into", &config.pg_wal(), list).await?;
        // After the list: a checkpoint is in the control file before the first segment goes by it, so that none went beyond this one.
        let control = ControlData::read(&config).await?;
        if read_history(&self.config(), &control).await? != needed.history {
            return Ok(false);
        }
        let number = |name: &std::ffi::OsString| timelines::number_of_segment(name.to_str()?, control.segment_bytes);
        let there: BTreeSet<u64> = there.iter().filter_map(number).collect();
        // They do not go in their order: the first one may be the last to go.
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
