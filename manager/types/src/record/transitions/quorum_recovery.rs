//! Changes the record when it is recovered from one surviving node's copy, after most Raft voters were lost.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{Incarnation, MemberId, NodeId, RecoveryId};
use crate::position::{Epoch, Timeline};
use crate::record::refusal::{conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::leadership::{EpochReason, Leadership, Recovered};
use crate::record::state::member::MemberRecord;
use crate::record::{Record, Refusal};
use crate::time::WallTime;
use std::collections::BTreeSet;

/// The lost Raft entries may have assigned epochs, timelines and incarnations. A recovery skips this many numbers of each, far more than
/// can have been lost, so that no number is assigned twice.
const NUMBERS_SKIPPED: u32 = 1000;

/// A recovery of the record skips this many event numbers. Clients may have read events from the lost Raft entries, and would miss new
/// events that reused those numbers.
pub const EVENTS_SKIPPED: u64 = 1_000_000;

impl Record {
    pub(crate) fn skip_event_numbers(&mut self) {
        self.next_event += EVENTS_SKIPPED;
    }

    /// Declares the data on the lost nodes abandoned, and opens an election among the remaining members of every cluster.
    pub(crate) fn recover_quorum(
        &mut self,
        at: WallTime,
        recovery: RecoveryId,
        node: NodeId,
        by: &str,
        lost: &BTreeSet<NodeId>,
    ) {
        let name = |id: &NodeId| self.node_or_witness(*id).map_or_else(|| id.to_string(), |node| node.name.clone());
        let names: Vec<String> = lost.iter().map(name).collect();
        let message = format!(
            "{by} recovered the record on node {} at revision {} (recovery {recovery}); lost for good: {}",
            name(&node),
            self.revision,
            names.join(", ")
        );
        self.note(at, EventKind::QuorumRecovered, message, None, Some(node));
        let (mut notes, mut ended) = (Vec::new(), Vec::new());
        for cluster in self.clusters.values_mut() {
            let mut outcome = Outcome::default();
            cluster.recover(recovery, lost, &mut outcome);
            cluster.revision += 1;
            ended.extend(outcome.end.take());
            notes.extend(outcome.into_events().map(|(kind, message)| (cluster.id, kind, message)));
        }
        for (operation, failure) in ended {
            self.end_operation(at, operation, failure);
        }
        for (cluster, kind, message) in notes {
            self.note(at, kind, message, Some(cluster), None);
        }
    }
}

impl ClusterRecord {
    fn recover(&mut self, recovery: RecoveryId, lost: &BTreeSet<NodeId>, outcome: &mut Outcome) {
        let mut retired = BTreeSet::new();
        for member in self.members.values_mut().filter(|member| lost.contains(&member.node)) {
            retired.insert(member.current());
            member.incarnation += NUMBERS_SKIPPED;
            let message = format!("the data of {} was on a lost node and is not the cluster's any more", member.name);
            outcome.event(EventKind::DataRetired, message);
        }
        // The Raft entry that removed a member may never have been committed, so the member's volume may hold the newest remaining data.
        retired.extend(self.departed.values().map(|departed| departed.member.current()));
        let mut recovered = Recovered { recovery, epoch: self.epoch, lost: lost.clone(), retired, ended: false };
        if let Some(former) = self.recovered.take() {
            recovered.retired.extend(former.retired);
            if !former.ended {
                recovered.lost.extend(former.lost);
            }
        }
        // A cluster that an upgrade has replaced stays stopped, or it would run the subscriptions and jobs of its successor.
        if let Lifecycle::Deleted(deleted) = self.lifecycle
            && !self.is_kept_by_upgrade()
        {
            // Undelete the cluster. The surviving copy of the record may lack a later undeletion, or hold a deletion that was never
            // committed.
            self.lifecycle = Lifecycle::Active;
            outcome.end = deleted.operation.map(|stops| (stops, Some("the record was recovered".to_string())));
            let name = &self.spec.name;
            outcome.event(
                EventKind::ClusterUndeleted,
                format!("cluster {name} was deleted and kept by this copy, which may be out of date: delete it again"),
            );
        }
        // The lost entries may have completed a seal, so a cluster that was stopping for one must not elect a leader either.
        if let (true, Some(stop)) = (self.is_sealing(), &self.switchover) {
            self.leadership = Leadership::Sealed { head: stop.from };
            self.switchover = None;
        }
        if self.leadership.head().is_some() {
            self.epoch = Epoch(self.epoch.0 + u64::from(NUMBERS_SKIPPED));
            self.last_timeline = Timeline(self.last_timeline.0 + NUMBERS_SKIPPED);
            recovered.epoch = self.epoch;
        } else if !self.lifecycle.is_deleting() {
            let preferred = self.leader().filter(|leader| !lost.contains(&leader.node)).map(|leader| leader.id);
            self.epoch = Epoch(self.epoch.0 + u64::from(NUMBERS_SKIPPED));
            self.last_timeline = Timeline(self.last_timeline.0 + NUMBERS_SKIPPED);
            self.leadership = Leadership::Electing { reason: EpochReason::RecordBehind, preferred };
            self.sleep.stage = None;
            recovered.epoch = self.epoch;
            self.note_epoch_for_sessions(EpochReason::RecordBehind);
            let message =
                format!("epoch {} began: the record was recovered, and who leads is elected anew", self.epoch);
            outcome.event(EventKind::EpochBegan, message);
        }
        self.recovered = Some(recovered);
    }

    /// The recovery of the record, as long as no epoch has been confirmed after it.
    pub fn recovering(&self) -> Option<&Recovered> {
        self.recovered.as_ref().filter(|recovered| !recovered.ended)
    }

    /// The member's next incarnation number. After a recovery it skips the numbers that lost entries may have assigned.
    pub fn next_incarnation(&self, member: &MemberRecord) -> u32 {
        member.incarnation + if self.recovered.is_some() { NUMBERS_SKIPPED } else { 1 }
    }

    /// Whether a forced failover or a recovery declared this incarnation lost. It may hold commits that no other member has.
    pub fn is_abandoned(&self, incarnation: Incarnation) -> bool {
        // Lost Raft entries may have given a member later incarnations. These count as abandoned if the recovered record's last one does.
        let unknown = if self.recovered.is_some() { NUMBERS_SKIPPED } else { 1 };
        let covers = |abandoned: &Incarnation| {
            abandoned.member == incarnation.member
                && (abandoned.number..abandoned.number + unknown).contains(&incarnation.number)
        };
        let of_recovery = self.recovered.iter().flat_map(|recovered| &recovered.retired);
        self.forced.iter().flat_map(|forced| &forced.retired).chain(of_recovery).any(covers)
    }

    /// Whether any incarnation of this member was declared lost.
    pub fn has_abandoned_data_of(&self, member: MemberId) -> bool {
        let of_recovery = self.recovered.iter().flat_map(|recovered| &recovered.retired);
        self.forced
            .iter()
            .flat_map(|forced| &forced.retired)
            .chain(of_recovery)
            .any(|incarnation| incarnation.member == member)
    }

    /// After a recovery of the record, accepts the incarnation number that a member got from Raft entries that are now lost.
    pub(crate) fn adopt(&mut self, member: MemberId, incarnation: u32, outcome: &mut Outcome) -> Result<(), Refusal> {
        let open = matches!(self.leadership, Leadership::Electing { .. } | Leadership::Following { .. });
        let Some(lost) = self.recovering().filter(|_| open).map(|recovered| recovered.lost.clone()) else {
            return Err(conflict(
                "copies of the data are adopted only in the election that follows a recovery of the record",
            ));
        };
        let held = self.members.get_mut(&member).ok_or_else(|| not_found("member", member))?;
        if lost.contains(&held.node) {
            return Err(conflict(format!("the node of {} was declared lost", held.name)));
        }
        if incarnation <= held.incarnation {
            return Err(conflict(format!("{} is at incarnation {}", held.name, held.incarnation)));
        }
        held.incarnation = incarnation;
        let message = format!("{} holds incarnation {incarnation}, which the recovered record did not know", held.name);
        outcome.event(EventKind::IncarnationAdopted, message);
        Ok(())
    }

    /// Marks the recovery of the record as ended. It is called when an epoch is confirmed, because that epoch has all surviving data.
    pub(crate) fn end_recovery(&mut self) {
        if let Some(recovered) = &mut self.recovered {
            recovered.ended = true;
        }
    }
}
