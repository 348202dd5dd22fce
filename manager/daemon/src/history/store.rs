//! The directory `history/`, which has one directory for each member, and an index of it in memory. Every method may block on the disk.

use super::log_copy::NewLines;
use super::retention::{self, Retired};
use super::ring::Sample;
use super::{series, server_log, workload};
use crate::host::files;
use pgstead_api::history::grid::COARSE_KEPT_SECONDS;
use pgstead_api::history::messages::{Holding, SessionSample, Subject};
use pgstead_api::history::workload::Workload;
use pgstead_types::{MemberId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Twice the journal's reserve, so the history stops first. Raft's store is on the same disk.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// Twice the size at which the guard rotates a log.
const MOVED_BYTES_MAX: u64 = 32 << 20;

/// `about.json`. It changes rarely, and is written durably.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct About {
    subject: Subject,
    copy: bool,
    retired_at: Option<WallTime>,
}

/// The first line of `last.json`; the second has the oldest sessions. Each sample overwrites the file in place, which needs no flush.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Last {
    sample: Option<WallTime>,
    led: Option<WallTime>,
    /// The end of the last line in the copy of the log.
    copied: Option<u64>,
}

#[derive(Clone)]
struct Entry {
    about: About,
    last: Last,
    /// The size of a retired member's files, once it is measured.
    bytes: Option<u64>,
}

pub struct Store {
    directory: PathBuf,
    free_bytes_min: u64,
    /// It is loaded at the first use, so that the daemon's start does not wait for it.
    index: OnceLock<Mutex<BTreeMap<MemberId, Entry>>>,
}

impl Store {
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, free_bytes_min: FREE_BYTES_MIN, index: OnceLock::new() }
    }

    pub fn directory_of(&self, member: MemberId) -> PathBuf {
        self.directory.join(member.to_string())
    }

    fn index(&self) -> MutexGuard<'_, BTreeMap<MemberId, Entry>> {
        self.index.get_or_init(|| Mutex::new(self.load())).lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes a directory whose creation was interrupted, because nothing else would.
    fn load(&self) -> BTreeMap<MemberId, Entry> {
        let mut index = BTreeMap::new();
        for found in std::fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            let Ok(member) = found.file_name().to_string_lossy().parse::<MemberId>() else { continue };
            match files::read_json::<About>(&found.path().join("about.json")) {
                Ok(Some(about)) => {
                    index.insert(member, Entry { about, last: self.line_of_last(member, 0), bytes: None });
                }
                Ok(None) => drop(pgstead_nofollow::remove_dir_all(found.path())),
                Err(error) => tracing::warn!(%error, %member, "cannot read a member's history"),
            }
        }
        index
    }

    fn line_of_last<T: serde::de::DeserializeOwned + Default>(&self, member: MemberId, number: usize) -> T {
        let bytes = std::fs::read(self.directory_of(member).join("last.json")).unwrap_or_default();
        let line = bytes.split(|byte| *byte == b'\n').nth(number);
        line.and_then(|line| serde_json::from_slice(line).ok()).unwrap_or_default()
    }

    pub fn sessions(&self, member: MemberId) -> SessionSample {
        self.line_of_last(member, 1)
    }

    pub fn holdings(&self, is_wanted: impl Fn(&Subject) -> bool) -> Vec<Holding> {
        let holding = |Entry { about, last, .. }: &Entry| Holding {
            subject: about.subject.clone(),
            copy: about.copy,
            last_sample: last.sample,
            last_led: last.led,
        };
        self.index().values().filter(|entry| is_wanted(&entry.about.subject)).map(holding).collect()
    }

    fn check_room(&self) -> io::Result<()> {
        let space = rustix::fs::statvfs(self.directory.parent().unwrap_or(&self.directory))?;
        if space.f_bavail.saturating_mul(space.f_frsize) < self.free_bytes_min {
            let why = format!("less than {} MB are free for {}", self.free_bytes_min >> 20, self.directory.display());
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        Ok(())
    }

    /// Creates or updates the member's directory, also if a person has deleted it.
    fn ensure(&self, about: About) -> io::Result<Last> {
        let member = about.subject.member;
        let path = self.directory_of(member).join("about.json");
        let known = self.index().get(&member).cloned();
        let last = known.as_ref().map(|entry| entry.last).unwrap_or_default();
        if known.is_none_or(|entry| entry.about != about) || !path.exists() {
            files::ensure_dir(&self.directory, 0o700)?;
            files::ensure_dir(&self.directory_of(member), 0o700)?;
            files::write_json(&path, &about)?;
            self.index().insert(member, Entry { about, last, bytes: None });
        }
        Ok(last)
    }

    /// Keeps a sample. With `copied` it is another node's, and comes with the new lines of that member's log.
    pub fn write(
        &self,
        subject: &Subject,
        sample: Option<(&Sample, &SessionSample)>,
        copied: Option<NewLines>,
    ) -> io::Result<()> {
        self.check_room()?;
        let (member, directory) = (subject.member, self.directory_of(subject.member));
        // A late sample must not bring a retired member back.
        let retired_at = self.index().get(&member).and_then(|entry| entry.about.retired_at);
        let mut last = self.ensure(About { subject: subject.clone(), copy: copied.is_some(), retired_at })?;
        if let Some(lines) = copied {
            last.copied = lines.append(&directory, last.copied)?;
        }
        if let Some((sample, _)) = sample {
            series::write(&directory, sample)?;
            last.sample = Some(sample.at);
            last.led = if sample.leads { last.sample } else { last.led };
        }
        if let Some(entry) = self.index().get_mut(&member) {
            (entry.last, entry.bytes) = (last, None);
        }
        let sessions = sample.map_or_else(|| self.sessions(member), |(_, sessions)| sessions.clone());
        let text = format!("{}\n{}\n", serde_json::to_string(&last)?, serde_json::to_string(&sessions)?);
        let path = directory.join("last.json");
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?
            .write_all_at(text.as_bytes(), 0)
    }

    /// Ignores a member without a sample on this node, which has no directory yet.
    pub fn add_workload(&self, member: MemberId, step: &Workload) -> io::Result<()> {
        self.check_room()?;
        let is_known = self.index().contains_key(&member);
        if is_known { workload::files::add(&self.directory_of(member), step) } else { Ok(()) }
    }

    /// Moves the logs out of a run directory that is about to be removed. A rename needs no space, so this works on a nearly full disk.
    pub fn retire(&self, subject: &Subject, run_directory: &Path, now: WallTime) -> io::Result<()> {
        let names = server_log::FILES.into_iter().chain(["guard.log"]);
        let opened = names.filter_map(|name| Some((name, pgstead_nofollow::open(run_directory.join(name)).ok()?)));
        for (name, file) in opened {
            self.ensure(About { subject: subject.clone(), copy: false, retired_at: Some(now) })?;
            let target = self.directory_of(subject.member).join(name);
            match pgstead_nofollow::rename(run_directory.join(name), &target) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    self.check_room()?;
                    io::copy(&mut file.take(MOVED_BYTES_MAX), &mut pgstead_nofollow::create_new(target)?)?;
                }
                moved => moved?,
            }
        }
        Ok(())
    }

    /// Notes the members that have left the record, and removes the files that are beyond the limits.
    pub fn prune(&self, is_member: impl Fn(&Subject) -> bool, now: WallTime) -> io::Result<()> {
        let entries: Vec<Entry> = self.index().values().cloned().collect();
        let (mut retired, mut expired) = (Vec::new(), Vec::new());
        for Entry { about, last, bytes } in entries {
            let member = about.subject.member;
            if is_member(&about.subject) {
                let is_old = |at: WallTime| now.0.saturating_sub(at.0) > i64::from(COARSE_KEPT_SECONDS) * 1000;
                if about.copy && last.sample.is_some_and(is_old) {
                    expired.push(member);
                } else if about.copy && about.retired_at.is_some() {
                    // This node's record was behind when the first parcel came.
                    self.ensure(About { retired_at: None, ..about })?;
                }
                continue;
            }
            let at = about.retired_at.unwrap_or(now);
            if about.retired_at.is_none() {
                // On a full disk the note fails. The removals below must still happen.
                let _ = self.ensure(About { retired_at: Some(at), ..about });
            }
            let bytes = bytes.unwrap_or_else(|| self.measure(member));
            retired.push(Retired { member, at, bytes });
        }
        let bytes_max = if self.check_room().is_ok() { retention::BYTES_MAX } else { retention::BYTES_MAX_WHEN_FULL };
        for member in expired.into_iter().chain(retention::choose_expired(retired, bytes_max, now)) {
            match pgstead_nofollow::remove_dir_all(self.directory_of(member)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => drop(self.index().remove(&member)),
            }
        }
        Ok(())
    }

    fn measure(&self, member: MemberId) -> u64 {
        let found = std::fs::read_dir(self.directory_of(member)).into_iter().flatten().flatten();
        let bytes = found.filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512).sum();
        if let Some(entry) = self.index().get_mut(&member) {
            entry.bytes = Some(bytes);
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::ring::tests::{START, sample};
    use pgstead_api::history::messages::LogPart;
    use pgstead_types::ClusterId;

    fn subject(member: u128) -> Subject {
        Subject {
            cluster: ClusterId::from_u128(1),
            cluster_name: "app".into(),
            member: MemberId::from_u128(member),
            member_name: format!("app-{member}"),
            node_name: "n1".into(),
        }
    }

    fn store(parent: &Path, free_bytes_min: u64) -> Store {
        Store { free_bytes_min, ..Store::new(parent.join("history")) }
    }

    fn day(number: i64) -> WallTime {
        WallTime(START + number * 86_400_000)
    }

    #[test]
    fn a_retired_member_survives_restarts_for_seven_days() {
        let parent = tempfile::tempdir().unwrap();
        let (first, sessions) = (store(parent.path(), 0), SessionSample { at: Some(day(0)), sessions: Vec::new() });
        first.write(&subject(1), Some((&sample(0, true, 1.0), &sessions)), None).unwrap();
        first.write(&subject(2), Some((&sample(0, true, 1.0), &sessions)), Some(NewLines::default())).unwrap();
        first.write(&subject(2), None, Some(NewLines::default())).unwrap();
        std::fs::write(parent.path().join("postgres.log"), "last words\n").unwrap();
        first.retire(&subject(1), parent.path(), day(1)).unwrap();

        let second = store(parent.path(), 0);
        assert_eq!(second.holdings(|_| true), first.holdings(|_| true));
        assert_eq!(second.sessions(subject(2).member), sessions);
        let log = server_log::read(&second.directory_of(subject(1).member), LogPart::After(0)).unwrap();
        assert_eq!(log.lines[0].text, "last words");
        // The second member stays in the record, but has not led since its copy was made.
        for (number, left) in [(8, 2), (9, 1), (15, 0)] {
            second.prune(|one| *one == subject(2), day(number)).unwrap();
            assert_eq!(second.holdings(|_| true).len(), left, "{number}");
            assert_eq!(std::fs::read_dir(parent.path().join("history")).unwrap().count(), left);
        }
    }

    #[test]
    fn a_nearly_full_disk_gets_no_sample_but_keeps_the_last_log() {
        let parent = tempfile::tempdir().unwrap();
        let full = store(parent.path(), u64::MAX);
        let refused = full.write(&subject(1), Some((&sample(0, true, 1.0), &SessionSample::default())), None);
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(!parent.path().join("history").exists());
        std::fs::write(parent.path().join("postgres.log"), "no space left\n").unwrap();
        full.retire(&subject(1), parent.path(), day(0)).unwrap();
        full.prune(|_| false, day(1)).unwrap();
        assert!(full.directory_of(subject(1).member).join("postgres.log").exists());
    }
}
