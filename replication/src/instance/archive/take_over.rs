//! Hands the segments that earlier leaders have not archived to a new leader's archiver. A standby marks all WAL that it receives as
//! archived, so Postgres alone would leave them out.

use super::progress::{ArchiveGap, ArchiveProgress, History};
use super::status_files::{self, Status, TakenOver};
use crate::instance::connection::process_titles::{is_archiver, title_of};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::proc::{self, ProcessId};
use pgstead_nofollow as fs;
use pgstead_types::spec::archive::command_in;
use pgstead_types::{Lsn, Position, Timeline, WallTime};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io;

impl Instance {
    /// Runs on a standby whose WAL ends at `end`, before its promotion to `timeline`. A failure must not stop the promotion, and the
    /// upkeep repeats the work.
    pub(crate) async fn take_over_archive(&self, end: Position, timeline: Timeline) {
        let config = self.config();
        if command_in(&config.settings).is_none() {
            return;
        }
        let queued = async {
            let segment_bytes = self.segment_bytes().await?;
            on_disk("queue WAL for the archive in", &config.pg_wal(), move || {
                let history = History::read(&config.pg_wal(), end.timeline, segment_bytes)?;
                let progress = history.merge(&status_files::known_progress(&config, segment_bytes), WallTime::now());
                let gap = queue_segments(&config, &history, end.lsn, progress)?;
                progress.map_or(Ok(()), |_| note(&config, timeline, gap).map(drop))
            })
            .await
        };
        let queued: Result<(), InstanceError> = queued.await;
        if let Err(error) = queued {
            tracing::warn!(%error, "cannot take over the archive before the promotion");
        }
    }

    /// Postgres wakes its archiver only for the files that it queues itself, and otherwise once a minute. SIGUSR1 only ends its wait.
    pub(super) async fn wake_archiver(&self) {
        let Some(postmaster) = self.guard_status().await.ok().flatten().and_then(|status| status.postmaster) else {
            return;
        };
        let children = proc::children_of_single_thread(postmaster.pid).unwrap_or_default();
        for child in children.iter().filter(|child| is_archiver(&title_of(child.pid))) {
            let _wakes_by_itself = child.id().signal(Signal::USR1);
        }
    }

    /// True if a shutdown has written its checkpoint and sent it to the standbys, and now waits for the archiver.
    pub(crate) async fn awaits_only_archiver(&self, postmaster: ProcessId) -> bool {
        let children = proc::children_of(postmaster.pid).unwrap_or_default();
        let titles = Vec::from_iter(children.iter().map(|child| title_of(child.pid)));
        titles.iter().any(|title| is_archiver(title))
            && !titles.iter().any(|title| title.contains(": walsender"))
            && self.control_data().await.is_ok_and(|control| control.state == "shut down")
    }
}

pub(super) fn note(config: &InstanceConfig, timeline: Timeline, gap: Option<ArchiveGap>) -> io::Result<TakenOver> {
    let taken = TakenOver { member: config.incarnation.member, timeline, gap, has_histories: false };
    status_files::forget_failure(config)?;
    status_files::save_taken_over(config, taken)?;
    Ok(taken)
}

/// Queues the complete segments of `history` from `progress` to `end`, and returns the range of those that are gone. All other segments
/// up to `end` are marked as done. That includes the unfinished one, which Postgres would otherwise rename and archive as `.partial`.
pub(super) fn queue_segments(
    config: &InstanceConfig,
    history: &History,
    end: Lsn,
    progress: Option<ArchiveProgress>,
) -> io::Result<Option<ArchiveGap>> {
    let (bytes, mut present) = (history.segment_bytes, BTreeSet::new());
    let unfinished = end.0 / bytes;
    let number_of = |name: &String| timelines::number_of_segment(name, bytes);
    for entry in fs::read_dir(config.pg_wal())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_earlier = timelines::timeline_of_file(&name).is_some_and(|timeline| timeline <= history.timeline);
        if is_earlier && number_of(&name).is_some_and(|number| number <= unfinished) {
            present.insert(name);
        }
    }
    let oldest = present.iter().filter_map(number_of).min().unwrap_or(unfinished);
    // Progress on an abandoned timeline says nothing about this history, so everything is archived again.
    let first = progress.map_or(unfinished, |progress| history.first_missing(progress.complete).unwrap_or(oldest));
    for name in &present {
        let is_due = |number| (first..unfinished).contains(&number) && history.name_of(number) == *name;
        let status = if number_of(name).is_some_and(is_due) { Status::Ready } else { Status::Done };
        status_files::set(config, name, status)?;
    }
    let is_gone = |number: &u64| !present.contains(&history.name_of(*number));
    let (from, to) = ((first..unfinished).find(is_gone), (first..unfinished).rfind(is_gone));
    let at = WallTime::now();
    Ok(from.zip(to).map(|(from, to)| ArchiveGap { from: Lsn(from * bytes), to: Lsn((to + 1) * bytes), at }))
}
