//! The controller's transitions: the real decision on every subset of the reports, and epochs that begin without a reason.

use super::bounds::{CLUSTER, node_id};
use super::{Bounds, Flaw, Next, State, Transition};
use crate::member::{REVISION, member_id};
use pgstead_core::{Connection, Memory, NodeSeen, Observed, Policy};
use pgstead_types::record::{ClusterChange, EpochReason, Leadership};
use pgstead_types::report::{MemberReport, NodeReport, PostgresSeen, StopSeen};
use pgstead_types::{MemberId, Tick};
use std::time::Duration;

const NOW: Tick = Tick::from_millis(3_600_000);

impl State {
    /// Runs the real controller once for each subset of the nodes whose reports it might have.
    pub(super) fn decide(&self, bounds: &Bounds, next: &mut Next) {
        let patience = Duration::from_secs(1 << 30);
        let policy = Policy {
            promise_patience: Duration::ZERO,
            preferred_patience: Duration::ZERO,
            promotion_deadline: patience,
            cut_patience: patience,
            // A standby that does not stream may leave the sync set at once.
            shrink_after: Duration::ZERO,
            ..Policy::default()
        };
        let (mut seen, mut holds) = (Vec::new(), false);
        for hears in 0u8..(1 << self.members.len()) {
            let heard = (0..self.members.len()).filter(|n| hears & (1 << n) != 0);
            let nodes = heard.map(|n| (node_id(n), node_seen(n, self.report_heard(n, hears, bounds))));
            let observed = Observed { now: NOW, revision: REVISION, nodes: nodes.collect(), ..Observed::default() };
            let plan = pgstead_core::decide(&self.record, &observed, &policy, &mut Memory::default());
            holds |= plan.findings.iter().any(|finding| finding.code == "leader_needed");
            let Some(mut change) = plan.change else { continue };
            let transition = Transition::Decide { hears, change: name_of(&change) };
            if let Err(why) = self.check_needed_leader_stays(&change, hears, bounds) {
                next.push((transition, Err(why)));
                continue;
            }
            if bounds.flaw == Some(Flaw::PreferenceIgnoresWal) {
                self.choose_preferred(&mut change);
            }
            // `begin_epoch` already opens an epoch in every state, so the controller's own `BeginEpoch` adds nothing.
            if matches!(change, ClusterChange::BeginEpoch { .. }) || seen.contains(&change) {
                continue;
            }
            next.extend(self.changed(&change).map(|after| (transition, after.hold_property())));
            seen.push(change);
        }
        if holds {
            next.push((Transition::Hold, Ok(self.clone())));
        }
    }

    fn is_heard(&self, member: MemberId, hears: u8) -> bool {
        self.index(member).is_some_and(|n| hears & (1 << n) != 0)
    }

    fn report_heard(&self, n: usize, hears: u8, bounds: &Bounds) -> MemberReport {
        let mut report = self.members[n].report(n, CLUSTER);
        if !bounds.lines_break || self.primary(n).is_some() {
            return report;
        }
        report.stopped = Some(StopSeen { ago_ms: 0, by_lease: true, signal: None });
        if let PostgresSeen::Standby(standby) = &mut report.postgres
            && standby.upstream.is_some_and(|upstream| !self.is_heard(upstream.leader, hears))
        {
            standby.receiver = None;
        }
        report
    }

    /// If every commit needs every member, a leader that the controller does not hear must not be replaced. That includes one that an open
    /// election is to choose again.
    fn check_needed_leader_stays(&self, change: &ClusterChange, hears: u8, bounds: &Bounds) -> Result<(), String> {
        let Some(last) = self.record.configs.last().map(|config| config.leader.member) else { return Ok(()) };
        let replaces = match (change, &self.record.leadership) {
            (ClusterChange::Choose { .. }, Leadership::Electing { preferred, .. }) => *preferred == Some(last),
            (change, _) => matches!(change, ClusterChange::BeginEpoch { .. }),
        };
        if replaces && bounds.members == usize::from(bounds.needed) + 1 && !self.is_heard(last, hears) {
            return Err(format!(
                "epoch {} gives up a leader without which nothing can be committed",
                self.record.epoch
            ));
        }
        Ok(())
    }

    /// Turns a choice into that of [`Flaw::PreferenceIgnoresWal`].
    fn choose_preferred(&self, change: &mut ClusterChange) {
        if let Leadership::Electing { preferred: Some(preferred), .. } = self.record.leadership
            && let Some(answer) = self.index(preferred).and_then(|n| self.members[n].answer)
            && let ClusterChange::Choose { epoch, leader, start, sync_set, .. } = change
            && answer.epoch == *epoch
        {
            if sync_set.members.remove(&answer.incarnation) {
                sync_set.members.insert(*leader);
            }
            (*leader, *start) = (answer.incarnation, answer.position);
        }
    }

    /// Opens a new epoch. This may happen in any state, without a reason.
    pub(super) fn begin_epoch(&self, bounds: &Bounds, next: &mut Next) {
        if self.record.epoch.0 >= bounds.epochs {
            return;
        }
        let mut ways = vec![(EpochReason::NodeLost, None)];
        if bounds.lines_break {
            ways.extend((0..self.members.len()).map(|n| (EpochReason::PostgresEnded, Some(member_id(n)))));
        } else {
            ways.extend(self.record.leadership.leader().map(|leader| (EpochReason::SyncSetChange, Some(leader))));
        }
        for (reason, preferred) in ways {
            let epoch = self.record.epoch.next();
            let after =
                self.changed(&ClusterChange::BeginEpoch { epoch, reason, preferred, shutdown_checkpoint: None });
            let preferred = preferred.and_then(|member| self.index(member));
            next.extend(after.map(|after| (Transition::BeginEpoch { preferred }, Ok(after))));
        }
    }
}

fn node_seen(n: usize, member: MemberReport) -> NodeSeen {
    let report = NodeReport {
        addresses: Default::default(),
        hooks: Default::default(),
        backups: Default::default(),
        node: node_id(n),
        session: 1,
        sequence: 1,
        revision: REVISION,
        members: vec![member],
        storage: None,
        round_trip_us: None,
        usage: None,
        version: None,
        started_at: None,
        software: None,
        dns: None,
        record_form: 0,
        findings: Vec::new(),
        parking: Default::default(),
        trust: Default::default(),
    };
    NodeSeen { connection: Connection::Open, reported_at: NOW, report, ended_sessions: Vec::new() }
}

fn name_of(change: &ClusterChange) -> &'static str {
    match change {
        ClusterChange::Choose { .. } => "choose",
        ClusterChange::NotePromotion { .. } => "note promotion",
        ClusterChange::Confirm { .. } => "confirm",
        ClusterChange::SetSyncSet { .. } => "set the sync set",
        ClusterChange::SettleSyncSet { .. } => "settle the sync set",
        ClusterChange::Rebuild { .. } => "rebuild",
        _ => "other",
    }
}
