//! The leader's part of a backup: it chooses the member to read, waits for the copy and its WAL, and publishes the manifest.

use super::detached_threads::unless_stalled;
use super::peer_requests::{Call, Copied, CopyAsked, blames_member};
use super::shared_task_state::Keeper;
use anyhow::{bail, ensure};
use pgstead_backups::{Catalog, Manifest, Progress, Reuse, publish};
use pgstead_types::backups::BackupEnd;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::{BackupId, Lsn, MemberId, Tick, WallTime, older_messages};
use std::time::Duration;
use uuid::Uuid;

/// How long a backup's copy may make no progress. It is longer than the checkpoint at the start of the copy may take.
const STALL_TIME_MAX: Duration = Duration::from_mins(15);
/// The event of a failed backup has at most this much of the error.
const FAILURE_CHARS_MAX: usize = 1000;

/// Whether a backup is refused or accepted if the member lacks data pages that the previous backup has, and no WAL record explains their
/// removal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LostPages {
    Refuse,
    Accept,
}

/// Takes a backup from the member `only`, or else tries the members in turn. The caller must hold `Keeper::turn`.
pub async fn take(
    keeper: &Keeper,
    id: BackupId,
    only: Option<MemberId>,
    reuse: Reuse,
    progress: &Progress,
) -> anyhow::Result<Catalog> {
    let begun = Tick::now();
    let result = try_members(keeper, id, only, reuse, progress).await;
    keeper.nodes.ended.add(BackupEnd {
        cluster: keeper.cluster,
        repository: keeper.repository.name.clone(),
        backup: id,
        took_ms: Tick::now().since(begun).as_millis() as u64,
        failure: result.as_ref().err().map(|why| format!("{why:#}").chars().take(FAILURE_CHARS_MAX).collect()),
    });
    result
}

async fn try_members(
    keeper: &Keeper,
    id: BackupId,
    only: Option<MemberId>,
    reuse: Reuse,
    progress: &Progress,
) -> anyhow::Result<Catalog> {
    // Send WAL first, so that no checkpoint is wasted on a repository that accepts no writes.
    keeper.flush().await?;
    let (cluster, last) = (keeper.nodes.cluster(keeper.cluster)?, keeper.summary.borrow().source);
    let mut sources: Vec<_> =
        cluster.members.values().filter(|member| only.is_none_or(|only| only == member.id)).collect();
    // Back up a standby rather than the leader, and preferably the member that the last backup read. Members differ in hint bits, so
    // reading the same member again finds the fewest changed pages.
    sources.sort_by_key(|member| (member.id == keeper.promotion.leader, Some(member.id) != last));
    // A backup normally fails if the member has lost data pages since the last one. If every member has lost them, an operator accepts the
    // loss by asking for a full backup of a named member.
    let losses = if only.is_some() && reuse == Reuse::Nothing { LostPages::Accept } else { LostPages::Refuse };
    let mut failures = Vec::new();
    for source in sources {
        match take_from(keeper, &cluster, source, id, reuse, losses, progress).await {
            Ok(catalog) => {
                tracing::info!(cluster = %cluster.spec.name, member = %source.name, repository = %keeper.repository.name, backup = %id, "a backup is complete");
                keeper.summary.send_modify(|summary| {
                    summary.backup_failure = None;
                    summary.damaged_members.remove(&source.current());
                });
                return Ok(catalog);
            }
            Err(error) => {
                tracing::warn!(cluster = %cluster.spec.name, member = %source.name, "cannot take a backup: {error:#}");
                let why = format!("{error:#}");
                failures.push(format!("from {}: {why}", source.name));
                if blames_member(&error) || older_messages::blames_member(&why) {
                    keeper.summary.send_modify(|summary| {
                        summary.damaged_members.retain(|known, _| known.member != source.id);
                        summary.damaged_members.insert(source.current(), why);
                    });
                }
            }
        }
    }
    bail!("the backup failed {}", failures.join("; "))
}

async fn take_from(
    keeper: &Keeper,
    cluster: &ClusterRecord,
    source: &MemberRecord,
    id: BackupId,
    reuse: Reuse,
    losses: LostPages,
    progress: &Progress,
) -> anyhow::Result<Catalog> {
    let begun = WallTime::now().into();
    let after =
        if source.id == keeper.promotion.leader { Lsn(0) } else { keeper.instance.checkpoint_for_backup().await? };
    let (attempt, repository) = (BackupId::from_uuid(Uuid::now_v7()), keeper.repository.clone());
    let call =
        Call::Copy(CopyAsked { id: attempt, cluster: cluster.id, source: source.current(), repository, after, reuse });
    let copy = keeper.nodes.follow(source.node, &call, progress);
    let Copied { mut contents, end } = unless_stalled(progress, STALL_TIME_MAX, copy).await?;
    if losses == LostPages::Accept {
        contents.accept_lost_pages();
    }
    // Refuse a backup that was copied from a member on another timeline. Its LSNs can look plausible, but its files do not match the
    // leader's WAL.
    let timeline = keeper.promotion.timeline;
    ensure!(end.timelines == (timeline, timeline), "the member is not on the leader's timeline {timeline}");
    let round = keeper.flush().await?;
    ensure!(round.end.lsn >= end.stop, "the leader's WAL ends before the backup does");
    let manifest = Manifest {
        id,
        member: source.id,
        begun,
        finished: round.read_at,
        start: end.start,
        end: round.end,
        postgres_major: cluster.postgres_major,
        // All members of a cluster have one kind.
        processor: pgstead_types::Processor::OWN,
        spec: super::spec_copy::stored_spec(&keeper.nodes.consensus.record(), &cluster.spec)?,
        label: end.label,
        control: end.control,
        contents,
    };
    let archive = keeper.archive().await?;
    keeper.note(move || publish(&archive, &manifest)).await
}
