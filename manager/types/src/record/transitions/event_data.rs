//! Adds events to the record, with their fields for programs.
//! Before the format version [`crate::record::CONSOLE`] an event gets no fields, so that older Raft entries replay to the same record.

use crate::codes::EventKind;
use crate::ids::{ClusterId, MemberId, NodeId};
use crate::position::Bytes;
use crate::record::state::event_data::{ChosenBecause, EventData, Evidence, NamedMember, Promised};
use crate::record::{CONSOLE, ClusterChange, ClusterRecord, EVENTS_MAX, EpochReason, EventRecord, Leadership, Record};
use crate::time::WallTime;
use std::sync::Arc;

/// A change of one cluster that was just applied.
pub(super) struct Changed<'a> {
    pub before: &'a ClusterRecord,
    pub change: &'a ClusterChange,
    pub evidence: &'a Evidence,
    /// The fields that all events of the change share.
    pub common: EventData,
}

impl Record {
    pub(crate) fn note(
        &mut self,
        at: WallTime,
        kind: EventKind,
        message: String,
        cluster: Option<ClusterId>,
        node: Option<NodeId>,
    ) {
        let mut data = EventData::default();
        if let Some(held) = cluster.and_then(|id| self.clusters.get(&id)) {
            describe_leader_change(&mut data, &kind, held);
        }
        self.note_with(at, kind, message, cluster, node, data);
    }

    pub(crate) fn note_with(
        &mut self,
        at: WallTime,
        kind: EventKind,
        message: String,
        cluster: Option<ClusterId>,
        mut node: Option<NodeId>,
        mut data: EventData,
    ) {
        if self.has_format(CONSOLE) {
            let held = cluster.and_then(|id| self.clusters.get(&id));
            let member = held.zip(data.member.as_ref()).and_then(|(held, member)| held.held(member.id));
            node = node.or(member.map(|member| member.node));
            data.node_name = node.and_then(|node| self.name_of_node(node));
            data.epoch = held.map(|held| held.epoch);
        }
        let data = (self.has_format(CONSOLE) && data != EventData::default()).then(|| Box::new(data));
        while self.events.len() >= EVENTS_MAX {
            self.events.pop_front();
        }
        let sequence = self.next_event;
        self.next_event += 1;
        let cluster_name = cluster.and_then(|id| self.name_for_event(id));
        let event = EventRecord { sequence, at, kind, message, cluster, cluster_name, node, by: None, data };
        self.events.push_back(Arc::new(event));
    }

    /// Adds one event of a cluster's change. `member` is the event's subject, if the change alone does not name it.
    pub(super) fn note_change(
        &mut self,
        at: WallTime,
        kind: EventKind,
        mut message: String,
        member: Option<MemberId>,
        changed: &Changed<'_>,
    ) {
        let Changed { before, change, evidence, .. } = *changed;
        let after = self.clusters.get(&before.id).unwrap_or(before);
        let mut data = changed.common.clone();
        let member = member.or_else(|| subject(&kind, change, before));
        data.member = member.and_then(|id| named(after, id).or_else(|| named(before, id)));
        // A confirmation drops the configurations of the earlier epochs, which name the previous leader.
        describe_leader_change(&mut data, &kind, if kind == EventKind::LeaderConfirmed { before } else { after });
        match (&kind, change) {
            (EventKind::EpochBegan, _) => {
                (data.last_report_at, data.outage) = (evidence.last_report_at, evidence.outage);
                let signal = evidence.signal.filter(|_| self.has_format(crate::record::SITES));
                message.extend(signal.map(|signal| format!(" after signal {signal}")));
            }
            (EventKind::LeaderChosen, ClusterChange::Choose { leader, .. }) => {
                describe_election(&mut data, before, leader.member, evidence);
            }
            (EventKind::PasswordChanged, ClusterChange::ChangePassword { role, .. }) => {
                data.role = Some(role.clone());
                data.first_password = Some(before.password(role).is_none());
            }
            _ => {}
        }
        self.note_with(at, kind, message, Some(before.id), None, data);
    }
}

fn named(cluster: &ClusterRecord, id: MemberId) -> Option<NamedMember> {
    cluster.held(id).map(|member| NamedMember { id, name: member.name.clone() })
}

/// The member that an event of this change is about.
fn subject(kind: &EventKind, change: &ClusterChange, before: &ClusterRecord) -> Option<MemberId> {
    use ClusterChange as Change;
    match (kind, change) {
        (EventKind::SyncSetGrew, Change::AddToSyncSet { incarnation, .. }) => Some(incarnation.member),
        (EventKind::LogFetch, Change::FetchLog { fetch }) => Some(fetch.to.member),
        (EventKind::SwitchoverEnded, _) => before.switchover.as_ref().map(|switchover| switchover.to),
        (
            EventKind::SwitchoverRequested | EventKind::LeaderReturnsHome | EventKind::FailoverForced,
            Change::RequestSwitchover { to, .. }
            | Change::ChooseLeader { to, .. }
            | Change::ReturnHome { to, .. }
            | Change::BeginScheduledSwitchover { to, .. }
            | Change::RestartLeader { to }
            | Change::ForceEpoch { to, .. },
        ) => Some(*to),
        (EventKind::MemberRebuilt, Change::Rebuild { member, .. })
        | (EventKind::IncarnationAdopted, Change::AdoptIncarnation { member, .. })
        | (
            EventKind::SettingsReverted,
            Change::RevertSettings { member, .. } | Change::RevertEnvironment { member, .. },
        )
        | (
            EventKind::SettingsOverridden | EventKind::DurabilityDegraded | EventKind::MayHaveLost,
            Change::NoteOverrides { member, .. },
        )
        | (EventKind::MemberLeaving, Change::MarkLeaving { member, .. })
        | (EventKind::MemberRemoved, Change::RemoveMember { member, .. })
        | (EventKind::MemberDataLeft, Change::LeaveVolume { member })
        | (EventKind::MemberDataRemoved, Change::NoteRemoved { member })
        | (EventKind::SnapshotsRemoved, Change::ReleaseData { member, .. })
        | (
            EventKind::MemberMoving,
            Change::MoveMember { member, .. }
            | Change::AlsoMoveMember { member, .. }
            | Change::ReplaceMember { member, .. },
        ) => Some(*member),
        _ => None,
    }
}

/// Fills the fields of the events of a change of leader. Other kinds are left as they are.
fn describe_leader_change(data: &mut EventData, kind: &EventKind, cluster: &ClusterRecord) {
    // The first configuration is that of the last confirmed epoch.
    let previous = cluster.configs.first().filter(|config| config.epoch < cluster.epoch);
    match kind {
        EventKind::EpochBegan => {
            if let Leadership::Electing { reason, .. } = cluster.leadership {
                data.reason = Some(reason);
            }
            // The epoch is about the leader that it replaces. After a failed promotion, that is not the last confirmed one.
            data.member = cluster.configs.last().and_then(|config| named(cluster, config.leader.member));
        }
        // An event about overridden settings names its own member.
        EventKind::MayHaveLost if data.member.is_some() => {
            data.may_have_lost = Some(true);
            return;
        }
        EventKind::MayHaveLost | EventKind::LeaderChosen | EventKind::LeaderPromoted | EventKind::LeaderConfirmed => {
            let Some(config) = cluster.config() else { return };
            data.member = named(cluster, config.leader.member);
            data.timeline = Some(config.timeline);
            data.position = previous.map(|_| config.start);
            let losses = possible_losses(cluster);
            data.may_have_lost = Some(!losses.is_empty());
            data.lost = losses.into_iter().flatten().max();
        }
        _ => return,
    }
    data.previous_leader = previous.and_then(|config| named(cluster, config.leader.member));
}

/// One item for each step since the last confirmed epoch that may have lost acknowledged commits, with the WAL that it is known to lack.
fn possible_losses(cluster: &ClusterRecord) -> Vec<Option<Bytes>> {
    let Some(confirmed) = cluster.configs.first().map(|config| config.epoch) else { return Vec::new() };
    let chosen = cluster.configs.iter().skip(1).filter_map(|config| config.possible_loss);
    let forced = cluster.forced.iter().filter(|forced| forced.epoch > confirmed && !forced.retired.is_empty());
    // A recovered record may lack the last sync set, so its election proves nothing.
    let recovered = cluster.recovering().map(|_| None);
    chosen.map(|loss| loss.bytes.map(Bytes)).chain(forced.map(|forced| forced.loss.bytes)).chain(recovered).collect()
}

fn describe_election(data: &mut EventData, before: &ClusterRecord, leader: MemberId, evidence: &Evidence) {
    let Leadership::Electing { reason, preferred } = before.leadership else { return };
    data.reason = Some(reason);
    let promised = evidence.promises.iter();
    data.promises = promised
        .filter_map(|&(member, position)| Some(Promised { member: named(before, member)?, position }))
        .collect();
    let Some(&(_, own)) = evidence.promises.iter().find(|(member, _)| *member == leader) else { return };
    let others = evidence.promises.iter().filter(|(member, _)| *member != leader);
    let is_request = reason.is_planned() || reason == EpochReason::Forced;
    data.chosen_because = Some(match others.map(|&(_, position)| position).max() {
        _ if is_request && preferred == Some(leader) => ChosenBecause::Requested,
        None => ChosenBecause::OnlyCandidate,
        Some(best) if best < own => ChosenBecause::MostWal,
        Some(best) if best == own => ChosenBecause::EqualWal,
        Some(_) => ChosenBecause::OthersPassedOver,
    });
}
