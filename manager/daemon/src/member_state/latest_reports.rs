//! The latest report of each member on this node.

use pgstead_types::report::service::ServiceSeen;
use pgstead_types::report::{MemberReport, PostgresSeen};
use pgstead_types::{Finding, MemberId, Tick, Trouble};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// The results of a member's service probe. They are added to its report whenever that is read.
#[derive(Clone, PartialEq, Default)]
pub struct Service {
    pub seen: ServiceSeen,
    pub trouble: Option<Trouble>,
    pub finding: Option<Finding>,
}

#[derive(Default)]
struct Beside {
    service: Service,
    /// When the report counts as none, unless the member's loop has renewed it. `None` during a step, which has its own time limits.
    expires: Option<Tick>,
}

/// The latest report of each member. Clones share the reports.
#[derive(Clone, Default)]
pub struct Reports {
    members: Arc<Mutex<BTreeMap<MemberId, MemberReport>>>,
    pub changed: Arc<Notify>,
    beside: Arc<Mutex<BTreeMap<MemberId, Beside>>>,
    /// The members whose WAL positions alone have changed since `moved` last returned, and the signal for that.
    moved: Arc<(Mutex<BTreeSet<MemberId>>, Notify)>,
    /// When each report was put. A long step puts none until it ends.
    put_at: Arc<Mutex<BTreeMap<MemberId, Tick>>>,
    /// For each member, the signal that wakes its task to observe it again.
    looks: Arc<Mutex<BTreeMap<MemberId, Arc<Notify>>>>,
}

impl Reports {
    /// Replaces a member's report. If the report has changed, wakes the task that sends reports to the controller.
    pub fn put(&self, report: MemberReport) {
        self.beside().entry(report.member).or_default().expires = None;
        self.put_at.lock().expect("nothing panics while it holds the times").insert(report.member, Tick::now());
        let mut members = self.members.lock().expect("nothing panics while it holds the reports");
        let (member, mut new) = (report.member, without_clocks(&report));
        let old = members.insert(member, report).map(|held| without_clocks(&held));
        drop(members);
        if old.as_ref() == Some(&new) {
            return;
        }
        if old.is_some_and(|mut old| old.differs_only_in_gauges(&mut new)) {
            self.moved.0.lock().expect("nothing panics while it holds the members").insert(member);
            self.moved.1.notify_one();
        } else {
            self.changed.notify_one();
        }
    }
    /// Waits until WAL positions have moved, and returns the reports of those members.
    pub async fn moved(&self) -> Vec<MemberReport> {
        self.moved.1.notified().await;
        let moved = std::mem::take(&mut *self.moved.0.lock().expect("nothing panics while it holds the members"));
        moved.into_iter().filter_map(|member| self.get(member)).collect()
    }
    /// Updates the progress of the member's running step.
    pub fn progress(&self, member: MemberId, percent: u8) {
        let age_ms = self.age_ms(member);
        let mut members = self.members.lock().expect("nothing panics while it holds the reports");
        if let Some(working) = members.get_mut(&member).and_then(|report| report.working.as_mut()) {
            working.percent = Some(percent);
            working.elapsed_ms = age_ms;
        }
    }
    pub fn get(&self, member: MemberId) -> Option<MemberReport> {
        self.members
            .lock()
            .expect("nothing panics while it holds the reports")
            .get(&member)
            .cloned()
            .map(|report| self.complete(report))
    }

    /// Whether the member's guard enforces a lease.
    pub fn has_lease(&self, member: MemberId) -> bool {
        let members = self.members.lock().expect("nothing panics while it holds the reports");
        members.get(&member).is_some_and(|report| report.lease.is_some())
    }

    fn age_ms(&self, member: MemberId) -> u64 {
        let put_at = self.put_at.lock().expect("nothing panics while it holds the times").get(&member).copied();
        put_at.map_or(0, |put_at| Tick::now().as_millis().saturating_sub(put_at.as_millis()))
    }

    fn beside(&self) -> MutexGuard<'_, BTreeMap<MemberId, Beside>> {
        self.beside.lock().expect("nothing panics while it holds the services")
    }

    pub fn expire_at(&self, member: MemberId, time: Tick) {
        self.beside().entry(member).or_default().expires = Some(time);
    }

    /// A new flush time alone goes with the next heartbeat.
    pub fn put_service(&self, member: MemberId, service: Service) {
        let mut beside = self.beside();
        let Some(held) = beside.get_mut(&member) else { return };
        held.service.seen.flush_us = service.seen.flush_us;
        if std::mem::replace(&mut held.service, service) != held.service {
            self.changed.notify_one();
        }
    }

    pub fn service(&self, member: MemberId) -> ServiceSeen {
        self.beside().get(&member).map(|held| held.service.seen.clone()).unwrap_or_default()
    }

    fn complete(&self, mut report: MemberReport) -> MemberReport {
        if let Some(stopped) = &mut report.stopped {
            stopped.ago_ms = stopped.ago_ms.saturating_add(self.age_ms(report.member));
        }
        let beside = self.beside();
        let Some(Beside { service, expires }) = beside.get(&report.member) else { return report };
        if matches!(report.postgres, PostgresSeen::Down { .. } | PostgresSeen::Starting) {
            report.service = ServiceSeen::default();
            return report;
        }
        if expires.is_some_and(|expires| Tick::now() >= expires) {
            let why = "its node has not been able to observe it for 10 s or more; does its volume hang?".to_string();
            report.postgres = PostgresSeen::Unresponsive { why };
        }
        report.service = service.seen.clone();
        let is_unwritable = report.troubles.iter().any(|trouble| matches!(trouble, Trouble::Unwritable { .. }));
        report.troubles.extend(service.trouble.clone().filter(|_| !is_unwritable));
        report.findings.extend(service.finding.clone());
        report
    }
    /// Wakes the member's task, because another task has changed the member's state.
    pub fn look_again(&self, member: MemberId) {
        self.look_of(member).notify_one();
    }
    pub fn look_of(&self, member: MemberId) -> Arc<Notify> {
        self.looks.lock().expect("nothing panics while it holds the looks").entry(member).or_default().clone()
    }
    pub fn remove(&self, member: MemberId) {
        self.beside().remove(&member);
        self.put_at.lock().expect("nothing panics while it holds the times").remove(&member);
        self.members.lock().expect("nothing panics while it holds the reports").remove(&member);
        self.changed.notify_one();
    }
    pub fn all(&self) -> Vec<MemberReport> {
        self.members
            .lock()
            .expect("nothing panics while it holds the reports")
            .values()
            .map(|report| self.complete(report.clone()))
            .collect()
    }
}

/// The report without the fields that change merely with time, for deciding whether it must be sent at once.
fn without_clocks(report: &MemberReport) -> MemberReport {
    let mut report = report.clone();
    if let PostgresSeen::Standby(standby) = &mut report.postgres
        && let Some(receiver) = &mut standby.receiver
    {
        receiver.silent_ms = 0;
    }
    if let Some(working) = &mut report.working {
        working.elapsed_ms = 0;
    }
    // A change of the member's oldest retained WAL does not trigger a report. That position only advances, and matters only for members
    // that are down, so the next heartbeat is soon enough.
    report.oldest_log = None;
    report.slots = None;
    report.service = ServiceSeen::default();
    if let Some(lease) = &mut report.lease {
        lease.remaining_ms = 0;
    }
    if let Some(stopped) = &mut report.stopped {
        stopped.ago_ms = 0;
    }
    if let Some(refusing) = &mut report.refusing {
        refusing.remaining_ms = 0;
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::report::{DataSeen, StopSeen};

    #[test]
    fn the_time_since_a_stop_grows_while_a_step_puts_no_report() {
        let keys = serde_json::json!({
            "cluster": uuid::Uuid::nil(), "member": uuid::Uuid::nil(), "volume_present": true, "promised": 3,
            "data": DataSeen::Partial, "postgres": PostgresSeen::Down { clean: None }, "restarts": 0,
            "stopped": StopSeen { ago_ms: 8, by_lease: true, signal: None },
        });
        let report: MemberReport = serde_json::from_value(keys).unwrap();
        let (reports, member) = (Reports::default(), report.member);
        reports.put(report);
        reports.put_at.lock().unwrap().insert(member, Tick::from_millis(Tick::now().as_millis() - 1000));
        for sent in [reports.get(member).unwrap(), reports.all().remove(0)] {
            assert!(sent.stopped.unwrap().ago_ms >= 1008, "{sent:?}");
        }
    }
}
