//! The files that say what is archived: Postgres' own in `archive_status`, the script's in the run directory, and pgstead's beside the
//! data directory, where a rewind does not touch them.

use super::progress::{ArchiveGap, ArchiveProgress, end_of};
use crate::atomic_files::{self, Survives};
use crate::instance::InstanceConfig;
use crate::instance::config::archive_script::{FAILED, LAST};
use crate::instance::wal::timelines;
use pgstead_nofollow as fs;
use pgstead_types::{MemberId, Timeline};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

const PROGRESS: &str = "archive";
const TAKEN_OVER: &str = "archive-leader";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    Ready,
    Done,
}

/// The member has queued the earlier leaders' segments, for its promotion to `timeline`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TakenOver {
    pub member: MemberId,
    pub timeline: Timeline,
    /// The segments that it did not have.
    pub gap: Option<ArchiveGap>,
    /// Whether it has queued their history files too.
    pub has_histories: bool,
}

/// The files that wait for the command. Segments are in the order of their history.
pub fn waiting(config: &InstanceConfig) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(config.pg_wal().join("archive_status"))? {
        names.extend(entry?.file_name().to_str().and_then(|name| name.strip_suffix(".ready")).map(str::to_string));
    }
    Ok(names)
}

/// It renames if it can, which a full disk allows. No sync is needed: after a crash, the next promotion sets every status again.
pub fn set(config: &InstanceConfig, name: &str, status: Status) -> io::Result<()> {
    let [ready, done] = ["ready", "done"].map(|suffix| config.pg_wal().join(format!("archive_status/{name}.{suffix}")));
    let (from, to) = if status == Status::Ready { (done, ready) } else { (ready, done) };
    match fs::rename(&from, &to) {
        Err(error) if error.kind() == ErrorKind::NotFound && fs::exists(&to) => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            atomic_files::give_to(&fs::create_new(&to)?, config.owner())
        }
        renamed => renamed,
    }
}

fn read_line(config: &InstanceConfig, name: &str) -> Option<String> {
    let bytes = atomic_files::read_plain(&config.run_file(name)).ok()?;
    Some(str::from_utf8(&bytes).ok()?.strip_suffix('\n')?.to_string())
}

pub fn last_archived(config: &InstanceConfig) -> Option<String> {
    read_line(config, LAST).filter(|name| timelines::is_segment_name(name))
}

/// The file and the exit status of the last run, if that has failed.
pub fn last_failure(config: &InstanceConfig) -> Option<(String, u8)> {
    let line = read_line(config, FAILED)?;
    let (name, status) = line.split_once(' ')?;
    Some((name.to_string(), status.parse().ok()?))
}

/// Both files name their member, because a fork's volume has those of its source.
pub fn saved_progress(config: &InstanceConfig) -> Option<ArchiveProgress> {
    let (member, progress): (MemberId, ArchiveProgress) =
        atomic_files::read_json(&config.beside_data(PROGRESS)).ok()??;
    (member == config.incarnation.member).then_some(progress)
}

pub fn save_progress(config: &InstanceConfig, progress: ArchiveProgress) -> io::Result<()> {
    let saved = (config.incarnation.member, progress);
    atomic_files::replace_json(&config.beside_data(PROGRESS), &saved, config.owner(), Survives::PowerLoss)
}

pub fn taken_over(config: &InstanceConfig) -> Option<TakenOver> {
    let taken: TakenOver = atomic_files::read_json(&config.beside_data(TAKEN_OVER)).ok()??;
    (taken.member == config.incarnation.member).then_some(taken)
}

pub fn save_taken_over(config: &InstanceConfig, taken: TakenOver) -> io::Result<()> {
    atomic_files::replace_json(&config.beside_data(TAKEN_OVER), &taken, config.owner(), Survives::Processes)
}

/// The saved progress, and that of this member's own command since.
pub fn known_progress(config: &InstanceConfig, segment_bytes: u64) -> Vec<ArchiveProgress> {
    let Some(saved) = saved_progress(config) else { return Vec::new() };
    let own = || {
        let (last, taken) = (last_archived(config)?, taken_over(config)?);
        let complete = end_of(&last, segment_bytes).filter(|end| end.timeline <= taken.timeline)?;
        // Postgres archives in order, so the last segment speaks for all earlier ones, unless they were queued after it.
        let is_earlier = |name: &String| timelines::is_segment_name(name) && *name < last;
        let gap = taken.gap.or(saved.gap);
        (!waiting(config).ok()?.iter().any(is_earlier)).then_some(ArchiveProgress { complete, gap, ..saved })
    };
    own().into_iter().chain([saved]).collect()
}

pub fn forget_failure(config: &InstanceConfig) -> io::Result<()> {
    atomic_files::remove(&config.run_file(FAILED)).map(drop)
}

pub fn forget_all(config: &InstanceConfig) -> io::Result<()> {
    let all = [config.beside_data(PROGRESS), config.beside_data(TAKEN_OVER), config.run_file(LAST)];
    all.iter().try_for_each(|path| atomic_files::remove(path).map(drop))?;
    forget_failure(config)
}
