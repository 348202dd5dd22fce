//! One member's JSON and CSV files in a directory of the daemon: numbered, bounded by size and age, and kept after the member has left.
//!
//! Postgres' collector always opens the same name in the run directory. The archive moves that file here at once, and the collector
//! goes on writing to it. At its next rotation the collector finds the name free, and begins a new file. So no line is copied or lost.

use super::syslog::{self, Cursor};
use crate::host::files::{read_json, write_json};
use pgstead_types::spec::log::LogSpec;
use pgstead_types::{MemberId, Tick, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

const PRUNE_EVERY: Duration = Duration::from_secs(60);
/// The data directory also holds Raft's store. Logs give way when less than this, or a tenth of a small disk, is free.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// A file counts as at least this large, so that `keep_size` also bounds the number of files.
const FILE_BYTES_MIN: u64 = 64 << 10;
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// A restart of the syslog server is no finding.
const FAILING_SHOWN_AFTER: Duration = Duration::from_secs(10);
const LOSS_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// The content of `about.json`. It outlives the member and its spec.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    pub node: String,
    pub member: String,
    pub log: LogSpec,
}

pub struct Archive {
    directory: PathBuf,
    about: About,
    is_saved: bool,
    /// The number of the last file, 0 if there is none. `None` until the directory has been read.
    newest: Option<u64>,
    pruned: Option<Tick>,
    error: Option<String>,
    lost: Option<(Tick, &'static str)>,
    sent: Cursor,
    /// A thread of its own, so that a slow server delays neither the other archives nor the daemon's stop.
    sending: Option<JoinHandle<(Cursor, io::Result<()>)>>,
    failing: Option<Failing>,
}

struct Failing {
    since: Tick,
    last: Tick,
    why: String,
}

impl Archive {
    pub fn new(parent: &Path, member: MemberId, about: About) -> Self {
        Self::at(parent.join(format!("{}.{member}", about.member)), about)
    }

    fn at(directory: PathBuf, about: About) -> Self {
        // Without a cursor, everything is sent again.
        let sent = read_json(&directory.join("sent.json")).ok().flatten().unwrap_or_default();
        let (newest, pruned, error, lost, sending, failing) = (None, None, None, None, None, None);
        Self { directory, about, is_saved: false, newest, pruned, error, lost, sent, sending, failing }
    }

    pub fn find_all(parent: &Path) -> BTreeMap<MemberId, Self> {
        let open = |entry: fs::DirEntry| {
            let member: MemberId = entry.file_name().to_str()?.rsplit_once('.')?.1.parse().ok()?;
            Some((member, Self::at(entry.path(), read_json(&entry.path().join("about.json")).ok()??)))
        };
        fs::read_dir(parent).into_iter().flatten().flatten().filter_map(open).collect()
    }

    pub fn set_about(&mut self, about: About) {
        if self.about != about {
            (self.about, self.is_saved, self.pruned, self.failing) = (about, false, None, None);
        }
    }

    /// The spec has no `[log]` any more. The files keep their last limits.
    pub fn end_sending(&mut self) {
        self.set_about(About { log: LogSpec { syslog: None, ..self.about.log.clone() }, ..self.about.clone() });
    }

    /// Takes new files from `run`, deletes old ones, and begins to send. Returns false when the archive has ended.
    /// While the log `is_written`, Postgres may have the newest file open.
    pub fn tend(&mut self, run: Option<&Path>, is_written: bool) -> bool {
        let kept = self.keep_files(run, is_written);
        self.error = kept.as_ref().err().map(ToString::to_string);
        self.send();
        kept.unwrap_or(true)
    }

    pub fn why_unsent(&self) -> Option<String> {
        let failing =
            self.failing.as_ref().filter(|failing| failing.last.since(failing.since) >= FAILING_SHOWN_AFTER)?;
        let (member, server) = (&self.about.member, self.about.log.syslog.as_ref()?);
        Some(format!("the log of {member} does not reach the syslog server {server}: {}", failing.why))
    }

    pub fn why_not_kept(&self) -> Option<String> {
        let member = &self.about.member;
        let lost = self.lost.filter(|(at, _)| Tick::now().since(*at) < LOSS_SHOWN_FOR);
        let lost = lost.map(|(_, why)| format!("old files of the log of {member} were deleted {why}"));
        self.error.as_ref().map(|error| format!("the log of {member} cannot be kept: {error}")).or(lost)
    }

    fn keep_files(&mut self, run: Option<&Path>, is_written: bool) -> io::Result<bool> {
        if !self.is_saved || !self.directory.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
            write_json(&self.directory.join("about.json"), &self.about)?;
            self.is_saved = true;
        }
        let mut newest = match self.newest {
            Some(newest) => newest,
            None => self.files()?.last().map_or(0, |file| file.number).max(self.sent.file),
        };
        self.newest = Some(newest);
        let taken = run.map_or(Ok(()), |run| self.take_from(run, &mut newest));
        if self.newest.replace(newest) != Some(newest) {
            self.pruned = None;
        }
        if self.pruned.is_none_or(|at| Tick::now().since(at) >= PRUNE_EVERY) {
            let space = rustix::fs::statvfs(&self.directory)?;
            let wanted = FREE_BYTES_MIN.min(space.f_blocks.saturating_mul(space.f_frsize) / 10);
            let left = self.prune(is_written, wanted.saturating_sub(space.f_bavail.saturating_mul(space.f_frsize)))?;
            self.pruned = Some(Tick::now());
            if left == 0 && !is_written {
                return fs::remove_dir_all(&self.directory).map(|()| false);
            }
        }
        taken.map(|()| true)
    }

    /// The run directory belongs to Postgres' user.
    fn take_from(&self, run: &Path, newest: &mut u64) -> io::Result<()> {
        let mut found = Vec::new();
        for format in syslog::FORMATS {
            let path = run.join(format!("postgres.{format}"));
            match pgstead_nofollow::open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                opened => found.push((opened?.metadata()?.modified()?, path, format)),
            }
        }
        found.sort();
        for (_, path, format) in found {
            pgstead_nofollow::rename(path, syslog::file_path(&self.directory, *newest + 1, format))?;
            *newest += 1;
        }
        Ok(())
    }

    /// Oldest first.
    fn files(&self) -> io::Result<Vec<Kept>> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            let Some(number) = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok()) else { continue };
            let found = fs::symlink_metadata(&path)?;
            if found.is_file() {
                files.insert(number, Kept { number, path, bytes: found.len(), written_s: found.mtime() });
            }
        }
        Ok(files.into_values().collect())
    }

    /// Deletes the oldest files until the limits hold and the disk has `lacking` more bytes. Returns how many files are left.
    fn prune(&mut self, is_written: bool, mut lacking: u64) -> io::Result<usize> {
        let (files, now_s) = (self.files()?, WallTime::now().0 / 1000);
        let counted = |file: &Kept| file.bytes.max(FILE_BYTES_MIN);
        let (mut bytes, mut left) = (files.iter().map(counted).sum::<u64>(), files.len());
        for file in &files[..files.len().saturating_sub(usize::from(is_written))] {
            let age_s = u64::try_from(now_s.saturating_sub(file.written_s)).unwrap_or_default();
            let is_due = bytes > self.about.log.size_kept().0 || age_s > self.about.log.time_kept().as_secs();
            if !is_due && lacking == 0 {
                break;
            }
            fs::remove_file(&file.path)?;
            (bytes, left, lacking) = (bytes - counted(file), left - 1, lacking.saturating_sub(file.bytes));
            let is_unsent = file.bytes > 0 && (self.sent.file, self.sent.offset) < (file.number, file.bytes);
            if !is_due {
                self.lost = Some((Tick::now(), "early, because the node's data directory is nearly full"));
            } else if is_unsent && self.about.log.syslog.is_some() {
                self.lost = Some((Tick::now(), "before the syslog server had them"));
            }
        }
        Ok(left)
    }

    fn send(&mut self) {
        if let Some(Ok((sent, result))) = self.sending.take_if(|thread| thread.is_finished()).map(JoinHandle::join) {
            let (now, since) = (Tick::now(), self.failing.as_ref().map(|failing| failing.since));
            self.failing =
                result.err().map(|error| Failing { since: since.unwrap_or(now), last: now, why: error.to_string() });
            self.sent = sent;
        }
        let (Some(server), Some(newest)) = (self.about.log.syslog.clone(), self.newest) else { return };
        let rests = self.failing.as_ref().is_some_and(|failing| Tick::now().since(failing.last) < RETRY_AFTER);
        if self.sending.is_some() || rests || self.sent.is_at_end(&self.directory, newest) {
            return;
        }
        let (directory, mut sent) = (self.directory.clone(), self.sent);
        let origin = format!("{} postgres {}", self.about.node, self.about.member);
        let send = move || {
            let result = syslog::send_backlog(&directory, newest, &server, &origin, &mut sent);
            // It needs no fsync: after a crash, some lines are sent twice.
            let _saved = fs::write(directory.join("sent.json"), serde_json::json!(sent).to_string());
            (sent, result)
        };
        self.sending = std::thread::Builder::new().name("syslog".into()).spawn(send).ok();
    }
}

struct Kept {
    number: u64,
    path: PathBuf,
    bytes: u64,
    written_s: i64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::Write;

    fn archive(parent: &Path, log: &str) -> Archive {
        let about = About { node: "n1".into(), member: "app-1".into(), log: serde_json::from_str(log).unwrap() };
        Archive::new(&parent.join("kept"), MemberId::from_u128(1), about)
    }

    fn numbers(archive: &Archive) -> Vec<u64> {
        archive.files().unwrap().iter().map(|file| file.number).collect()
    }

    /// The collector begins a file.
    fn begin(run: &Path, bytes: u64) -> File {
        let file = File::options().create_new(true).append(true).open(run.join("postgres.json")).unwrap();
        file.set_len(bytes).unwrap();
        file
    }

    #[test]
    fn files_are_taken_while_they_are_written_and_go_by_size_then_by_age() {
        let run = tempfile::tempdir().unwrap();
        let run = run.path();
        let mut kept = archive(run, r#"{"format":"json","keep_size":"64MB","keep_for":"2d"}"#);
        let mut files = Vec::new();
        for _ in 0..5 {
            files.push(begin(run, 20 << 20));
            assert!(kept.tend(Some(run), true));
        }
        assert_eq!((numbers(&kept), kept.why_not_kept()), (vec![3, 4, 5], None));
        files[4].write_all(b"later").unwrap();
        assert_eq!(kept.files().unwrap()[2].bytes, (20 << 20) + 5);

        // Another run of the daemon finds the archive. The newest file stays while Postgres may write to it.
        files.iter().for_each(|file| file.set_modified(std::time::UNIX_EPOCH).unwrap());
        let (_, mut kept) = Archive::find_all(&run.join("kept")).pop_first().unwrap();
        assert!(kept.tend(Some(run), true));
        assert_eq!(numbers(&kept), [5]);
        kept.pruned = None;
        assert!(!kept.tend(None, false) && !kept.directory.exists());
    }

    #[test]
    fn a_loss_and_a_link_are_reported() {
        let run = tempfile::tempdir().unwrap();
        let run = run.path();
        let mut kept = archive(run, r#"{"format":"json","keep_size":"64MB"}"#);
        for _ in 0..3 {
            begin(run, 20 << 20);
            kept.tend(Some(run), true);
        }
        assert_eq!(kept.prune(true, 1).unwrap(), 2);
        assert!(kept.why_not_kept().unwrap().contains("nearly full"));
        kept.about.log = serde_json::from_str(r#"{"keep_size":"30MB","syslog":"logs.example.com:514"}"#).unwrap();
        assert_eq!(kept.prune(true, 0).unwrap(), 1);
        assert!(kept.why_not_kept().unwrap().contains("before the syslog server had them"));

        kept.end_sending();
        std::os::unix::fs::symlink("kept", run.join("postgres.csv")).unwrap();
        kept.tend(Some(run), true);
        assert!(kept.why_not_kept().unwrap().contains("cannot be kept") && numbers(&kept) == [3]);
    }
}
