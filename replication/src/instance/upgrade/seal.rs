//! Stops a standby, and proves by its control file that its table files are exactly those of the seal. A standby that lacks one commit
//! would start with the delta and serve the old row. Neither checksums nor `amcheck` notice that.

use super::outcome::UpgradeError;
use super::session::STEP_TIME_MAX;
use crate::guard::StopMode;
use crate::instance::Instance;
use crate::instance::disk::control_data::ControlData;
use pgstead_types::report::CleanStop;
use pgstead_types::{Lsn, Tick};
use std::time::Duration;

/// How long a standby's replay may stand still before the seal.
const STALL_TIME_MAX: Duration = Duration::from_secs(10);
/// A checkpoint record takes 120 bytes, and a page header within it up to 40. No record that changes a page fits into the difference.
const CHECKPOINT_BYTES_MAX: u64 = 160;

/// Checks that WAL up to `end` includes the seal's checkpoint record, and no later change.
pub(super) fn check_end(end: Lsn, seal: CleanStop) -> Result<(), UpgradeError> {
    match end.0.checked_sub(seal.checkpoint.0) {
        Some(1..=CHECKPOINT_BYTES_MAX) => Ok(()),
        _ => Err(UpgradeError::NotAtSeal { found: end, seal: seal.checkpoint }),
    }
}

impl Instance {
    /// Waits until a running standby has replayed the seal, and stops it. Also checks a standby that is stopped already.
    pub async fn stop_at_seal(&self, seal: CleanStop) -> Result<(), UpgradeError> {
        if self.must_be_down().await.is_err() {
            self.await_seal(seal).await?;
            self.stop(StopMode::Fast, STEP_TIME_MAX).await?;
        }
        // The shutdown's restartpoint has made the last replayed checkpoint the control file's.
        let control = ControlData::read(&self.config()).await?;
        let stopped_at = CleanStop { timeline: control.timeline, checkpoint: control.checkpoint };
        if control.state != "shut down in recovery" || stopped_at != seal {
            return Err(UpgradeError::NotAtSeal { found: control.checkpoint, seal: seal.checkpoint });
        }
        check_end(control.recovered, seal)
    }

    pub(super) async fn await_seal(&self, seal: CleanStop) -> Result<(), UpgradeError> {
        let (mut before, mut moved_at) = (Lsn::default(), Tick::now());
        loop {
            let answer = self.query_kept("read the replay position", "SELECT pg_last_wal_replay_lsn()").await;
            let answer = answer.map_err(crate::instance::InstanceError::from)?;
            let replayed: Lsn = answer.into_iter().flatten().find_map(|lsn| lsn.parse().ok()).unwrap_or_default();
            if replayed > before {
                (before, moved_at) = (replayed, Tick::now());
            }
            if replayed > seal.checkpoint || Tick::now().since(moved_at) > STALL_TIME_MAX {
                return check_end(replayed, seal);
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    }
}
