//! One round of a member's work for the archive. Every member keeps the WAL that is not archived yet. The leader also shortens its queue.

use super::progress::{ArchiveGap, ArchiveProgress, History, end_of, join_gaps};
use super::status_files::{self, Status, TakenOver};
use super::take_over;
use crate::instance::clients::session_memory::bytes_of;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::wal::copy_segments::Segment;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::settings::Settings;
use pgstead_types::spec::archive::SLOT;
use pgstead_types::{Bytes, Lsn, Position, Timeline, WallTime};
use serde::{Deserialize, Serialize};
use std::io;

/// The most segments that a standby fetches in one round.
const LACKING_MAX: usize = 16;

/// The result of a round. Only a leader has a queue.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveSeen {
    /// `None` until a leader has started with the command.
    pub progress: Option<ArchiveProgress>,
    /// A standby's slot begins after the first WAL that is not archived, as after a copy or a rewind. A slot cannot be moved back.
    pub needs_wal_before_slot: bool,
    /// Some segments of that WAL that the standby lacks, newest first, so that its WAL never has a hole.
    pub lacking: Vec<Segment>,
    /// The first file in the queue, and the size of the queue's segments.
    pub next: Option<String>,
    pub waiting: Bytes,
    pub last_archived: Option<String>,
    /// The exit status of the command's last run, if that has failed.
    pub failure: Option<u8>,
}

/// A size in `settings` whose unit is megabytes. `None` if it is not set, or has no limit.
pub fn wal_size_in(settings: &Settings, name: &str) -> Option<Bytes> {
    let (_, value) = settings.iter().rfind(|(set, _)| set.eq_ignore_ascii_case(name))?;
    bytes_of(value, 1 << 20).filter(|_| !value.trim().starts_with('-')).map(Bytes)
}

/// The most WAL that may wait for the archive. The standbys' slots have the same limit.
pub fn archive_bound(settings: &Settings) -> Option<Bytes> {
    wal_size_in(settings, "max_slot_wal_keep_size")
}

impl Instance {
    /// What this member knows, for the others. Postgres may be down.
    pub async fn archive_progress(&self) -> Result<Vec<ArchiveProgress>, InstanceError> {
        let (config, segment_bytes) = (self.config(), self.segment_bytes().await?);
        on_disk("read", &config.pg_wal(), move || Ok(status_files::known_progress(&config, segment_bytes))).await
    }

    /// Runs a round on a Postgres whose WAL ends on `timeline`. `heard` is what the other members know.
    pub async fn tend_archive(
        &self,
        timeline: Timeline,
        heard: &[ArchiveProgress],
    ) -> Result<ArchiveSeen, InstanceError> {
        let (config, segment_bytes) = (self.config(), self.segment_bytes().await?);
        let text = "SELECT pg_walfile_name(pg_current_wal_insert_lsn()) \
                    WHERE NOT pg_is_in_recovery() AND current_setting('archive_mode') = 'on'";
        let written = self.query_briefly("ask whether Postgres archives", text).await?.pop().flatten();
        let archives = written.as_deref().and_then(timelines::timeline_of_file) == Some(timeline);
        let mut known = heard.to_vec();
        let (mut seen, history) = on_disk("maintain the archive's queue in", &config.pg_wal(), move || {
            let history = History::read(&config.pg_wal(), timeline, segment_bytes)?;
            known.extend(status_files::known_progress(&config, segment_bytes));
            let progress = history.merge(&known, WallTime::now());
            let seen = match archives {
                true => tend_queue(&config, &history, progress)?,
                false => ArchiveSeen { progress, ..ArchiveSeen::default() },
            };
            // The caller passes the progress to the next round, so a full disk does not hide a gap.
            if let Some(progress) = seen.progress.filter(|now| status_files::saved_progress(&config) != Some(*now))
                && let Err(error) = status_files::save_progress(&config, progress)
            {
                tracing::warn!(%error, "cannot save how far the archive is complete");
            }
            Ok((seen, history))
        })
        .await?;
        // After a failure, Postgres keeps its own pace.
        if seen.next.is_some() && seen.failure.is_none() {
            self.wake_archiver().await;
        }
        let Some(progress) = seen.progress else { return Ok(seen) };
        let first = history.first_missing(progress.complete);
        let kept = self.ensure_archive_slot(Lsn(first.unwrap_or_default() * segment_bytes)).await;
        // All slots may be in use. The leader's queue must be reported all the same.
        let kept = kept.inspect_err(|error| tracing::debug!(%error, "cannot maintain the archive's slot")).ok();
        let Some(first) = first.filter(|_| written.is_none()) else { return Ok(seen) };
        let before_slot = kept.map(|kept| first..kept.0 / segment_bytes);
        seen.needs_wal_before_slot = before_slot.as_ref().is_none_or(|numbers| !numbers.is_empty());
        if let Some(numbers) = before_slot.filter(|numbers| !numbers.is_empty()) {
            let pg_wal = self.config().pg_wal();
            seen.lacking = on_disk("read", &pg_wal.clone(), move || {
                let segments = numbers.rev().map(|number| Segment::old(history.name_of(number), number, segment_bytes));
                Ok(segments.filter(|segment| !fs::exists(pg_wal.join(&segment.name))).take(LACKING_MAX).collect())
            })
            .await?;
        }
        Ok(seen)
    }

    /// Creates the slot, advances it to `needed`, and returns its position.
    async fn ensure_archive_slot(&self, needed: Lsn) -> Result<Lsn, InstanceError> {
        let (doing, slot) =
            ("keep WAL for the archive", format!("FROM pg_replication_slots WHERE slot_name = '{SLOT}'"));
        let text = format!(
            "SELECT pg_drop_replication_slot(slot_name) {slot} AND (wal_status = 'lost' OR restart_lsn IS NULL); \
             SELECT pg_create_physical_replication_slot('{SLOT}', true) WHERE NOT EXISTS (SELECT {slot}); \
             SELECT pg_replication_slot_advance(slot_name, '{needed}') {slot} \
             AND restart_lsn < least('{needed}', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() END); \
             SELECT restart_lsn {slot}"
        );
        let answer = self.query_briefly(doing, &text).await?.pop().flatten().unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }

    /// Removes what a member without the command may have left, or may have got from a fork's source. It connects only to drop the slot.
    pub async fn forget_archive(&self) -> Result<(), InstanceError> {
        let config = self.config();
        let slot = config.data_dir.join("pg_replslot").join(SLOT);
        let forget = move || status_files::forget_all(&config).map(|()| fs::exists(slot));
        if on_disk("forget the archive in", &self.config().data_dir, forget).await? {
            let text = format!("SELECT pg_drop_replication_slot('{SLOT}')");
            self.query_briefly("drop the archive's slot", &text).await?;
        }
        Ok(())
    }
}

fn tend_queue(config: &InstanceConfig, history: &History, known: Option<ArchiveProgress>) -> io::Result<ArchiveSeen> {
    let (bytes, now) = (history.segment_bytes, WallTime::now());
    let (earlier, fork) =
        history.before_promotion().ok_or_else(|| io::Error::other("the leader has no history file"))?;
    // A new archive begins with this leader's timeline.
    let complete = Position { timeline: earlier.timeline, lsn: fork };
    let mut progress = known.unwrap_or(ArchiveProgress { complete, histories: earlier.timeline, gap: None });
    let taken = match status_files::taken_over(config).filter(|taken| taken.timeline == history.timeline) {
        Some(taken) => taken,
        None => {
            let own = progress.complete.timeline == history.timeline;
            let gap = take_over::queue_segments(config, &earlier, fork, (!own).then_some(progress))?;
            // On a full disk, the bound below matters most.
            let unsaved =
                TakenOver { member: config.incarnation.member, timeline: history.timeline, gap, has_histories: true };
            take_over::note(config, history.timeline, gap).unwrap_or(unsaved)
        }
    };
    progress.gap = join_gaps([progress.gap, taken.gap], now);

    let first = history.first_missing(progress.complete).unwrap_or_default().saturating_mul(bytes);
    let waiting = status_files::waiting(config)?;
    let segments = waiting.iter().filter_map(|name| Some((name, end_of(name, bytes)?)));
    let (archived, due): (Vec<_>, Vec<_>) = segments.partition(|(_, end)| end.lsn.0 <= first);
    // A former leader may have archived more than this member knew at its promotion.
    archived.iter().try_for_each(|(name, _)| status_files::set(config, name, Status::Done))?;
    let most = archive_bound(&config.settings).map_or(u64::MAX, |bound| (bound.0 / bytes).max(2));
    let excess = due.len().saturating_sub(usize::try_from(most).unwrap_or(usize::MAX));
    for (name, end) in &due[..excess] {
        tracing::error!(segment = %name, "more WAL waits for archive_command than slot_wal_budget allows; giving it up");
        status_files::set(config, name, Status::Done)?;
        let gap = ArchiveGap { from: Lsn(end.lsn.0 - bytes), to: end.lsn, at: now };
        (progress.complete, progress.gap) = (*end, join_gaps([progress.gap, Some(gap)], now));
    }
    if progress.histories < history.timeline && tend_histories(config, taken, progress.histories).unwrap_or(false) {
        progress.histories = history.timeline;
    }

    let waiting = status_files::waiting(config)?;
    let next = waiting.iter().find(|name| name.ends_with(".history")).or(waiting.first()).cloned();
    Ok(ArchiveSeen {
        progress: Some(progress),
        needs_wal_before_slot: false,
        lacking: Vec::new(),
        next,
        waiting: Bytes((due.len() - excess) as u64 * bytes),
        last_archived: status_files::last_archived(config),
        failure: status_files::last_failure(config).map(|(_, status)| status),
    })
}

/// Offers the history files between `sent` and the leader's own, and returns true once that is done. A restore finds the newest timeline
/// only if no number is missing. The archive may have another file of such a name, so one that it refuses is given up. They wait for the
/// leader's own file, whose success shows that the archive works.
fn tend_histories(config: &InstanceConfig, taken: TakenOver, sent: Timeline) -> io::Result<bool> {
    let waiting = status_files::waiting(config)?;
    if waiting.contains(&timelines::history_name(taken.timeline)) {
        return Ok(false);
    }
    let between = (sent.0.saturating_add(1)..taken.timeline.0).map(|number| timelines::history_name(Timeline(number)));
    let names = Vec::from_iter(between.filter(|name| fs::exists(config.pg_wal().join(name))));
    if !taken.has_histories {
        names.iter().try_for_each(|name| status_files::set(config, name, Status::Ready))?;
        status_files::save_taken_over(config, TakenOver { has_histories: true, ..taken })?;
        return Ok(names.is_empty());
    }
    if let Some((name, _)) = status_files::last_failure(config).filter(|(name, _)| names.contains(name)) {
        tracing::warn!(file = %name, "archive_command refuses the history file of an earlier timeline; leaving it out");
        status_files::set(config, &name, Status::Done)?;
        status_files::forget_failure(config)?;
    }
    Ok(!names.iter().any(|name| waiting.contains(name)))
}
