//! Copies a member's data directory while Postgres runs, as a low-level base backup. This is for storage without atomic snapshots. The copy
//! includes a backup label and the WAL that its recovery needs.

use crate::atomic_files::{self, Survives};
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_checksum;
use crate::instance::disk::control_data::WRITE_TIME_MAX;
use crate::instance::disk::directory_copy::{
    CloneProgress, DirectoryCopy, Exclude, NoRoom, plain_copy, share, shares_blocks, with_progress,
};
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::{Bytes, Lsn, Tick};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The time limit for `pg_backup_start`, whose checkpoint must write all dirty pages.
pub(crate) const BEGIN_TIME_MAX: Duration = Duration::from_secs(600);

/// A counter for the names of temporary replication slots, so that concurrent copies of one member's data use different slots.
static COPIES: AtomicU64 = AtomicU64::new(1);

/// The result of `pg_backup_stop`: the backup label, and the LSN at which the backup ends.
pub(crate) struct Ended {
    pub label: String,
    pub upto: Lsn,
}

impl Instance {
    /// Copies the data directory of the running Postgres and its identity file into an empty directory, under the same names. A primary's
    /// copy has every commit acknowledged before this call. A standby's copy has all WAL received before it.
    pub async fn copy_running(
        &self,
        into: &Path,
        pool_free: Bytes,
        progress: CloneProgress<'_>,
    ) -> Result<(), InstanceError> {
        let config = self.config();
        let identity = self.present_data().await?;
        self.check_self_contained().await?;
        let control = self.control_data().await?;
        let name = config.data_dir.file_name().unwrap_or_default();
        let target = into.join(name);
        // Postgres drops the temporary slot and aborts the backup when this connection closes.
        let sql = Sql::connect(&config).await?;
        let slot = format!("pgstead_copy_{}_{}", std::process::id(), COPIES.fetch_add(1, Ordering::Relaxed));
        let reserve = format!("SELECT pg_create_physical_replication_slot('{slot}', true, true)");
        sql.values("retain WAL for a copy", &reserve).await?;
        // A standby may have received and acknowledged more WAL than it has replayed. The copy must include that WAL too.
        let received = "SELECT coalesce(pg_last_wal_receive_lsn(), '0/0')::text";
        let received =
            sql.value("query the received WAL position", received).await?.and_then(|text| text.parse::<Lsn>().ok());
        sql.values_within("begin a copy", "SELECT pg_backup_start('pgstead', true)", BEGIN_TIME_MAX).await?;
        let (from, to, owner) = (config.data_dir.clone(), target.clone(), config.owner());
        let failed = InstanceError::file("copy", &from);
        let copied = with_progress(
            move |stopped, percent| {
                fs::create_dir(&to)?;
                let shares = shares_blocks(&from.join("PG_VERSION"), &to)?;
                let copy =
                    DirectoryCopy { stopped, percent, shares, ..DirectoryCopy::of(&from, Exclude::RuntimeFiles)? };
                if let Some(no_room) = copy.no_room(&to, pool_free)? {
                    return Ok(Some(no_room));
                }
                copy.run(&from, &to)?;
                // Copy the control file last. On a standby, it holds the LSN up to which the copy must replay.
                atomic_files::replace(
                    &to.join("global/pg_control"),
                    &read_control(&from)?,
                    owner,
                    Survives::PowerLoss,
                )?;
                Ok(None)
            },
            progress,
        );
        if let Some(NoRoom { needed, free }) = copied.await.map_err(failed)? {
            return Err(InstanceError::NoRoom { needed: Bytes(needed), free: Bytes(free) });
        }
        let mut ended = end(&sql).await?;
        ended.upto = ended.upto.max(received.unwrap_or_default());
        // Check again that all data is on the volume, because a tablespace may have been created during the copy.
        self.check_self_contained().await?;
        let (from, segment_bytes) = (config.data_dir.clone(), control.segment_bytes);
        let whose = config.beside_data("identity");
        on_disk("copy the WAL of", &config.data_dir, move || {
            let Some(begin) = begin_of(&ended.label) else {
                return Err(io::Error::other("the label of the copy does not say where its WAL begins"));
            };
            for directory in ["pg_wal", "pg_wal/archive_status"] {
                match fs::create_dir(target.join(directory)) {
                    Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
                own(&target.join(directory), &from.join("pg_wal"))?;
            }
            let needed = timelines::segment_numbers(begin, ended.upto, segment_bytes);
            let mut missing: BTreeSet<u64> = needed.clone().collect();
            for entry in fs::read_dir(from.join("pg_wal"))? {
                let entry = entry?;
                let Some(name) = entry.file_name().to_str().map(str::to_string) else { continue };
                let number = timelines::number_of_segment(&name, segment_bytes);
                let to = target.join("pg_wal").join(&name);
                if number.is_some_and(|number| needed.contains(&number)) || name.ends_with(".history") {
                    copy_file(&entry.path(), &to)?;
                } else if number.is_some_and(|number| number < *needed.start()) {
                    // Copy WAL segments from before the backup's start only if a reflink makes them take no space. A standby that starts
                    // from an older copy of the data can then stream them.
                    let shared = share(&entry.path(), &to).and_then(|shared| match shared {
                        true => own(&to, &entry.path()).and_then(|()| fs::open(&to)?.sync_all()).map(|()| true),
                        false => Ok(false),
                    });
                    // Skip an older WAL segment whose reflink failed. No slot retains it, so Postgres may have removed it during the copy.
                    if !matches!(shared, Ok(true)) {
                        atomic_files::remove(&to)?;
                    }
                }
                number.map(|number| missing.remove(&number));
            }
            atomic_files::replace(&target.join("backup_label"), ended.label.as_bytes(), owner, Survives::PowerLoss)?;
            let mut beside = target.clone().into_os_string();
            beside.push(".identity");
            copy_file(&whose, Path::new(&beside))?;
            atomic_files::sync_parent(&target.join("pg_wal/archive_status"))?;
            atomic_files::sync_parent(&target)?;
            Ok(missing)
        })
        .await
        .and_then(|missing| match missing.first() {
            Some(segment) => Err(InstanceError::WalRemoved { segment: *segment }),
            None => Ok(()),
        })?;
        // Check that the backup's connection is still alive. That proves that Postgres ran and that the temporary slot retained the WAL
        // throughout the copy.
        sql.value("complete the copy", "SELECT 1").await?;
        let found = self.present_data().await?.incarnation;
        match found == identity.incarnation {
            true => Ok(()),
            false => Err(InstanceError::OtherIncarnation { found, expected: identity.incarnation }),
        }
    }
}

/// Copies a file with its owner and mode, and fsyncs the copy.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    plain_copy(from, to)?;
    own(to, from)?;
    fs::open(to)?.sync_all()
}

/// Reads `global/pg_control`, and retries if a concurrent write by Postgres has torn the read.
pub(crate) fn read_control(data_dir: &Path) -> io::Result<Vec<u8>> {
    until_whole(|| atomic_files::read_plain(&data_dir.join("global/pg_control")))
}

fn until_whole(mut read: impl FnMut() -> io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
    let begun = Tick::now();
    loop {
        let bytes = read()?;
        if control_checksum::checksum_at(&bytes).is_some() {
            return Ok(bytes);
        }
        if Tick::now().since(begun) > WRITE_TIME_MAX {
            return Err(io::Error::other("the checksum of its control file is still wrong"));
        }
    }
}

fn own(path: &Path, like: &Path) -> io::Result<()> {
    fs::set_owner_and_mode(path, &fs::metadata(like)?)
}

pub(crate) async fn end(sql: &Sql) -> Result<Ended, InstanceError> {
    let doing = "end a copy";
    let text = "SELECT json_build_array(lsn, labelfile)::text FROM pg_backup_stop(false)";
    let answer = sql.values_within(doing, text, BEGIN_TIME_MAX).await?.into_iter().next().flatten();
    let answer = answer.unwrap_or_default();
    let read: Option<(Lsn, String)> = serde_json::from_str::<(String, String)>(&answer)
        .ok()
        .and_then(|(lsn, label)| Some((lsn.parse().ok()?, label)));
    match read {
        Some((upto, label)) => Ok(Ended { label, upto }),
        None => Err(InstanceError::SqlAnswer { doing, answer }),
    }
}

/// Parses the LSN at which recovery starts from the label's line `START WAL LOCATION: 0/2000028 (file 000000010000000000000002)`.
pub(crate) fn begin_of(label: &str) -> Option<Lsn> {
    let line = label.lines().find_map(|line| line.strip_prefix("START WAL LOCATION: "))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_gives_the_start_of_the_wal() {
        let label = "START WAL LOCATION: 1/2000028 (file 000000010000000100000002)\nCHECKPOINT LOCATION: 1/2000060\n";
        assert_eq!(begin_of(label), "1/2000028".parse().ok());
        assert_eq!(begin_of("CHECKPOINT LOCATION: 1/2000060\n"), None);
    }

    #[test]
    fn a_control_file_that_is_being_written_is_copied_again() {
        let whole = control_checksum::example();
        let mut torn = whole.clone();
        torn[100] ^= 1;
        let mut reads = [torn, whole.clone()].into_iter();
        assert_eq!(until_whole(|| Ok(reads.next().unwrap())).unwrap(), whole);
    }
}
