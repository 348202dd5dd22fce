//! Turns the controller's notices into events, and keeps the list of the open ones.
//! A notice raises no revision: it must not reset a timer, fail an `If-Match`, or make a member or a gateway do any work.

use crate::backups::BackupEnd;
use crate::codes::EventKind;
use crate::finding::Finding;
use crate::ids::{MemberId, NodeId};
use crate::position::Bytes;
use crate::record::refusal::conflict;
use crate::record::state::event_data::{EventData, NamedMember};
use crate::record::state::notices::{FindingKey, Notice, OPEN_FINDINGS_MAX, OpenFinding};
use crate::record::{CONSOLE, Record, Refusal};
use crate::spec_values::size::VolumeSize;
use crate::time::WallTime;

impl Record {
    /// Whether one of the recent events tells of this backup's result.
    pub fn has_backup_end(&self, end: &BackupEnd) -> bool {
        let alike = self
            .events
            .iter()
            .rev()
            .filter(|event| event.cluster == Some(end.cluster) && event.kind == EventKind::BackupEnded);
        alike.filter_map(|event| event.data.as_deref()).any(|data| {
            data.backup == Some(end.backup)
                && data.repository.as_ref() == Some(&end.repository)
                && (data.succeeded, data.took_ms) == (Some(end.failure.is_none()), Some(end.took_ms))
        })
    }

    pub(super) fn note_notices(&mut self, at: WallTime, notices: &[Notice]) -> Result<(), Refusal> {
        if !self.has_format(CONSOLE) {
            return Err(conflict("the record's format has no notices yet"));
        }
        for notice in notices {
            match notice {
                Notice::FindingRaised { finding, since } => self.raise_finding(at, finding, *since),
                Notice::FindingCleared { key } => self.clear_finding(at, key),
                Notice::NodeUnreachable { node, since, last_report_at } => {
                    self.note_unreachable(at, *node, *since, *last_report_at);
                }
                Notice::NodeReachable { node } => self.note_reachable(at, *node),
                Notice::VolumeGrew { member, from, to } => self.note_volume_growth(at, *member, *from, *to),
                Notice::BackupEnded { end } => self.note_backup_end(at, end),
            }
        }
        Ok(())
    }

    fn note_volume_growth(&mut self, at: WallTime, id: MemberId, from: Bytes, to: Bytes) {
        let held = self.cluster_of_member(id).and_then(|cluster| Some((cluster.id, cluster.held(id)?.clone())));
        let Some((cluster, member)) = held else { return };
        let message = format!("the volume of {} grew from {} to {}", member.name, VolumeSize(from), VolumeSize(to));
        let data = EventData { member: Some(NamedMember { id, name: member.name }), ..EventData::default() };
        self.note_with(at, EventKind::VolumeGrew, message, Some(cluster), Some(member.node), data);
    }

    fn raise_finding(&mut self, at: WallTime, finding: &Finding, since: WallTime) {
        let (key, severity) = (FindingKey::of(finding), finding.severity);
        let index = match self.notices.position_of(&key) {
            Ok(index) if self.notices.findings[index].severity >= severity => return,
            Err(_) if self.notices.findings.len() >= OPEN_FINDINGS_MAX => return,
            Ok(index) => index,
            Err(index) => {
                self.notices.findings.insert(index, OpenFinding { key, severity, since });
                index
            }
        };
        self.notices.findings[index].severity = severity;
        let open = self.notices.findings[index].clone();
        self.note_finding(at, EventKind::FindingRaised, format!("{}: {}", finding.code, finding.message), open);
    }

    fn clear_finding(&mut self, at: WallTime, key: &FindingKey) {
        if let Ok(index) = self.notices.position_of(key) {
            let open = self.notices.findings.remove(index);
            self.note_finding(
                at,
                EventKind::FindingCleared,
                format!("{} is over; it began {}", key.code, open.since),
                open,
            );
        }
    }

    fn note_finding(&mut self, at: WallTime, kind: EventKind, message: String, open: OpenFinding) {
        let OpenFinding { key, severity, since } = open;
        let holder = match (key.cluster, key.member) {
            (Some(cluster), _) => self.clusters.get(&cluster),
            (None, Some(member)) => self.cluster_of_member(member),
            (None, None) => None,
        };
        let held = holder.zip(key.member).and_then(|(cluster, member)| cluster.held(member));
        let cluster = key.cluster.or(holder.map(|cluster| cluster.id));
        let node = key.node.or(held.map(|member| member.node));
        // A member that has left the record keeps its id in the event, so that a program can match the two events of a finding.
        let name = |id: MemberId| held.map_or_else(|| id.to_string(), |member| member.name.clone());
        let member = key.member.map(|id| NamedMember { id, name: name(id) });
        let data = EventData {
            member,
            code: Some(key.code),
            severity: Some(severity),
            since: Some(since),
            ..EventData::default()
        };
        self.note_with(at, kind, message, cluster, node, data);
    }

    fn note_unreachable(&mut self, at: WallTime, node: NodeId, since: WallTime, last_report_at: Option<WallTime>) {
        let Some(held) = self.nodes.get(&node).filter(|_| !self.notices.unreachable.contains_key(&node)) else {
            return;
        };
        let message = format!("node {} is unreachable", held.name);
        self.notices.unreachable.insert(node, since);
        let data = EventData { since: Some(since), last_report_at, ..EventData::default() };
        self.note_with(at, EventKind::NodeUnreachable, message, None, Some(node), data);
    }

    fn note_reachable(&mut self, at: WallTime, node: NodeId) {
        let Some(since) = self.notices.unreachable.remove(&node) else { return };
        // The absence of a removed node has ended with the event of its removal.
        if let Some(held) = self.nodes.get(&node) {
            let message = format!("node {} is reachable again", held.name);
            let data = EventData { since: Some(since), ..EventData::default() };
            self.note_with(at, EventKind::NodeReachable, message, None, Some(node), data);
        }
    }

    fn note_backup_end(&mut self, at: WallTime, end: &BackupEnd) {
        if self.has_backup_end(end) {
            return;
        }
        let BackupEnd { cluster, repository, backup, took_ms, failure } = end;
        let message = match failure {
            None => format!("backup {backup} is complete in repository {repository}"),
            Some(why) => format!("backup {backup} to repository {repository} failed: {why}"),
        };
        let data = EventData {
            backup: Some(*backup),
            repository: Some(repository.clone()),
            succeeded: Some(failure.is_none()),
            took_ms: Some(*took_ms),
            ..EventData::default()
        };
        self.note_with(at, EventKind::BackupEnded, message, Some(*cluster), None, data);
    }
}
