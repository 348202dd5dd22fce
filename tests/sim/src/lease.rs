//! Simulates leases: a node asks with its heartbeat, the controller grants after a real quorum round, and the guard counts on its node's
//! clock. Also simulates the refusals of elections that a leader asks for when no controller answers.

use crate::machine::HeldLease;
use crate::world::{CLUSTER, Event, PostgresEvent, World, member_id, node_id};
use pgstead_agent::lease::{leads_under_lease, may_forget_lease, may_refuse, refusals_needed, renews_lease};
use pgstead_types::Tick;
use pgstead_types::lease::{LeaseGrant, RefusalRequest};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::report::{RefusalSeen, StopSeen};
use std::sync::Arc;
use std::time::Duration;

/// A node's request for a lease or a refusal, with the daemon session that gets the answer.
#[derive(Clone, Copy)]
pub struct LeaseRequest {
    from: usize,
    session: u64,
    /// The time at which the request was sent, on the sender's clock.
    sent: Tick,
}

pub enum Message {
    Ask(LeaseRequest),
    Granted { asked: LeaseRequest, grant: LeaseGrant },
    Refuse { asked: LeaseRequest, request: Box<RefusalRequest> },
    Refuses { asked: LeaseRequest, member: usize },
}

/// The controller's pending lease requests: those that wait for the next quorum round, and those in the current one.
#[derive(Default)]
pub struct Granting {
    waiting: Vec<LeaseRequest>,
    round: Option<(u64, Vec<LeaseRequest>)>,
}

impl World {
    /// The record that a node's agent sees. A fault may show it an older one.
    pub(crate) fn record_of(&self, n: usize) -> Arc<Record> {
        self.workers
            .get(n)
            .map(|worker| &worker.excerpt)
            .or(self.shown.get(&n))
            .cloned()
            .unwrap_or_else(|| self.raft.record(n))
    }

    fn carry(&mut self, from: usize, to: usize, message: Message) {
        if self.rng.chance(self.report_loss) || !self.reaches(from, to) {
            return;
        }
        let way = self.rng.ms(0, 3 + self.report_late_ms);
        self.after(way, Event::Lease { from, to, message });
    }

    pub(crate) fn on_lease_message(&mut self, from: usize, to: usize, message: Message) {
        if !self.machines[to].powered || !self.reaches(from, to) || self.machines[to].daemon.is_none() {
            return;
        }
        match message {
            Message::Ask(asked) => {
                let controller = self.machines[to].daemon.as_mut().and_then(|daemon| daemon.controller.as_mut());
                if let Some(controller) = controller {
                    controller.granting.waiting.push(asked);
                    self.begin_round(to);
                }
            }
            Message::Granted { asked, grant } => {
                if self.session(to) != Some(asked.session) {
                    return;
                }
                let held = HeldLease {
                    end: asked.sent + Duration::from_millis(grant.lease_ms),
                    revision: grant.valid_from.unwrap_or(grant.revision),
                };
                if let Some(daemon) = self.machines[to].daemon.as_mut() {
                    daemon.held.retain(|earlier| earlier.end > asked.sent);
                    daemon.held.push(held);
                }
                self.keep_lease(to);
            }
            Message::Refuse { asked, request } => self.on_asked_to_refuse(to, asked, &request),
            Message::Refuses { asked, member } => {
                if self.session(to) != Some(asked.session) {
                    return;
                }
                let until = asked.sent + self.policy.lease.refusal();
                if let Some(daemon) = self.machines[to].daemon.as_mut() {
                    daemon.refusals.insert(member_id(member), until);
                }
                self.extend_lease_by_refusals(to);
            }
        }
    }

    fn begin_round(&mut self, n: usize) {
        let Some(controller) = self.machines[n].daemon.as_mut().and_then(|daemon| daemon.controller.as_mut()) else {
            return;
        };
        if controller.granting.round.is_some() || controller.granting.waiting.is_empty() {
            return;
        }
        let asked = std::mem::take(&mut controller.granting.waiting);
        self.serial += 1;
        let ticket = self.serial;
        controller.granting.round = Some((ticket, asked));
        self.raft.confirm(n, ticket);
    }

    /// Grants the waiting leases when a quorum round has confirmed the controller.
    pub(crate) fn on_confirmed(&mut self, ticket: u64, confirmed: bool) {
        let of = |machine: &crate::machine::Machine| {
            let controller = machine.daemon.as_ref()?.controller.as_ref()?;
            controller.granting.round.as_ref().filter(|(held, _)| *held == ticket).map(|_| ())
        };
        let Some(n) = self.machines.iter().position(|machine| of(machine).is_some()) else { return };
        if self.machines[n].frozen {
            // A frozen controller gets the result when it wakes. Another controller may have been elected by then.
            return self.after(Duration::from_millis(20), Event::Confirmed { ticket, confirmed });
        }
        let (now, record, term) = (self.own(n), self.raft.record(n), self.raft.leads(n));
        let Some(controller) = self.machines[n].daemon.as_mut().and_then(|daemon| daemon.controller.as_mut()) else {
            return;
        };
        let Some((_, asked)) = controller.granting.round.take() else { return };
        if confirmed && term == Some(controller.term) {
            let grants =
                Vec::from_iter(asked.iter().map(|asked| controller.agenda.grant(&record, node_id(asked.from), now)));
            self.count("leases granted");
            for (asked, grant) in asked.into_iter().zip(grants) {
                self.carry(n, asked.from, Message::Granted { asked, grant });
            }
        }
        self.begin_round(n);
    }

    /// Requests a new lease if one is due, and passes the current one to the guard. It is called with each heartbeat.
    pub(crate) fn renew_lease(&mut self, n: usize) {
        if n >= self.members {
            return;
        }
        let record = self.record_of(n);
        let counted = self.machines[n].run.as_ref().is_some_and(|run| run.lease.is_some());
        let asks = record.clusters.get(&CLUSTER).is_some_and(|cluster| renews_lease(cluster, member_id(n), counted));
        let (now, renew) = (self.own(n), self.policy.lease.renew_after());
        let to = self.raft.leader_known_to(n);
        let Some(daemon) = self.machines[n].daemon.as_mut() else { return };
        let due = daemon.asked_at.is_none_or(|at| now.since(at) >= renew);
        if let (true, Some(to), true) = (asks, to, due) {
            daemon.asked_at = Some(now);
            let asked = LeaseRequest { from: n, session: daemon.session, sent: now };
            self.carry(n, to, Message::Ask(asked));
        }
        self.keep_lease(n);
        self.extend_lease_by_refusals(n);
    }

    /// Passes a granted lease to the guard, once the node has applied the revision that the grant names.
    pub(crate) fn keep_lease(&mut self, n: usize) {
        let record = self.record_of(n);
        let Some(cluster) = record.clusters.get(&CLUSTER) else { return };
        let now = self.own(n);
        let held = self.machines[n].daemon.iter().flat_map(|daemon| &daemon.held);
        let end = held.filter(|held| held.revision <= record.revision).map(|held| held.end).max();
        if leads_under_lease(cluster, member_id(n)).is_none() {
            if self.machines[n].run.as_ref().is_none_or(|run| run.lease.is_none()) {
                return;
            }
            let may_forget = may_forget_lease(cluster, &self.member_report(n, cluster));
            if let Some(run) =
                self.machines[n].run.as_mut().filter(|run| (run.is_primary() || !run.promoting) && may_forget)
            {
                run.lease = None;
                return;
            }
            if !renews_lease(cluster, member_id(n), true) {
                return;
            }
        }
        if let Some(end) = end.filter(|end| *end > now) {
            self.count_lease(n, end);
        }
    }

    fn count_lease(&mut self, n: usize, end: Tick) {
        let now = self.own(n);
        let Some(run) = self.machines[n].run.as_mut().filter(|run| run.postmaster) else { return };
        if run.lease.is_some_and(|held| held >= end) {
            return;
        }
        run.lease = Some(end);
        let id = run.id;
        let left = self.machines[n].clock.lasts(end.since(now));
        self.after(left, Event::Postgres { node: n, run: id, what: PostgresEvent::LeaseOver });
        self.touch(n);
    }

    /// The guard's timer has fired: it kills Postgres if the lease has expired.
    pub(crate) fn on_lease_over(&mut self, n: usize) {
        let now = self.own(n);
        let Some(run) = self.machines[n].run.as_ref() else { return };
        let (id, Some(end)) = (run.id, run.lease) else { return };
        if now < end {
            // The lease has not expired, because it was renewed or the node's clock has slowed down. The guard sets its timer again.
            let left = self.machines[n].clock.lasts(end.since(now)).max(Duration::from_millis(1));
            return self.after(left, Event::Postgres { node: n, run: id, what: PostgresEvent::LeaseOver });
        }
        self.count("guards that ended a lease");
        self.say(format!("{:<9} its lease is over: the guard ends Postgres", World::member_name(n)));
        self.end_processes(n);
        self.machines[n].stopped_by_lease = true;
    }

    /// The stop that a leader's node reports. Only a stop by the lease decides anything, so no other is modelled. Its age is a constant, so
    /// that it causes no new report.
    pub(crate) fn stop_seen(&self, n: usize, cluster: &ClusterRecord) -> Option<StopSeen> {
        let machine = &self.machines[n];
        let has_stopped = machine.stopped_by_lease && !machine.run.as_ref().is_some_and(|run| run.is_primary());
        (has_stopped && cluster.leadership.leader() == Some(member_id(n))).then_some(StopSeen {
            ago_ms: 0,
            by_lease: true,
            signal: None,
        })
    }

    /// Kills Postgres on a machine that was frozen past the end of its lease. The guard is assumed to wake first.
    pub(crate) fn enforce_lease_after_thaw(&mut self, n: usize) {
        let now = self.own(n);
        if self.machines[n].run.as_ref().and_then(|run| run.lease).is_some_and(|end| now >= end) {
            self.on_lease_over(n);
        }
    }

    /// Asks members to refuse elections when the lease is about to expire, and extends the lease if enough of them agree.
    fn extend_lease_by_refusals(&mut self, n: usize) {
        let record = self.record_of(n);
        let (Some(cluster), now, lease) = (record.clusters.get(&CLUSTER), self.own(n), self.policy.lease) else {
            return;
        };
        let Some(end) = self.machines[n].run.as_ref().and_then(|run| run.lease) else { return };
        if end.since(now) > lease.running_out() || self.machines[n].daemon.is_none() {
            return;
        }
        let Some(needed) = refusals_needed(cluster, &self.member_report(n, cluster)) else { return };
        let Some(daemon) = self.machines[n].daemon.as_mut() else { return };
        if let Some(until) = needed.extended(&daemon.refusals).filter(|until| *until > end) {
            self.count("leaders that went on by refusals");
            self.count_lease(n, until);
            return;
        }
        if daemon.asked_to_refuse.is_some_and(|at| now.since(at) < lease.refusal() / 6) {
            return;
        }
        daemon.asked_to_refuse = Some(now);
        let asked = LeaseRequest { from: n, session: daemon.session, sent: now };
        for other in (0..self.members).filter(|other| needed.ask.contains(&member_id(*other))) {
            let request = Box::new(needed.request(cluster, member_id(other), lease));
            self.carry(n, other, Message::Refuse { asked, request });
        }
    }

    fn on_asked_to_refuse(&mut self, n: usize, asked: LeaseRequest, request: &RefusalRequest) {
        let record = self.record_of(n);
        let Some(cluster) = record.clusters.get(&CLUSTER) else { return };
        if self.machines[n].daemon.as_ref().is_none_or(|daemon| daemon.work.is_some()) {
            return; // The daemon is dead or busy with a step, so it does not answer.
        }
        if may_refuse(Some(cluster), &self.member_report(n, cluster), request).is_err() {
            return;
        }
        let lease = self.policy.lease;
        let time = Duration::from_millis(request.for_ms).min(lease.refusal()) + lease.refusal_margin();
        let until = self.own(n) + time;
        self.machines[n].disk.notes.refusing = Some((request.epoch, time));
        if let Some(daemon) = self.machines[n].daemon.as_mut() {
            daemon.refusing = Some((request.epoch, until));
        }
        self.count("refusals");
        self.carry(n, asked.from, Message::Refuses { asked, member: n });
        let session = self.session(n).unwrap_or_default();
        self.after_own(n, time, Event::Probe { node: n, session });
        self.touch(n);
    }

    pub(crate) fn refusing(&self, n: usize) -> Option<RefusalSeen> {
        let (epoch, until) = self.machines[n].daemon.as_ref()?.refusing?;
        // The remaining time of the refusal is a constant here, so that its countdown alone does not cause a new report.
        (self.own(n) < until).then_some(RefusalSeen { epoch, remaining_ms: 1 })
    }

    /// Removes an expired refusal from memory and from disk.
    pub(crate) fn end_refusal(&mut self, n: usize) {
        if self.refusing(n).is_none()
            && let Some(daemon) = self.machines[n].daemon.as_mut()
            && daemon.refusing.take().is_some()
        {
            self.machines[n].disk.notes.refusing = None;
        }
    }
}
