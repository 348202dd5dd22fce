//! Gives forked data its own system identifier, so that fork and source cannot use each other's WAL or backups. It shuts the data down
//! cleanly, changes the identifier in the control file, and runs `pg_resetwal`.

use super::rewind::ReplayUntil;
use crate::atomic_files::{self, Survives};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_checksum;
use crate::instance::disk::control_data::ControlData;
use crate::instance::lifecycle::single_user_recovery::{RECOVERY_TIME_MAX, remove_signals};
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use pgstead_nofollow as fs;
use pgstead_types::Incarnation;
use std::io;
use std::time::Duration;

const RESET_TIME_MAX: Duration = Duration::from_secs(300);

impl Instance {
    /// Sets the system identifier to `own`. Postgres must be down, and no client can connect meanwhile. `present` is the incarnation that
    /// the data still belongs to. A repeated call with the same identifier resumes an interrupted one.
    pub(crate) async fn set_system_identifier(&self, own: u64, present: Incarnation) -> Result<(), InstanceError> {
        let config = self.config();
        let found = ControlData::read(&config).await?;
        let has_it = found.system_identifier == own.to_string();
        if found.state != "shut down" {
            // Replay as a standby first. Only a standby replays an online copy to its end after any number of interruptions, and follows
            // the WAL to its last timeline. That is impossible once the identifier is changed and the WAL is reset.
            if !has_it {
                self.replay_without_upstream(present, ReplayUntil::EndOfWal, RECOVERY_TIME_MAX).await?;
            }
            self.recover_as_primary(&found.floors).await?;
        }
        if !has_it {
            let (path, owner) = (config.data_dir.join("global/pg_control"), config.owner());
            on_disk("assign a new system identifier to", &path.clone(), move || {
                atomic_files::replace(&path, &renumbered(fs::read(&path)?, own)?, owner, Survives::PowerLoss)
            })
            .await?;
        }
        remove_signals(&self.config()).await?;
        let args = ["-D".to_string(), config.data_dir.to_string_lossy().into_owned()];
        let run = config.programs().command(Program::PgResetwal, args);
        run.deadline(RESET_TIME_MAX).output().await?;
        // `pg_resetwal` restarts the WAL on the current timeline, so the history files of later timelines no longer apply.
        let (pg_wal, timeline) = (config.pg_wal(), ControlData::read(&config).await?.timeline);
        on_disk("remove histories in", &pg_wal.clone(), move || timelines::remove_after(&pg_wal, timeline)).await?;
        // `pg_resetwal` leaves `wal_level = minimal` in the control file. No standby starts with that until a primary has run.
        self.recover_as_primary(&found.floors).await
    }
}

/// Replaces the system identifier, which is the first field of the control file, and recomputes the checksum.
fn renumbered(mut bytes: Vec<u8>, identifier: u64) -> io::Result<Vec<u8>> {
    let Some(at) = control_checksum::checksum_at(&bytes) else {
        return Err(io::Error::other("its checksum is wrong, or is not where any known version stores it"));
    };
    bytes[..8].copy_from_slice(&identifier.to_ne_bytes());
    let sum = crc32c::crc32c(&bytes[..at]).to_ne_bytes();
    bytes[at..at + 4].copy_from_slice(&sum);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_file_keeps_all_but_its_number_and_a_damaged_one_is_refused() {
        let mut file = control_checksum::example();
        let changed = renumbered(file.clone(), 7).unwrap();
        assert_eq!((&changed[..8], &changed[8..296]), (&7_u64.to_ne_bytes()[..], &file[8..296]));
        assert_eq!(renumbered(changed, u64::from_ne_bytes(file[..8].try_into().unwrap())).unwrap(), file);
        file[100] ^= 1;
        assert!(renumbered(file, 7).is_err());
    }
}
