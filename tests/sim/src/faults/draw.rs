//! Draws the random faults of one round from the seed.

use super::{Fault, Phase};
use crate::world::{Event, World};
use pgstead_types::spec::{Cascade, Durability};
use pgstead_types::{Step, Tick};
use std::time::Duration;

/// The faults, or combinations of faults, that a round can draw. `WEIGHTS` gives their relative frequencies.
#[derive(Clone, Copy)]
enum Draw {
    Daemon,
    DaemonAndOldRecord,
    DaemonInStep,
    Node,
    Postmaster,
    Guard,
    Hang,
    Freeze,
    Direction,
    CutOff,
    Flap,
    Replication,
    SlowDisk,
    FullDisk,
    Clocks,
    Reports,
    Raft,
    /// Raft loses its quorum for up to a few times the length of a lease.
    Quorum,
    Data,
    /// A page of one member becomes corrupt.
    Corruption,
    /// A standby is down, and the leader removes the WAL that it lacks.
    RemovedWal,
    ControllerInPhase,
    /// The leader and a standby die at the same instant. The election must wait, since only they may have some commits.
    LeaderAndStandby,
    /// The leader dies, and so does its successor during the failover.
    LeaderThenNext,
    /// Two leaders die in a row while one standby cannot replicate, so the successor has few standbys.
    LeaderThenNextWhileOneIsAway,
    /// A standby promises while it has WAL that is written but not synced, and then loses power.
    PromiseThenPower,
    Switchover,
    Restart,
    Spec,
}

const WEIGHTS: &[(u64, Draw)] = &[
    (4, Draw::Daemon),
    (4, Draw::DaemonAndOldRecord),
    (6, Draw::DaemonInStep),
    (9, Draw::Node),
    (8, Draw::Postmaster),
    (4, Draw::Guard),
    (5, Draw::Hang),
    (7, Draw::Freeze),
    (5, Draw::Direction),
    (5, Draw::CutOff),
    (4, Draw::Flap),
    (8, Draw::Replication),
    (5, Draw::SlowDisk),
    (5, Draw::FullDisk),
    (5, Draw::Clocks),
    (4, Draw::Reports),
    (4, Draw::Raft),
    (5, Draw::Quorum),
    (6, Draw::Data),
    (5, Draw::Corruption),
    (5, Draw::RemovedWal),
    (5, Draw::ControllerInPhase),
    (9, Draw::LeaderAndStandby),
    (7, Draw::LeaderThenNext),
    (7, Draw::LeaderThenNextWhileOneIsAway),
    (5, Draw::PromiseThenPower),
    (6, Draw::Switchover),
    (4, Draw::Restart),
    (12, Draw::Spec),
];

/// The start and the end of a fault.
#[derive(Clone, Copy)]
struct Span {
    at: Tick,
    until: Tick,
}

impl World {
    /// Schedules one to three faults that start within a few seconds, and the end of each.
    pub fn draw_faults(&mut self, settled: bool) {
        let count = if self.rng.chance(40) { 1 } else { 2 + self.rng.below(2) };
        // No fault destroys data while a member is corrupt. That can be so even in a cluster that matches its spec, if only the operator
        // could replace its corrupt leader.
        let mut data = settled && self.members > 1 && !self.has_corrupted();
        let mut removes_wal = false;
        for _ in 0..count {
            let draw = self.draw();
            match draw {
                // At most one copy is destroyed, and only in a settled cluster, so never more than `k`.
                // Corruption is not combined with removed WAL, which would require a rebuild from corrupt data.
                Draw::Corruption if removes_wal => self.draw_fault(Draw::Postmaster),
                Draw::RemovedWal if self.has_corrupted() => self.draw_fault(Draw::Postmaster),
                Draw::Data | Draw::Corruption if !data => self.draw_fault(Draw::Postmaster),
                Draw::Data => {
                    data = false;
                    let whose = self.rng.below(self.members as u64) as usize;
                    self.inflict(Fault::LoseData(whose));
                }
                // A corrupt member counts as a destroyed copy, because no member is ever copied from it.
                Draw::Corruption => {
                    data = false;
                    let whose = self.rng.below(self.members as u64) as usize;
                    self.inflict(Fault::Corrupt(whose));
                }
                other => {
                    removes_wal |= matches!(other, Draw::RemovedWal);
                    self.draw_fault(other);
                }
            }
        }
        if self.members == 3 && self.later.chance(20) {
            self.draw_unfit_holder();
        }
        if self.members == 3 && self.later.chance(10) {
            self.draw_long_old_timeline();
        }
        if self.members > 1 && self.later.chance(8) {
            self.draw_leaders_in_a_row();
        }
        if self.later.chance(12) {
            self.draw_full_pools();
        }
        if self.later.chance(10) {
            self.draw_rollback();
        }
    }

    fn has_corrupted(&self) -> bool {
        self.machines.iter().any(|machine| machine.data().is_some_and(|data| data.corrupted))
    }

    /// Only one standby receives the leader's last WAL. Then the leader dies, and that standby's disk fills up.
    fn draw_unfit_holder(&mut self) {
        let leader = self.leader().unwrap_or(0);
        let holder = (leader + 1 + self.later.below(2) as usize) % 3;
        let behind = 3 - leader - holder;
        let at = self.now + self.later.ms(500, 3000);
        let early = self.later.ms(50, 2500);
        let cut = Span {
            at: Tick::from_millis(at.as_millis().saturating_sub(early.as_millis() as u64)).max(self.now),
            until: at,
        };
        self.both(cut, Fault::CutPostgres(leader, behind), Fault::JoinPostgres(leader, behind));
        let gone = Span { at, until: at + self.later.ms(2000, 20_000) };
        self.both(gone, Fault::KillNode { node: leader, closes_connections: true }, Fault::StartNode(leader));
        let full = Span { at, until: at + self.later.ms(3000, 20_000) };
        self.both(full, Fault::FillDisk(holder), Fault::FreeDisk(holder));
        // Sometimes the daemon that sends or fetches the missing WAL dies during the fetch.
        if self.later.chance(30) {
            let node = if self.later.chance(50) { holder } else { behind };
            let (soon, back) = (self.later.ms(50, 1500), self.later.ms(100, 3000));
            self.at(at + soon, Event::Fault(Fault::KillDaemon(node)));
            self.at(at + soon + back, Event::Fault(Fault::StartDaemon(node)));
        }
    }

    /// The leader dies with much WAL that no standby has. Its successor acknowledges commits, and dies as the first leader returns.
    /// Among the remaining members, the older timeline then has the higher LSN.
    fn draw_long_old_timeline(&mut self) {
        let first = self.leader().unwrap_or(0);
        let at = self.now + self.later.ms(500, 3000);
        let soon = self.later.ms(1, 12);
        self.at(at, Event::Fault(Fault::WriteBulk(first)));
        let back = at + self.later.ms(1200, 4000);
        self.both(
            Span { at: at + soon, until: back },
            Fault::KillNode { node: first, closes_connections: true },
            Fault::StartNode(first),
        );
        let next = back + self.later.ms(0, 300);
        self.at(next, Event::Fault(Fault::KillCurrentLeader));
    }

    /// Several leaders in a row die before their epochs are confirmed. One standby cannot replicate, which delays the confirmations.
    fn draw_leaders_in_a_row(&mut self) {
        let first = self.leader().unwrap_or(0);
        let away = self.later.below(self.members as u64) as usize;
        let at = self.now + self.later.ms(500, 3000);
        let until = at + self.later.ms(2000, 9000);
        for other in (0..self.members).filter(|other| *other != away) {
            self.both(Span { at, until }, Fault::CutPostgres(away, other), Fault::JoinPostgres(away, other));
        }
        let back = at + self.later.ms(300, 4000);
        self.both(
            Span { at, until: back },
            Fault::KillNode { node: first, closes_connections: true },
            Fault::StartNode(first),
        );
        let mut next = at;
        for _ in 0..2 + self.later.below(2) {
            self.at(next, Event::Fault(Fault::KillLeaderIn(Phase::Promoted)));
            next = next + self.later.ms(400, 3000);
        }
    }

    /// Storage pools fill up one after another, some to the brim. In the end no member may have a pool with free space.
    fn draw_full_pools(&mut self) {
        let all = self.members as u64;
        let (first, count) = (self.later.below(all), 1 + self.later.below(all));
        let mut at = self.now + self.later.ms(100, 2000);
        let until = at + self.later.ms(3000, 15_000);
        for node in (first..first + count).map(|n| (n % all) as usize) {
            self.both(Span { at, until }, Fault::FillPool { node, brimming: false }, Fault::FreePool(node));
            if self.later.chance(40) {
                let soon = at + self.later.ms(100, 2000);
                self.at(soon.min(until), Event::Fault(Fault::FillPool { node, brimming: true }));
                self.at(until, Event::Fault(Fault::FreePool(node)));
            }
            at = (at + self.later.ms(0, 3000)).min(until);
        }
    }

    /// Starts a rollback. In some runs the leader's daemon then restarts with an older record, after the cluster has been replaced.
    fn draw_rollback(&mut self) {
        let (at, kept) = (self.now + self.later.ms(0, 3000), self.later.ms(0, 12_000));
        self.both(Span { at, until: at + kept }, Fault::RollBack, Fault::UndoRollback);
        if self.later.chance(60) {
            let node = self.later.below(self.members as u64) as usize;
            let killed = at + self.later.ms(100, 1500);
            let shown = Span { at: killed + self.later.ms(50, 500), until: at + kept.max(Duration::from_secs(3)) };
            let back = 1 + self.later.below(4) as usize;
            self.at(killed, Event::Fault(Fault::KillDaemon(node)));
            self.both(shown, Fault::RecentRecord { node, back }, Fault::NewRecord(node));
            self.at(shown.at, Event::Fault(Fault::StartDaemon(node)));
        }
    }

    fn draw(&mut self) -> Draw {
        let mut at = self.rng.below(WEIGHTS.iter().map(|(weight, _)| weight).sum());
        for (weight, draw) in WEIGHTS {
            match at.checked_sub(*weight) {
                Some(rest) => at = rest,
                None => return *draw,
            }
        }
        Draw::Postmaster
    }

    fn both(&mut self, span: Span, fault: Fault, end: Fault) {
        self.at(span.at, Event::Fault(fault));
        self.at(span.until, Event::Fault(end));
    }

    fn draw_fault(&mut self, draw: Draw) {
        let begin = self.rng.ms(0, 3000);
        let lasts = if self.rng.chance(50) { self.rng.ms(100, 3000) } else { self.rng.ms(2000, 15_000) };
        let span = Span { at: self.now + begin, until: self.now + begin + lasts };
        let nodes = self.machines.len() as u64;
        let any = self.rng.below(nodes) as usize;
        let leader = self.leader().unwrap_or(0);
        // More than half of the faults hit the leader, where they matter most.
        let node = if self.rng.chance(55) { leader } else { any };
        let other = (node + 1 + self.rng.below(nodes - 1) as usize) % self.machines.len();
        let standby = (leader + 1 + self.rng.below(self.members.max(2) as u64 - 1) as usize) % self.members;
        let member = node % self.members;
        match draw {
            Draw::Daemon => self.both(span, Fault::KillDaemon(node), Fault::StartDaemon(node)),
            Draw::DaemonAndOldRecord => {
                self.both(span, Fault::KillDaemon(node), Fault::StartDaemon(node));
                let caught_up = self.rng.ms(50, 3000);
                let shown = Span { at: span.until, until: span.until + caught_up };
                let old = match self.rng.chance(50) {
                    true => Fault::OldRecord(node),
                    false => Fault::RecentRecord { node, back: 1 + self.rng.below(8) as usize },
                };
                self.both(shown, old, Fault::NewRecord(node));
            }
            Draw::DaemonInStep => {
                let is_taken = |step: &&Step| !step.is_of_upgrade() && **step != Step::EnableChecksums;
                let steps = Vec::from_iter(Step::ALL.iter().filter(is_taken));
                let step = *steps[self.rng.below(steps.len() as u64) as usize];
                let power = self.rng.chance(30);
                self.at(self.now, Event::Fault(Fault::KillInStep { step, power }));
                // The daemon is killed only if its agent takes the chosen step, so a second fault gives the agents work to do.
                match self.rng.below(4) {
                    0 => self.at(span.at, Event::Fault(Fault::KillPostmaster(member))),
                    1 => self.at(span.at, Event::Fault(Fault::Switchover(standby))),
                    2 => self.at(span.at, Event::Fault(Fault::Restart)),
                    _ => self.both(
                        span,
                        Fault::KillNode { node: leader, closes_connections: true },
                        Fault::StartNode(leader),
                    ),
                }
            }
            Draw::Node => {
                let closes_connections = self.rng.chance(60);
                self.both(span, Fault::KillNode { node, closes_connections }, Fault::StartNode(node));
            }
            Draw::RemovedWal => {
                let closes_connections = self.rng.chance(60);
                self.both(span, Fault::KillNode { node: standby, closes_connections }, Fault::StartNode(standby));
                self.at(span.until, Event::Fault(Fault::RemoveWal(leader)));
            }
            Draw::Postmaster | Draw::Data | Draw::Corruption => {
                self.at(span.at, Event::Fault(Fault::KillPostmaster(node)))
            }
            Draw::Guard => self.at(span.at, Event::Fault(Fault::KillGuard(member))),
            Draw::Hang => {
                // Long hangs are extended, so that they outlast the controller's `hung_patience`.
                let more = if span.until.since(span.at) > Duration::from_secs(3) {
                    Duration::from_secs(12)
                } else {
                    Duration::ZERO
                };
                let span = Span { until: span.until + more, ..span };
                self.both(span, Fault::HangPostgres(member), Fault::ResumePostgres(member));
            }
            Draw::Freeze => self.both(span, Fault::Freeze(node), Fault::Thaw(node)),
            Draw::Direction => {
                self.both(span, Fault::Cut(node, other), Fault::Join(node, other));
                if self.rng.chance(60) {
                    self.both(span, Fault::Cut(other, node), Fault::Join(other, node));
                }
            }
            Draw::CutOff => self.both(span, Fault::CutOff(node), Fault::JoinNode(node)),
            Draw::Flap => {
                let more = 2 + self.rng.below(5) as u8;
                self.at(span.at, Event::Fault(Fault::Flap { between: (node, other), more }));
                if self.rng.chance(40) && other != leader {
                    self.at(span.at, Event::Fault(Fault::Flap { between: (leader, other), more }));
                }
            }
            Draw::Replication => {
                // The simulated cut of replication usually isolates the leader from its standbys, and usually outlasts `cut_patience`,
                // after which the controller replaces an isolated leader.
                let from = if self.rng.chance(85) { leader } else { node };
                let until = if self.rng.chance(80) { span.at + self.rng.ms(7000, 16_000) } else { span.until };
                for other in (0..self.members).filter(|other| *other != from) {
                    let span = Span { until, ..span };
                    self.both(span, Fault::CutPostgres(from, other), Fault::JoinPostgres(from, other));
                }
            }
            Draw::SlowDisk => {
                self.both(span, Fault::SlowDisk(node), Fault::NormalDisk(node));
                // Half of the slow-disk faults also slow down a standby's disk, and kill the leader while that standby lags.
                if self.rng.chance(50) && self.members > 1 {
                    self.both(span, Fault::SlowDisk(standby), Fault::NormalDisk(standby));
                    let within = self.rng.below(lasts.as_millis() as u64);
                    let lost = span.at + Duration::from_millis(within);
                    self.at(lost, Event::Fault(Fault::KillPostmaster(leader)));
                }
            }
            Draw::FullDisk => self.both(span, Fault::FillDisk(member), Fault::FreeDisk(member)),
            Draw::Clocks => {
                for node in 0..self.machines.len() {
                    if self.rng.chance(50) {
                        let per_mille = 600 + self.rng.below(1000) as u32;
                        self.both(span, Fault::DriftClock { node, per_mille }, Fault::TrueClock(node));
                    }
                }
                self.at(span.at, Event::Fault(Fault::DriftClock { node, per_mille: 700 }));
                self.at(span.until, Event::Fault(Fault::TrueClock(node)));
            }
            Draw::Reports => self.both(span, Fault::BadReports, Fault::GoodReports),
            Draw::Raft => self.both(span, Fault::BadRaft, Fault::GoodRaft),
            Draw::Quorum => {
                let until = span.at + self.rng.ms(3000, 40_000);
                self.both(Span { until, ..span }, Fault::LoseQuorum, Fault::RegainQuorum);
                // Sometimes the leader crashes just as Raft regains its quorum.
                if self.rng.chance(30) {
                    self.at(span.until, Event::Fault(Fault::KillPostmaster(leader)));
                }
            }
            Draw::ControllerInPhase => {
                let phase = Phase::ALL[self.rng.below(4) as usize];
                self.at(span.at, Event::Fault(Fault::KillControllerIn(phase)));
                self.at(span.at, Event::Fault(Fault::KillPostmaster(leader)));
            }
            Draw::LeaderAndStandby => {
                let (closes_connections, back) = (self.rng.chance(60), self.rng.ms(1000, 15_000));
                self.both(span, Fault::KillNode { node: leader, closes_connections }, Fault::StartNode(leader));
                if self.members > 1 {
                    self.at(span.at, Event::Fault(Fault::KillDaemon(standby)));
                    self.at(span.at, Event::Fault(Fault::KillPostmaster(standby)));
                    self.at(span.at + back, Event::Fault(Fault::StartDaemon(standby)));
                }
            }
            Draw::LeaderThenNext => {
                let phase = Phase::ALL[1 + self.rng.below(3) as usize];
                self.both(span, Fault::KillNode { node: leader, closes_connections: true }, Fault::StartNode(leader));
                self.at(span.at, Event::Fault(Fault::KillLeaderIn(phase)));
            }
            Draw::LeaderThenNextWhileOneIsAway => {
                let phase = Phase::ALL[1 + self.rng.below(3) as usize];
                self.both(span, Fault::KillNode { node: leader, closes_connections: true }, Fault::StartNode(leader));
                self.at(span.at, Event::Fault(Fault::KillLeaderIn(phase)));
                // Only the standby's replication is cut. It can promise, but receives no WAL from the next leader.
                if self.members > 1 {
                    for other in (0..self.members).filter(|other| *other != standby) {
                        let early = self.rng.below(400);
                        let away = Span { at: self.now + begin.saturating_sub(Duration::from_millis(early)), ..span };
                        self.both(away, Fault::CutPostgres(standby, other), Fault::JoinPostgres(standby, other));
                    }
                }
            }
            Draw::PromiseThenPower => {
                for standby in (0..self.members).filter(|n| *n != leader) {
                    if self.rng.chance(60) {
                        self.both(span, Fault::SlowVolume(standby), Fault::NormalDisk(standby));
                    }
                }
                let later = self.rng.ms(20, 400);
                self.at(span.at + later, Event::Fault(Fault::LosePowerAtPromise));
                self.at(span.at + later, Event::Fault(Fault::KillNode { node: leader, closes_connections: true }));
                self.at(span.until + later, Event::Fault(Fault::StartNode(leader)));
            }
            Draw::Switchover if self.members > 1 => {
                let to = self.rng.below(self.members as u64) as usize;
                self.at(span.at, Event::Fault(Fault::Switchover(to)));
            }
            Draw::Spec if self.members > 1 => {
                // Some changes of the spec follow each other faster than the sync set can change.
                let mut at = span.at;
                for _ in 0..if self.rng.chance(50) { 1 } else { 2 + self.rng.below(3) } {
                    let needed = 1 + self.rng.below(self.members as u64 - 1) as u8;
                    // A fault may make the spec asynchronous only in simulations that began asynchronous. Only there is clock drift limited
                    // to the safety margin of a lease.
                    let durability = match self.rng.below(10) {
                        0..=2 if self.asynchronous => Durability::Asynchronous,
                        0..=4 => Durability::Strict,
                        _ => Durability::Available,
                    };
                    self.at(at, Event::Fault(Fault::ChangeSpec { needed, durability }));
                    at = at + self.rng.ms(1, 400);
                }
                // Cascading is toggled only in runs that use it, so that other seeds keep their random draws.
                if self.cluster().is_some_and(|cluster| cluster.spec.cascade == Cascade::Zone) {
                    let again = self.rng.ms(10, 5000);
                    self.at(at, Event::Fault(Fault::ChangeCascade(Cascade::None)));
                    self.at(at + again, Event::Fault(Fault::ChangeCascade(Cascade::Zone)));
                }
                match self.rng.below(4) {
                    0 => self.at(at, Event::Fault(Fault::KillPostmaster(leader))),
                    1 => self.both(span, Fault::BadReports, Fault::GoodReports),
                    _ => {}
                }
                // A daemon may die while it applies a change of the spec, and may return with an older record.
                if self.rng.chance(50) {
                    let (soon, back) = (self.rng.ms(1, 300), self.rng.ms(100, 5000));
                    let node = if self.rng.chance(50) { leader } else { self.rng.below(self.members as u64) as usize };
                    self.at(span.at + soon, Event::Fault(Fault::KillDaemon(node)));
                    let started = span.at + soon + back;
                    self.at(started, Event::Fault(Fault::StartDaemon(node)));
                    if self.rng.chance(50) {
                        let (old, caught_up) = (1 + self.rng.below(6) as usize, self.rng.ms(50, 3000));
                        self.at(started, Event::Fault(Fault::RecentRecord { node, back: old }));
                        self.at(started + caught_up, Event::Fault(Fault::NewRecord(node)));
                    }
                }
            }
            Draw::Switchover | Draw::Restart | Draw::Spec => self.at(span.at, Event::Fault(Fault::Restart)),
        }
    }
}
