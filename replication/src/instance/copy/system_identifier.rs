//! Data that began as another cluster's gets a system identifier of its own, so that neither can take log or a backup of the other for its
//! own: a clean stop, another number in the control file, and a log that begins anew.

use super::applied::Shape;
use super::control::ControlData;
use super::rewind::Replayed;
use super::{Instance, InstanceError, control_file, on_disk, timelines};
use crate::files::{self, Survives};
use crate::run::Run;
use pgstead_nofollow as fs;
use pgstead_types::Incarnation;
use pgstead_types::report::ClientAccess;
use std::collections::BTreeMap;
use std::io;
use std::sync::PoisonError;
use std::time::Duration;

/// For all log since the last checkpoint, at a rate that slow disks reach. Only its end makes a repetition shorter.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(24 * 3600);
const RESET_TIME_MAX: Duration = Duration::from_secs(300);

impl Instance {
    /// Postgres is down, and nobody can connect meanwhile. `present`: whose the data still is. What was cut short goes on when it is
    /// repeated with the same number.
    pub(super) async fn take_identifier(&self, own: u64, present: Incarnation) -> Result<(), InstanceError> {
        let config = self.config();
        let found = ControlData::read(&config).await?;
        let has_it = found.system_identifier == own.to_string();
        if found.state != "shut down" {
            // Only a standby replays a copy of a running Postgres to its end however often it is begun, and follows the log to its last
            // timeline. It cannot once the log has begun anew.
            if !has_it {
                self.replay_alone(present, Replayed::Everything, RECOVERY_TIME_MAX).await?;
            }
            self.recover_as_primary(&found.floors).await?;
        }
        if !has_it {
            let (path, owner) = (config.data_dir.join("global/pg_control"), config.owner());
            on_disk("assign a new system identifier to", &path.clone(), move || {
                files::replace(&path, &renumbered(fs::read(&path)?, own)?, owner, Survives::PowerLoss)
            })
            .await?;
        }
        self.remove_signals().await?;
        let args = ["-D".to_string(), config.data_dir.to_string_lossy().into_owned()];
        let run = Run::new(&config.program("pg_resetwal"), args).run_as(config.owner());
        run.deadline(RESET_TIME_MAX).output().await?;
        // The log begins anew on the timeline where it ended, so it can come to none of the later ones.
        let (pg_wal, timeline) = (config.pg_wal(), ControlData::read(&config).await?.timeline);
        on_disk("remove histories in", &pg_wal.clone(), move || timelines::remove_after(&pg_wal, timeline)).await?;
        // It says that no standby can follow it, until a primary has been there.
        self.recover_as_primary(&found.floors).await
    }

    /// Starts and stops it as a primary that nobody can connect to, with the settings that it will have.
    pub(super) async fn recover_as_primary(&self, floors: &BTreeMap<String, u64>) -> Result<(), InstanceError> {
        let config = self.config();
        let prepared = config.data_dir.join("pg_twophase");
        let prepared = on_disk("read", &prepared.clone(), move || Ok(fs::read_dir(prepared)?.count())).await?;
        {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            applied.floors.clone_from(floors);
            // They need a place each, and a log that has begun anew does not know how many there were.
            let places = applied.floors.entry("max_prepared_transactions".to_string()).or_default();
            *places = (*places).max(prepared as u64);
        }
        self.write_shape(Shape::at_start(ClientAccess::Holding), true).await?;
        self.remove_signals().await?;
        let conf = format!("config_file={}", self.conf_path().display());
        let args = ["--single", "-D", &config.data_dir.to_string_lossy(), "-c", &conf, "postgres"].map(str::to_string);
        let run = Run::new(&config.program("postgres"), args).run_as(config.owner());
        run.stdin(Vec::new()).deadline(RECOVERY_TIME_MAX).output().await?;
        Ok(())
    }

    /// No process is left, so whatever pid its file names is someone else's.
    async fn remove_signals(&self) -> Result<(), InstanceError> {
        let data_dir = self.config().data_dir.clone();
        on_disk("prepare the recovery of", &data_dir.clone(), move || {
            let signals = ["standby.signal", "recovery.signal", "postmaster.pid"];
            signals.iter().try_for_each(|name| files::remove(&data_dir.join(name)).map(drop))
        })
        .await
    }
}

/// A control file with another identifier, which it begins with.
fn renumbered(mut bytes: Vec<u8>, identifier: u64) -> io::Result<Vec<u8>> {
    let Some(at) = control_file::checksum_at(&bytes) else {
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
        let mut file = control_file::example();
        let changed = renumbered(file.clone(), 7).unwrap();
        assert_eq!((&changed[..8], &changed[8..296]), (&7_u64.to_ne_bytes()[..], &file[8..296]));
        assert_eq!(renumbered(changed, u64::from_ne_bytes(file[..8].try_into().unwrap())).unwrap(), file);
        file[100] ^= 1;
        assert!(renumbered(file, 7).is_err());
    }
}
