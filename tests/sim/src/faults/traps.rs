//! Faults that wait for an event: a phase of a failover, a daemon's step, or the answer to a promise.

use super::{Fault, FaultKind, Phase};
use crate::world::{Event, World};
use pgstead_types::{Epoch, Step};

#[derive(Default)]
pub struct Traps {
    /// The controller is killed when the record next reaches this phase.
    pub controller: Option<Phase>,
    /// The leader's node is killed when the record reaches this phase in an epoch after the given one.
    pub leader: Option<(Phase, Option<Epoch>)>,
    /// The next daemon that takes this step dies during it. With `true`, its node loses power.
    pub step: Option<(Step, bool)>,
    /// The next node that answers a promise loses power.
    pub promise: bool,
    /// Whether the fault that cuts a node's power after its promise has already spared a member. It spares the first one that has no
    /// unsynced WAL to lose.
    pub skipped_once: bool,
}

impl World {
    /// Triggers the faults that wait for a phase of a failover. It is called after each change of the record.
    pub fn spring_traps(&mut self) {
        if let (Some((wanted, after)), Some(cluster)) = (self.traps.leader, self.cluster())
            && Phase::of(&cluster.leadership) == wanted
            && Some(cluster.epoch) > after
            && let Some(node) = self.leader()
        {
            self.traps.leader = None;
            self.count_fault(FaultKind::LeaderKilledInPhase);
            self.inflict(Fault::KillNode { node, closes_connections: true });
            let back = self.rng.ms(500, 15_000);
            self.after(back, Event::Fault(Fault::StartNode(node)));
        }
        let phase = self.cluster().map(|cluster| Phase::of(&cluster.leadership));
        if self.traps.controller.is_some() && self.traps.controller == phase {
            self.traps.controller = None;
            if let Some(n) = self.controller() {
                self.count_fault(FaultKind::ControllerKilledInPhase);
                self.inflict(Fault::KillDaemon(n));
                let back = self.rng.ms(500, 6000);
                self.after(back, Event::Fault(Fault::StartDaemon(n)));
            }
        }
    }

    /// Kills the daemon of node `n` if a fault waits for `step`, of which it has just run one part. Returns whether it died.
    pub(crate) fn spring_step_trap(&mut self, n: usize, step: Step) -> bool {
        let Some((_, power)) = self.traps.step.filter(|(wanted, _)| *wanted == step) else { return false };
        self.traps.step = None;
        self.count_fault(FaultKind::DaemonKilledInStep);
        let back = self.rng.ms(100, 4000);
        let (fault, end) = if power {
            (Fault::KillNode { node: n, closes_connections: false }, Fault::StartNode(n))
        } else {
            (Fault::KillDaemon(n), Fault::StartDaemon(n))
        };
        self.inflict(fault);
        self.after(back, Event::Fault(end));
        true
    }

    /// Cuts the power of node `n` just after it has reported its promise, and restores it before the controller gives the node up.
    /// The first member without unsynced WAL is skipped, because it would lose nothing.
    pub(crate) fn spring_promise_trap(&mut self, n: usize) {
        let has_unsynced = self.machines[n].data().is_some_and(|data| data.flushed < data.wal.len());
        if self.traps.promise && !has_unsynced && !std::mem::replace(&mut self.traps.skipped_once, true) {
            return;
        }
        self.traps.skipped_once = false;
        if std::mem::take(&mut self.traps.promise) {
            self.count_fault(FaultKind::PowerLostAtPromise);
            let (gone, back) = (self.rng.ms(15, 60), self.rng.ms(100, 1200));
            self.after(gone, Event::Fault(Fault::KillNode { node: n, closes_connections: false }));
            self.after(gone + back, Event::Fault(Fault::StartNode(n)));
        }
    }
}
