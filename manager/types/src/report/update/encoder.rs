//! The node's side: remembers which parts of its report the controller has, and turns each new report into a message. Pure.

use super::gauges;
use super::message::{Head, ReportUpdate};
use crate::backups::ArchiveSeen;
use crate::ids::MemberId;
use crate::report::storage::StorageSeen;
use crate::report::{MemberReport, NodeReport};
use crate::resources::NodeUsage;
use crate::software::SoftwareSeen;
use crate::time::Tick;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One encoder serves one session of a daemon.
#[derive(Default)]
pub struct ReportEncoder {
    /// The sequence number of the last message.
    sent: u64,
    /// The newest message that the controller has, or 0.
    acknowledged: u64,
    /// Answers up to this message came before the last restart, perhaps from another controller.
    restarted_after: u64,
    gauges_sent_at: Tick,
    host: Part<Box<NodeReport>>,
    roster: Part<Vec<MemberId>>,
    members: BTreeMap<MemberId, SentMember>,
    archives: Part<Vec<ArchiveSeen>>,
    storage: Part<StorageSeen>,
    software: Part<Arc<SoftwareSeen>>,
    usage: Part<Arc<NodeUsage>>,
}

/// A part of the report, and the sequence number of the message in which it last changed.
struct Part<T> {
    value: Option<T>,
    changed_in: u64,
}

impl<T> Default for Part<T> {
    fn default() -> Self {
        Self { value: None, changed_in: 0 }
    }
}

impl<T: Clone> Part<T> {
    /// Takes the part's new value, if there is one. Returns the value until the controller has it.
    fn next(&mut self, new: Option<T>, head: &Head, is_same: impl Fn(&T, &T) -> bool) -> Option<T> {
        if let Some(new) = new.filter(|new| self.value.as_ref().is_none_or(|old| !is_same(old, new))) {
            *self = Self { value: Some(new), changed_in: head.sequence };
        }
        self.value.as_ref().filter(|_| self.changed_in > head.base).cloned()
    }
}

struct SentMember {
    report: MemberReport,
    changed_in: u64,
    gauges_changed_in: u64,
    /// Whether a decision waited for the positions in `report`. The next positions may end that wait, so they are awaited too.
    is_awaited: bool,
    awaited_changed_in: u64,
}

impl ReportEncoder {
    /// The message for `report`, whose sequence numbers must rise from 1. Storage, software and usage may be `None` while unchanged.
    ///
    /// `pause` comes from [`super::calc_gauge_pause`], and `is_awaited` from [`super::awaits_positions`].
    pub fn encode(
        &mut self,
        report: NodeReport,
        now: Tick,
        pause: Duration,
        is_awaited: impl Fn(&MemberReport) -> bool,
    ) -> ReportUpdate {
        let whole = ReportUpdate::whole(report);
        let head = Head { base: self.acknowledged, ..whole.head };
        self.sent = head.sequence;
        let are_gauges_due = head.base == 0 || now.since(self.gauges_sent_at) >= pause;
        if are_gauges_due {
            self.gauges_sent_at = now;
        }
        // The ages in the archives count up to the message, so a repetition takes new ones.
        let are_ages_due = are_gauges_due || self.archives.changed_in > head.base;
        let same_archives = |old: &Vec<ArchiveSeen>, new: &Vec<ArchiveSeen>| {
            old.iter().map(lasting_facts).eq(new.iter().map(lasting_facts)) && (new.is_empty() || !are_ages_due)
        };
        let mut update = ReportUpdate {
            head,
            host: self.host.next(whole.host, &head, PartialEq::eq),
            roster: self.roster.next(whole.roster, &head, PartialEq::eq),
            archives: self.archives.next(whole.archives, &head, same_archives),
            storage: self.storage.next(whole.storage, &head, PartialEq::eq),
            software: self.software.next(whole.software, &head, |old, new| Arc::ptr_eq(old, new) || old == new),
            // An equal measurement is news too, because the controller discards an old one.
            usage: self.usage.next(whole.usage, &head, Arc::ptr_eq),
            ..ReportUpdate::default()
        };
        if let Some(roster) = &update.roster {
            self.members.retain(|member, _| roster.contains(member));
        }
        for (place, mut new) in whole.members.into_iter().enumerate() {
            let sent = self.members.entry(new.member).or_insert_with(|| SentMember {
                report: new.clone(),
                changed_in: head.sequence,
                gauges_changed_in: 0,
                is_awaited: is_awaited(&new),
                awaited_changed_in: 0,
            });
            if sent.report != new {
                let is_awaited = is_awaited(&new);
                // A standby that needs the removed WAL is rebuilt, and commits may wait for that. Only a checkpoint removes any.
                let has_removed_wal = sent.report.oldest_log != new.oldest_log;
                let changed_in = match sent.report.differs_only_in_gauges(&mut new) {
                    false => Some(&mut sent.changed_in),
                    true if is_awaited || sent.is_awaited || has_removed_wal => Some(&mut sent.awaited_changed_in),
                    true => are_gauges_due.then_some(&mut sent.gauges_changed_in),
                };
                if let Some(changed_in) = changed_in {
                    *changed_in = head.sequence;
                    (sent.report, sent.is_awaited) = (new, is_awaited);
                }
            }
            if sent.changed_in > head.base {
                update.members.push(sent.report.clone());
            } else if sent.awaited_changed_in > head.base {
                update.awaited.push((place, gauges::read(&mut sent.report)));
            } else if sent.gauges_changed_in > head.base {
                update.gauges.push((place, gauges::read(&mut sent.report)));
            }
        }
        update
    }

    /// The report for a controller of an older build, which takes no differences. Only the large inventories are left out.
    pub fn encode_for_older_build(&mut self, report: NodeReport, now: Tick) -> NodeReport {
        let ReportUpdate { storage, software, usage, .. } = self.encode(report.clone(), now, Duration::ZERO, |_| true);
        NodeReport { storage, software, usage, ..report }
    }

    /// Notes that the controller has accepted the message with this sequence number.
    pub fn on_accepted(&mut self, sequence: u64) {
        if sequence > self.restarted_after {
            self.acknowledged = self.acknowledged.max(sequence);
        }
    }

    /// Notes that the controller has answered this message with [`super::NeedsWholeReport`].
    pub fn on_refused(&mut self, sequence: u64) {
        if sequence > self.restarted_after {
            self.restart();
        }
    }

    /// Sends whole reports until one is accepted. A new controller needs that.
    pub fn restart(&mut self) {
        (self.acknowledged, self.restarted_after) = (0, self.sent);
    }
}

/// An archive without the two times that move with each upload of WAL.
fn lasting_facts(seen: &ArchiveSeen) -> impl PartialEq {
    (seen.cluster, seen.epoch, &seen.repository, seen.restorable.map(|range| range.from), seen.last_backup)
}
