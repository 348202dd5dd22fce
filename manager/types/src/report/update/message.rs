//! The message that brings the controller's copy of a node's report up to date, and how the controller applies it.

use super::gauges;
use crate::backups::ArchiveSeen;
use crate::ids::{ClusterId, MemberId};
use crate::report::storage::StorageSeen;
use crate::report::{MemberReport, NodeReport};
use crate::resources::NodeUsage;
use crate::software::{SoftwareSeen, shared};
use crate::time::{Tick, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::Arc;

/// The changed parts of a node's report. A heartbeat has only the head. The sender is the node that the connection has proved.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ReportUpdate {
    pub(super) head: Head,
    /// The report without the parts that have a field of their own here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) host: Option<Box<NodeReport>>,
    /// All members of the node, in the order of its report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) roster: Option<Vec<MemberId>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) members: Vec<MemberReport>,
    /// The gauges for which a decision may wait, by the member's place in the roster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) awaited: Vec<(usize, Vec<i64>)>,
    /// The gauges of the other members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) gauges: Vec<(usize, Vec<i64>)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) archives: Option<Vec<ArchiveSeen>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) storage: Option<StorageSeen>,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "shared")]
    pub(super) software: Option<Arc<SoftwareSeen>>,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "shared")]
    pub(super) usage: Option<Arc<NodeUsage>>,
}

/// The fields that every message has. They travel as a list, because their names would triple a heartbeat.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "HeadList", into = "HeadList")]
pub(super) struct Head {
    pub session: u64,
    pub sequence: u64,
    /// The sequence number of the oldest report to which the message applies. With 0, it needs none.
    pub base: u64,
    pub revision: u64,
    pub clock: Option<WallTime>,
    pub round_trip_us: Option<u64>,
}

type HeadList = (u64, u64, u64, u64, Option<WallTime>, Option<u64>);

impl From<HeadList> for Head {
    fn from((session, sequence, base, revision, clock, round_trip_us): HeadList) -> Self {
        Self { session, sequence, base, revision, clock, round_trip_us }
    }
}

impl From<Head> for HeadList {
    fn from(head: Head) -> Self {
        (head.session, head.sequence, head.base, head.revision, head.clock, head.round_trip_us)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the controller does not have the report that this message changes; send the whole report")]
pub struct NeedsWholeReport;

/// The effect of one message on the controller's copy of a report.
#[derive(Debug, Default)]
pub struct Applied {
    /// The clusters of the members that changed, came or left, or whose awaited positions moved.
    pub changed: Vec<ClusterId>,
    /// The previous reports of the members that changed or left.
    pub replaced: Vec<MemberReport>,
    /// The node's own previous facts, if the message had new ones. This report has no members.
    pub host_before: Option<Box<NodeReport>>,
}

impl ReportUpdate {
    /// The message with all of `report`.
    pub fn whole(mut report: NodeReport) -> Self {
        let head = Head {
            session: take(&mut report.session),
            sequence: take(&mut report.sequence),
            base: 0,
            revision: take(&mut report.revision),
            clock: report.trust.clock.take(),
            round_trip_us: report.round_trip_us.take(),
        };
        Self {
            head,
            roster: Some(report.members.iter().map(|member| member.member).collect()),
            members: take(&mut report.members),
            archives: Some(take(&mut report.backups.archives)),
            storage: report.storage.take(),
            software: report.software.take(),
            usage: report.usage.take(),
            host: Some(Box::new(report)),
            ..Self::default()
        }
    }

    pub fn session(&self) -> u64 {
        self.head.session
    }

    pub fn sequence(&self) -> u64 {
        self.head.sequence
    }

    /// Whether the message needs no earlier report.
    pub fn is_whole(&self) -> bool {
        self.head.base == 0 && self.host.is_some() && self.roster.is_some()
    }

    /// The node's own facts, if the message has them. The receiver must check them against the sender.
    pub fn host(&self) -> Option<&NodeReport> {
        self.host.as_deref()
    }

    /// The report that a whole message stands for. `at` is the time of its arrival.
    pub fn into_report(self, at: Tick) -> Result<NodeReport, NeedsWholeReport> {
        let mut report = self.host().filter(|_| self.is_whole()).ok_or(NeedsWholeReport)?.clone();
        self.apply(&mut report, at, at)?;
        Ok(report)
    }

    /// Brings `held`, which arrived at `held_at`, up to date. The caller has checked that the message is newer. An error changes nothing.
    pub fn apply(mut self, held: &mut NodeReport, held_at: Tick, at: Tick) -> Result<Applied, NeedsWholeReport> {
        let head = self.head;
        let is_same_session = held.session == head.session;
        let has_base = is_same_session && (1..=held.sequence).contains(&head.base);
        if !self.is_whole() && !has_base {
            return Err(NeedsWholeReport);
        }
        self.locate_members(&mut held.members).ok_or(NeedsWholeReport)?;

        let mut applied = Applied::default();
        self.apply_members(&mut held.members, &mut applied);
        let mut archives = take(&mut held.backups.archives);
        // An age counts up to the report's arrival. Without news, no WAL is known to have been sent since.
        let passed_ms = at.as_millis().saturating_sub(held_at.as_millis());
        archives.iter_mut().for_each(|archive| archive.wal_age_ms = archive.wal_age_ms.saturating_add(passed_ms));
        let kept = (held.storage.take(), held.software.take(), held.usage.take());
        let (storage, software, usage) = if is_same_session { kept } else { (None, None, None) };
        if let Some(mut host) = self.host {
            host.members = take(&mut held.members);
            std::mem::swap(held, &mut host);
            applied.host_before = Some(host);
        }
        if let Some(usage) = &mut self.usage {
            Arc::make_mut(usage).at = at;
        }
        held.backups.archives = self.archives.unwrap_or(archives);
        held.storage = self.storage.or(storage);
        held.software = self.software.or(software);
        held.usage = self.usage.or(usage);
        (held.session, held.sequence, held.revision) = (head.session, head.sequence, head.revision);
        (held.trust.clock, held.round_trip_us) = (head.clock, head.round_trip_us);
        Ok(applied)
    }

    /// Checks that the message fits `held`, and turns each place in the new roster into a place in `held`.
    fn locate_members(&mut self, held: &mut [MemberReport]) -> Option<()> {
        if let Some(roster) = &self.roster {
            let kept = held.iter().filter(|_| self.head.base > 0);
            let known: BTreeSet<MemberId> = self.members.iter().chain(kept).map(|one| one.member).collect();
            roster.iter().all(|member| known.contains(member)).then_some(())?;
        } else {
            self.members.iter().all(|new| held.iter().any(|old| old.member == new.member)).then_some(())?;
        }
        for (place, values) in self.awaited.iter_mut().chain(&mut self.gauges) {
            if let Some(roster) = &self.roster {
                let member = *roster.get(*place)?;
                *place = held.iter().position(|old| old.member == member)?;
            }
            (gauges::count(held.get_mut(*place)?) == values.len()).then_some(())?;
        }
        Some(())
    }

    fn apply_members(&mut self, held: &mut Vec<MemberReport>, applied: &mut Applied) {
        for (place, values) in self.awaited.iter().chain(&self.gauges) {
            gauges::write(&mut held[*place], values);
        }
        applied.changed.extend(self.awaited.iter().map(|(place, _)| held[*place].cluster));
        for new in take(&mut self.members) {
            let cluster = new.cluster;
            match held.iter_mut().find(|old| old.member == new.member) {
                Some(old) if *old == new => continue,
                Some(old) => applied.replaced.push(replace(old, new)),
                None => held.push(new),
            }
            applied.changed.push(cluster);
        }
        if let Some(roster) = &self.roster {
            let mut all: BTreeMap<MemberId, MemberReport> = held.drain(..).map(|one| (one.member, one)).collect();
            held.extend(roster.iter().filter_map(|member| all.remove(member)));
            applied.changed.extend(all.values().map(|left| left.cluster));
            applied.replaced.extend(all.into_values());
        }
    }
}
