//! Runs a member's rounds for the user's own `archive_command`, and reports a command that fails and an archive that has a gap.

use crate::member::context::NodeContext;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use crate::network::calls::{Call, Raw};
use crate::network::peers::{Lane, PeerAddress};
use pgstead_replication::instance::{ArchiveGap, ArchiveProgress, ArchiveSeen, Segment, archive_bound, wal_size_in};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::settings::Settings;
use pgstead_types::spec::archive::{command_in, without_command};
use pgstead_types::{Bytes, ClusterId, Finding, FindingCode, Lsn, MemberId, Tick, Timeline};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

pub const PROGRESS: Call<MemberId, Vec<ArchiveProgress>> = Call::new("/internal/own-archive", Duration::from_secs(2));
/// Fetches a segment that is not archived yet, for a standby that was built after it.
pub const SEGMENT: Call<SegmentAsked, Raw> =
    Call::new("/internal/own-archive/segment", Duration::from_secs(10)).on(Lane::Wal).plus_round_trips(60);
/// After a failover, the command may get the segments of this time again.
const ROUND_EVERY: Duration = Duration::from_secs(5);
/// Postgres tries a file three times in a row, so a single failure is not worth a finding.
const FAILS_AFTER: Duration = Duration::from_secs(8);
const HANGS_AFTER: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub struct SegmentAsked {
    pub cluster: ClusterId,
    pub leader: MemberId,
    pub standby: MemberId,
    pub segment: String,
}

#[derive(Default)]
pub struct ArchiveWatch {
    round: Periodic<Result<ArchiveSeen, InstanceError>>,
    /// What the last round was for: whether the member has a command, its timeline, and whether it leads.
    begun_for: Option<(bool, Timeline, bool)>,
    has_failed: bool,
    seen: ArchiveSeen,
    /// Since when files wait and no segment was archived.
    stuck_since: Option<Tick>,
    keeps_more: bool,
}

impl ArchiveWatch {
    /// Completes a member's settings.
    pub fn adjust(&mut self, record: &Record, cluster: &ClusterRecord, mut settings: Settings) -> Settings {
        if shares_archive_with_successor(record, cluster) {
            return without_command(&settings);
        }
        // A reload would delay a change of leader.
        if cluster.is_confirmed() && cluster.switchover.is_none() {
            self.keeps_more = self.seen.needs_wal_before_slot;
        }
        if !self.keeps_more {
            return settings;
        }
        let bound = archive_bound(&settings).unwrap_or(Bytes(1 << 40));
        if wal_size_in(&settings, "wal_keep_size") < Some(bound) {
            settings.retain(|name, _| !name.eq_ignore_ascii_case("wal_keep_size"));
            // 256 MB is pgstead's default.
            settings.insert("wal_keep_size".to_string(), format!("{}MB", (bound.0 >> 20).max(256)));
        }
        settings
    }

    /// Begins a round if one is due. Without a command, a member has only one on each timeline, which removes leftovers.
    pub fn look(&mut self, &Turn { context, instance, cluster, seen, may_start, .. }: &Turn) -> Vec<Finding> {
        self.collect_round(cluster);
        let (config, leads) = (instance.config(), seen.as_primary().is_some());
        let has_command = command_in(&config.settings).is_some();
        let of_standby = seen.as_standby().and_then(|standby| standby.position).map(|position| position.timeline);
        if let Some(timeline) = seen.as_primary().map(|primary| primary.timeline).or(of_standby) {
            let purpose = Some((has_command, timeline, leads));
            let every = if has_command || self.has_failed { ROUND_EVERY } else { Duration::MAX };
            if may_start && self.round.is_due(if purpose == self.begun_for { every } else { Duration::ZERO }) {
                self.begun_for = purpose;
                let (context, instance) = (context.clone(), instance.clone());
                match has_command {
                    true => {
                        // Without a higher `wal_keep_size`, the next restartpoint would remove the fetched segments.
                        let round =
                            Round { member: seen.member, timeline, own: self.seen.progress, fetches: self.keeps_more };
                        self.round.start(None, round.run(context, instance, cluster.id));
                    }
                    false => self
                        .round
                        .start(None, async move { instance.forget_archive().await.map(|()| ArchiveSeen::default()) }),
                }
            }
        }
        if !leads {
            self.stuck_since = None;
            return Vec::new();
        }
        let name = &cluster.spec.name;
        let findings = match has_command {
            true => {
                let stuck = self.stuck_since.map_or(Duration::ZERO, |since| Tick::now().since(since));
                let gap = self.seen.progress.and_then(|progress| progress.gap);
                [failing(&self.seen, stuck, archive_bound(&config.settings)), gap.map(has_gap)]
            }
            false => [lacks_command_of_predecessor(context, cluster).then(|| stopped(name)), None],
        };
        findings.into_iter().flatten().map(|finding| finding.on_cluster(cluster.id).on_member(seen.member)).collect()
    }

    fn collect_round(&mut self, cluster: &ClusterRecord) {
        let Some(result) = self.round.take() else { return };
        let had_failed = std::mem::replace(&mut self.has_failed, result.is_err());
        match result {
            Ok(seen) => {
                let since = self.stuck_since.filter(|_| seen.last_archived == self.seen.last_archived);
                self.stuck_since = seen.next.as_ref().map(|_| since.unwrap_or_else(Tick::now));
                self.seen = seen;
            }
            // One failure is normal when Postgres stops.
            Err(error) if had_failed && cluster.spec.archive_command().is_some() => {
                tracing::warn!(cluster = %cluster.spec.name, %error, "cannot maintain the WAL for archive_command");
            }
            Err(_) => {}
        }
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.round.run_now(ended);
    }
}

/// A replaced cluster goes on with its own history, until an admin gives its command to the cluster that has replaced it.
fn shares_archive_with_successor(record: &Record, cluster: &ClusterRecord) -> bool {
    const CHAIN_MAX: usize = 64;
    let Some(command) = cluster.spec.archive_command() else { return false };
    let chain = std::iter::successors(Some(cluster), |earlier| record.clusters.get(&earlier.aside?.to));
    chain.skip(1).take(CHAIN_MAX).any(|later| later.spec.archive_command() == Some(command))
}

fn lacks_command_of_predecessor(context: &NodeContext, cluster: &ClusterRecord) -> bool {
    let was_archived = |earlier: &ClusterRecord| {
        earlier.aside.is_some_and(|aside| aside.to == cluster.id) && earlier.spec.archive_command().is_some()
    };
    let has_name = cluster.takes_place.is_none() && cluster.aside.is_none();
    has_name && context.consensus.record().paired_clusters().any(was_archived)
}

struct Round {
    member: MemberId,
    timeline: Timeline,
    own: Option<ArchiveProgress>,
    fetches: bool,
}

impl Round {
    /// A member that does not answer is left out.
    async fn run(
        self,
        context: Arc<NodeContext>,
        instance: Arc<AnyInstance>,
        cluster: ClusterId,
    ) -> Result<ArchiveSeen, InstanceError> {
        let (others, leader) = self.peers(&context.consensus.record(), cluster);
        let mut asked = JoinSet::new();
        for (member, to) in others.clone() {
            let peers = context.peers.clone();
            asked.spawn(async move { peers.ask(&to, PROGRESS, &member).await.unwrap_or_default() });
        }
        let heard: Vec<ArchiveProgress> = asked.join_all().await.into_iter().flatten().chain(self.own).collect();
        let seen = instance.tend_archive(self.timeline, &heard).await?;
        let source = others.into_iter().find(|(member, _)| Some(*member) == leader);
        if let Some((leader, to)) = source.filter(|_| self.fetches && !seen.lacking.is_empty()) {
            let asked = SegmentAsked { cluster, leader, standby: self.member, segment: String::new() };
            // The leader may have archived and removed them meanwhile.
            if let Err(why) = fetch(&context, &instance, &to, asked, &seen.lacking).await {
                tracing::debug!(member = %self.member, %why, "cannot fetch WAL for the archive");
            }
        }
        Ok(seen)
    }

    /// The other members, and the leader.
    fn peers(&self, record: &Record, cluster: ClusterId) -> (Vec<(MemberId, PeerAddress)>, Option<MemberId>) {
        let Some(cluster) = record.clusters.get(&cluster) else { return Default::default() };
        let others = cluster.members.values().filter(|member| member.id != self.member);
        let others = others.filter_map(|member| Some((member.id, PeerAddress::from(record.nodes.get(&member.node)?))));
        (others.collect(), cluster.leadership.leader())
    }
}

async fn fetch(
    context: &NodeContext,
    instance: &AnyInstance,
    to: &PeerAddress,
    mut asked: SegmentAsked,
    segments: &[Segment],
) -> Result<(), String> {
    instance.has_room_for(segments).await.map_err(|error| error.to_string())?;
    for segment in segments {
        asked.segment.clone_from(&segment.name);
        let Raw(bytes) = context.peers.ask(to, SEGMENT, &asked).await.map_err(|error| error.to_string())?;
        instance.install_segment(segment, bytes, Lsn(0)).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn failing(seen: &ArchiveSeen, stuck: Duration, bound: Option<Bytes>) -> Option<Finding> {
    let (next, waiting) = (seen.next.as_ref()?, seen.waiting);
    let what = match seen.failure {
        Some(status) if stuck >= FAILS_AFTER => {
            format!("fails with exit status {status}; the server log has its output")
        }
        None if stuck >= HANGS_AFTER => {
            format!("hangs: it has finished no segment for over {} s", HANGS_AFTER.as_secs())
        }
        _ if bound.is_some_and(|bound| waiting.0 > bound.0 / 2) => "is slower than the cluster writes".to_string(),
        _ => return None,
    };
    let limit = bound.map_or_else(
        || "Nothing limits that, because max_slot_wal_keep_size is -1".to_string(),
        |bound| format!("Beyond {bound} (slot_wal_budget) the oldest is given up, and the archive has a gap"),
    );
    let text = format!("archive_command {what}. The next file is {next}, and {waiting} of WAL wait. {limit}");
    Some(Finding::warning(FindingCode::OwnArchiveFailing, text))
}

fn has_gap(ArchiveGap { from, to, at }: ArchiveGap) -> Finding {
    let text = format!(
        "the archive of archive_command may lack WAL between {from} and {to}, which was given up at {at}. No earlier backup of \
         yours can be restored past it. Take a full backup as soon as the command works"
    );
    Finding::error(FindingCode::OwnArchiveGap, text)
}

fn stopped(name: &str) -> Finding {
    let text = format!(
        "{name} has no archive_command, but the cluster that it has replaced had one. Its history is another, so prepare a new \
         archive, run `pgstead cluster update {name} --set archive_command=... --restart now`, and take a full backup"
    );
    Finding::warning(FindingCode::OwnArchiveStopped, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_reported_when_it_fails_hangs_or_falls_behind() {
        let said = |failure, stuck, waiting: u64| {
            let next = Some("000000020000000000000003".to_string());
            let seen = ArchiveSeen { next, failure, waiting: Bytes(waiting << 20), ..ArchiveSeen::default() };
            failing(&seen, stuck, Some(Bytes(1 << 30))).map(|finding| finding.message).unwrap_or_default()
        };
        assert_eq!([said(Some(1), Duration::ZERO, 16), said(None, FAILS_AFTER, 16)], ["", ""]);
        assert!(said(Some(127), FAILS_AFTER, 16).contains("exit status 127"));
        assert!(said(None, HANGS_AFTER, 16).contains("hangs"));
        assert!(said(None, Duration::ZERO, 528).contains("slower"));
        assert!(failing(&ArchiveSeen::default(), HANGS_AFTER, None).is_none());
    }
}
