//! Decides which findings, absent nodes and finished backups become events now.
//! A condition must last before it is raised, and stay away before it is cleared, so that a flapping one cannot flood Raft.
//! The record has the open notices. This memory has only timers, which a new controller begins again.

use crate::assessments::evidence::last_report_at;
use crate::observed::Observed;
use pgstead_types::backups::BackupEnd;
use pgstead_types::record::Record;
use pgstead_types::record::notices::{FindingKey, Notice, OPEN_FINDINGS_MAX};
use pgstead_types::{Finding, NodeId, Severity, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The notices of one Raft entry. The others follow with the next look.
const BATCH_MAX: usize = 100;
const MESSAGE_CHARS_MAX: usize = 1000;
/// After a longer pause between two looks, the timers prove nothing about the time in between.
const LOOK_GAP_MAX: Duration = Duration::from_secs(15);
/// How long a batch waits while clusters keep changing. A cluster that cannot elect a leader must still get its events.
const POSTPONED_MAX: Duration = Duration::from_secs(3);
/// A node that is lost again within this time after its return is flapping.
const RELAPSE_WITHIN: Duration = Duration::from_secs(600);
/// A warning that has become an error is raised again after this many times `NoticeTimes::raise`.
const ESCALATION: u32 = 3;

/// With the defaults, one finding or node makes fewer than 120 events an hour, however it flaps.
#[derive(Clone, Copy, Debug)]
pub struct NoticeTimes {
    /// How long a finding must be present, or a node unreachable. An ordinary failover or restart is over by then.
    pub raise: Duration,
    /// How long a finding must be absent, or a flapping node reachable.
    pub clear: Duration,
    /// How long any other node must be reachable again.
    pub node_back: Duration,
}

impl Default for NoticeTimes {
    fn default() -> Self {
        Self { raise: Duration::from_secs(10), clear: Duration::from_secs(60), node_back: Duration::from_secs(5) }
    }
}

/// One look at the deployment.
pub struct Sighting<'a> {
    pub record: &'a Record,
    /// Its `now` and `wall` are the time of the look.
    pub observed: &'a Observed,
    pub findings: &'a [Finding],
    pub reachable: &'a BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug)]
struct Began {
    tick: Tick,
    wall: WallTime,
}

#[derive(Debug, Default)]
pub struct NoticeMemory {
    looked_at: Option<Tick>,
    /// The warnings and errors that every look has found since then.
    present: BTreeMap<FindingKey, Began>,
    errors: BTreeMap<FindingKey, Tick>,
    /// The open findings that no look has found since then.
    absent: BTreeMap<FindingKey, Tick>,
    missing_nodes: BTreeMap<NodeId, Began>,
    /// The nodes that the record has as unreachable, and that every look has reached since then.
    returning_nodes: BTreeMap<NodeId, Tick>,
    /// When each node's return was last recorded.
    returned_nodes: BTreeMap<NodeId, Tick>,
    recorded_unreachable: BTreeSet<NodeId>,
    /// The reported backups that were seen in the record's events. In a large deployment, an event leaves the record before its report ends.
    recorded_backups: BTreeMap<NodeId, Vec<BackupEnd>>,
    cluster_revisions: u64,
    postponed_since: Option<Tick>,
}

impl NoticeMemory {
    /// The notices to record now. If they are not recorded, the next look returns them again.
    pub fn decide(&mut self, seen: &Sighting<'_>, times: &NoticeTimes) -> Vec<Notice> {
        let now = seen.observed.now;
        if self.looked_at.is_some_and(|at| now.since(at) > LOOK_GAP_MAX) {
            *self = Self::default();
        }
        self.looked_at = Some(now);
        let mut notices = self.of_nodes(seen, times);
        notices.extend(self.of_findings(seen, times));
        notices.extend(self.of_backups(seen));
        notices.truncate(BATCH_MAX);

        // Decisions go first: wait while a cluster changes, or has no confirmed leader.
        let revisions = seen.record.clusters.values().fold(0_u64, |sum, cluster| sum.wrapping_add(cluster.revision));
        let is_busy = std::mem::replace(&mut self.cluster_revisions, revisions) != revisions
            || seen.record.unsettled_clusters().any(|cluster| !cluster.has_stable_roles());
        if is_busy && !notices.is_empty() && now.since(*self.postponed_since.get_or_insert(now)) < POSTPONED_MAX {
            return Vec::new();
        }
        self.postponed_since = None;
        notices
    }

    fn of_nodes(&mut self, seen: &Sighting<'_>, times: &NoticeTimes) -> Vec<Notice> {
        let Sighting { record, observed, reachable, .. } = *seen;
        let (now, open) = (observed.now, &record.notices.unreachable);
        let recorded: BTreeSet<NodeId> = open.keys().copied().collect();
        self.returned_nodes.extend(self.recorded_unreachable.difference(&recorded).map(|node| (*node, now)));
        self.returned_nodes.retain(|_, at| now.since(*at) < RELAPSE_WITHIN);
        self.recorded_unreachable = recorded;

        let missing = record.accepted_nodes().map(|node| node.id).filter(|node| !reachable.contains(node));
        keep_timers(&mut self.missing_nodes, missing, Began { tick: now, wall: observed.wall });
        keep_timers(&mut self.returning_nodes, open.keys().copied().filter(|node| reachable.contains(node)), now);

        let mut notices = Vec::new();
        for (&node, began) in &self.missing_nodes {
            if !open.contains_key(&node) && now.since(began.tick) >= times.raise {
                let last_report_at = last_report_at(observed, node);
                notices.push(Notice::NodeUnreachable { node, since: began.wall, last_report_at });
            }
        }
        for &node in open.keys() {
            let needed = if self.returned_nodes.contains_key(&node) { times.clear } else { times.node_back };
            let is_back = self.returning_nodes.get(&node).is_some_and(|since| now.since(*since) >= needed);
            if is_back || !record.nodes.contains_key(&node) {
                notices.push(Notice::NodeReachable { node });
            }
        }
        notices
    }

    /// An unreachable node's last report is left out: it would repeat its backups once their events have left the record.
    fn of_backups(&mut self, seen: &Sighting<'_>) -> Vec<Notice> {
        let mut notices = Vec::new();
        self.recorded_backups.retain(|node, _| seen.observed.nodes.contains_key(node));
        for (node, held) in seen.observed.nodes.iter().filter(|(node, _)| seen.reachable.contains(*node)) {
            let (reported, recorded) =
                (&held.report.backups.backups_ended, self.recorded_backups.entry(*node).or_default());
            recorded.retain(|end| reported.contains(end));
            for end in reported {
                if notices.len() == BATCH_MAX || recorded.contains(end) {
                    continue;
                }
                match seen.record.has_backup_end(end) {
                    true => recorded.push(end.clone()),
                    false => notices.push(Notice::BackupEnded { end: end.clone() }),
                }
            }
        }
        notices
    }

    fn of_findings(&mut self, seen: &Sighting<'_>, times: &NoticeTimes) -> Vec<Notice> {
        let (now, open) = (seen.observed.now, &seen.record.notices);
        let mut worst: BTreeMap<FindingKey, &Finding> = BTreeMap::new();
        for finding in seen.findings.iter().filter(|finding| finding.severity >= Severity::Warning) {
            let held = worst.entry(FindingKey::of(finding)).or_insert(finding);
            if finding.severity > held.severity {
                *held = finding;
            }
        }
        keep_timers(&mut self.present, worst.keys().cloned(), Began { tick: now, wall: seen.observed.wall });
        let errors = worst.iter().filter(|(_, finding)| finding.severity == Severity::Error);
        keep_timers(&mut self.errors, errors.map(|(key, _)| key.clone()), now);
        let keys = open.findings().iter().map(|open| &open.key);
        let absent = keys.filter(|key| !worst.contains_key(*key) && can_be_observed(seen, key));
        keep_timers(&mut self.absent, absent.cloned(), now);

        let mut due: Vec<(&Finding, WallTime, bool)> = Vec::new();
        for (key, &finding) in &worst {
            let Some(began) = self.present.get(key) else { continue };
            let is_error_for_long = self.errors.get(key).is_some_and(|at| now.since(*at) >= times.raise * ESCALATION);
            match open.finding(key) {
                None if now.since(began.tick) >= times.raise => due.push((finding, began.wall, true)),
                Some(open) if open.severity < finding.severity && is_error_for_long => {
                    due.push((finding, open.since, false));
                }
                _ => {}
            }
        }
        due.sort_by_key(|(finding, ..)| std::cmp::Reverse(finding.severity));
        let (mut notices, mut room) = (Vec::new(), OPEN_FINDINGS_MAX.saturating_sub(open.findings().len()));
        for (finding, since, is_new) in due {
            if (is_new && room == 0) || notices.len() == BATCH_MAX {
                continue;
            }
            room -= usize::from(is_new);
            let message = finding.message.chars().take(MESSAGE_CHARS_MAX).collect();
            notices.push(Notice::FindingRaised { finding: Finding { message, ..finding.clone() }, since });
        }
        let over = self.absent.iter().filter(|(_, at)| now.since(**at) >= times.clear);
        notices.extend(over.map(|(key, _)| Notice::FindingCleared { key: key.clone() }));
        notices
    }
}

/// Keeps the timers of exactly these keys. A new key gets `start`.
fn keep_timers<K: Ord, T: Copy>(timers: &mut BTreeMap<K, T>, keys: impl Iterator<Item = K>, start: T) {
    let running = std::mem::take(timers);
    for key in keys {
        let since = running.get(&key).copied().unwrap_or(start);
        timers.insert(key, since);
    }
}

/// Whether the absence of a finding means that it is over. It does not while the node that would report it is unreachable.
fn can_be_observed(seen: &Sighting<'_>, key: &FindingKey) -> bool {
    let record = seen.record;
    let witness = match (key.cluster.map(|id| record.clusters.get(&id)), key.member, key.node) {
        // The finding's subject is gone.
        (Some(None), ..) => None,
        (Some(Some(cluster)), Some(member), _) => cluster.members.get(&member).map(|member| member.node),
        (None, Some(member), _) => {
            record.cluster_of_member(member).and_then(|cluster| cluster.members.get(&member)).map(|member| member.node)
        }
        (Some(Some(cluster)), None, Some(node)) => cluster.member_on(node).map(|member| member.node),
        (Some(Some(cluster)), None, None) => match cluster.leader() {
            Some(leader) => Some(leader.node),
            None => return cluster.check_active().is_err(),
        },
        (None, None, node) => node,
    };
    witness.is_none_or(|node| seen.reachable.contains(&node) || !record.nodes.contains_key(&node))
}

#[cfg(test)]
mod tests;
