//! Simulates the effect of each of the agent's actions on Postgres and the disk, one part at a time.

use super::{Part, STOP_LIMIT};
use crate::faults::FaultKind;
use crate::machine::{Mode, StandbyConfig, SyncNames, Work};
use crate::wal::WalContent;
use crate::world::{Event, World};
use pgstead_agent::Action;
use pgstead_types::record::SyncSet;
use pgstead_types::report::{ClientAccess, PostgresSeen, PromiseAnswer};
use pgstead_types::{Epoch, Incarnation, Step};
use pgstead_volumes::Creation;
use std::collections::BTreeSet;
use std::time::Duration;

impl World {
    pub(super) fn carry_out(&mut self, n: usize, work: &mut Work) -> Part {
        let quick = self.rng.ms(1, 10);
        let action = work.action.clone();
        if self.machines[n].run.as_ref().is_some_and(|run| run.hung) && needs_answers(&action) {
            return Part::Failed("Postgres does not answer".into());
        }
        match action {
            Action::CreateVolume => match self.machines[n].create_volume() {
                Creation::Made(_) | Creation::AlreadyThere(_) => Part::Done,
                Creation::Refused(why) => Part::Failed(why.to_string()),
            },
            Action::InitDatabase { incarnation } => self.init_database(n, work.step, incarnation),
            Action::AdoptData { .. } => Part::Failed("there is one cluster here, and no snapshots".into()),
            Action::DiscardPartial => {
                let disk = &mut self.machines[n].disk;
                if disk.data.as_ref().is_some_and(|data| !data.complete) {
                    disk.data = disk.aside.take();
                }
                Part::Done
            }
            Action::Clone { incarnation, from, epoch } => self.clone_data(n, work, incarnation, from, epoch),
            Action::Rewind { incarnation, from, epoch } => self.rewind(n, work, incarnation, from, epoch),
            Action::StartStandby { access, alone, restarts } => match work.step {
                0 if self.now.since(work.began) < self.machines[n].boot_time => Part::Again(quick * 10),
                0 if self.lowers_max_connections(n, work.lowers_max_connections) => {
                    work.lowers_max_connections = true;
                    Part::Again(quick * 10)
                }
                0 if self.start_postgres(n, access, alone) => {
                    self.machines[n].disk.notes.restarts = restarts;
                    Part::Next(quick)
                }
                0 if self.machines[n].full => Part::Failed("no space is left on the device".into()),
                0 => Part::Failed("there is no data to start with".into()),
                _ => match self.machines[n].run.as_ref().map(|run| run.mode) {
                    None => Part::Failed("Postgres ended while it started".into()),
                    Some(Mode::Recovering) => Part::Again(Duration::from_millis(10)),
                    Some(_) => Part::Done,
                },
            },
            Action::SavePromise { epoch } => match work.step {
                0 => Part::Next(quick * self.machines[n].slow),
                _ => {
                    let notes = &mut self.machines[n].disk.notes;
                    if epoch > notes.promised {
                        notes.promised = epoch;
                        notes.answer = None;
                    }
                    Part::Done
                }
            },
            Action::CutUpstream => self.cut_upstream(n, work.step),
            Action::FetchLog { epoch, from, upto } => self.fetch_wal(n, work, epoch, from, upto),
            Action::AnswerPromise { epoch } => self.answer_promise(n, work.step, epoch),
            Action::Fence => match work.step {
                0 => Part::Next(quick * 3),
                _ => {
                    self.end_processes(n);
                    Part::Done
                }
            },
            Action::Promote { epoch, timeline, sync_set, admitted } => match work.step {
                0 => {
                    let machine = &self.machines[n];
                    let standby = machine.run.as_ref().is_some_and(|run| run.mode == Mode::Standby && run.recovered);
                    if machine.disk.notes.promised != epoch || !standby {
                        return Part::Failed("it is not a standby that has promised this epoch".into());
                    }
                    self.prepare_promotion(n, epoch, timeline, &sync_set, &admitted);
                    Part::Next(quick * 4)
                }
                1 => {
                    self.count(crate::coverage::of_step(Step::Promote));
                    self.promote(n);
                    Part::Next(quick)
                }
                _ => match self.machines[n].run.as_ref().map(|run| (run.mode, run.postmaster)) {
                    Some((Mode::Primary { timeline: made, .. }, _)) if made == timeline.0 => Part::Done,
                    Some((Mode::Primary { timeline: made, .. }, _)) => {
                        self.end_processes(n);
                        Part::Failed(format!("it made timeline {made} instead of {timeline} and was stopped"))
                    }
                    Some((_, true)) => Part::Again(Duration::from_millis(10)),
                    _ => Part::Failed("Postgres ended while it was promoted".into()),
                },
            },
            Action::OpenClients => {
                if let Some(run) = self.machines[n].run.as_mut() {
                    run.access = ClientAccess::Open;
                }
                Part::Done
            }
            Action::UpdateSyncSet { by, epoch, sync_set, admitted } => {
                let notes = &mut self.machines[n].disk.notes;
                if work.step == 0 && notes.set_by > Some(by) {
                    return Part::Failed("a sync set was loaded by a newer record before".into());
                }
                notes.set_by = notes.set_by.max(Some(by));
                self.update_sync_set(n, work.step, epoch, &sync_set, &admitted)
            }
            Action::Follow { of } => {
                let notes = &self.machines[n].disk.notes;
                if of.epoch < notes.promised {
                    return Part::Failed(format!("epoch {} is promised", notes.promised));
                }
                if work.step == 0 {
                    if let Some(part) = self.fetch_timeline_start(n, work, of) {
                        return part;
                    }
                    self.begin_to_follow(n, of);
                    return Part::Next(quick);
                }
                self.follow(n, of);
                Part::Done
            }
            Action::Relay { epoch, admitted } => match self.relay(n, work.step, epoch, &admitted) {
                Ok(()) if work.step == 0 => Part::Next(quick),
                Ok(()) => Part::Done,
                Err(why) => Part::Failed(why),
            },
            Action::HoldClients { by } => {
                let notes = &mut self.machines[n].disk.notes;
                notes.set_by = notes.set_by.max(by);
                self.hold_clients(n);
                Part::Done
            }
            Action::LimitWrites { read_only } => {
                if let Some(run) = self.machines[n].run.as_mut() {
                    run.read_only = read_only;
                }
                // Writing sessions are terminated, including those that wait for a standby's acknowledgement.
                if read_only {
                    self.break_waits(n);
                }
                Part::Done
            }
            Action::Checkpoint { operation } => match work.step {
                0 => Part::Next(quick * 20),
                _ => {
                    if let Some((run, data)) = self.machines[n].live()
                        && let Some(timeline) = run.timeline()
                    {
                        data.wal.write(timeline, WalContent::Checkpoint);
                        self.flush(n);
                    }
                    self.machines[n].disk.notes.checkpointed = Some(operation);
                    Part::Done
                }
            },
            Action::StopCleanly { .. } => match work.step {
                0 => {
                    let machine = &mut self.machines[n];
                    machine.forgets = machine.live().is_some_and(|(run, data)| {
                        let idle = run.mode == Mode::Standby && run.upstream.is_none() && run.receiver.is_none();
                        idle && run.recovered && data.expects().is_some()
                    });
                    self.stop_cleanly(n);
                    Part::Next(quick)
                }
                _ if self.machines[n].run.is_none() => {
                    let machine = &mut self.machines[n];
                    if let Some(data) = machine.disk.data.as_mut().filter(|_| machine.forgets) {
                        data.newest_history = 0;
                    }
                    Part::Done
                }
                _ if self.now.since(work.began) > STOP_LIMIT => {
                    self.end_processes(n);
                    Part::Again(quick)
                }
                _ => Part::Again(Duration::from_millis(20)),
            },
            Action::PrepareUpgrade | Action::Convert | Action::TakeDelta => {
                unreachable!("only the members of other clusters are converted")
            }
            Action::EnableChecksums => unreachable!("all simulated data has checksums"),
            Action::RemoveVolume => self.remove_volume(n, work),
        }
    }

    fn cut_upstream(&mut self, n: usize, step: usize) -> Part {
        let quick = self.rng.ms(1, 20);
        let slow = self.machines[n].slow > 1;
        let Some(run) = self.machines[n].run.as_mut() else { return Part::Done };
        match step {
            0 => {
                run.certificate = false;
                run.write_config(StandbyConfig::default());
                Part::Next(quick)
            }
            1 => {
                run.upstream = None; // The reload stops neither the WAL receiver nor the WAL senders.
                if run.relaying.take().is_some() {
                    run.admitted.clear();
                }
                Part::Next(quick)
            }
            2 => {
                self.end_senders(n, |_| false);
                self.terminate_receiver(n);
                Part::Next(quick)
            }
            _ if run.receiver.is_some() => {
                // A WAL receiver flushes before it exits, which can time out on a slow disk.
                if slow && self.rng.chance(20) {
                    self.count_fault(FaultKind::StepCutShort);
                    return Part::Failed("the receiver does not end".into());
                }
                Part::Again(Duration::from_millis(5))
            }
            _ => {
                run.note_config_loaded();
                Part::Done
            }
        }
    }

    fn answer_promise(&mut self, n: usize, step: usize, epoch: Epoch) -> Part {
        let quick = self.rng.ms(1, 10);
        let PostgresSeen::Standby(standby) = self.machines[n].postgres_seen(self.own(n)) else {
            return Part::Failed("Postgres is not a standby now".into());
        };
        let notes = &mut self.machines[n].disk.notes;
        let (Some(position), None, None) = (standby.position, standby.upstream, standby.receiver) else {
            return Part::Failed("its receiver is not gone, or its position is not known".into());
        };
        if notes.promised != epoch {
            return Part::Failed(format!("epoch {} is promised", notes.promised));
        }
        if step == 0 {
            return Part::Next(quick);
        }
        let Some(incarnation) = self.machines[n].data().map(|data| data.incarnation) else {
            return Part::Failed("there is no data".into());
        };
        let watch = self.machines[n].daemon.as_ref().map(|daemon| daemon.wal_watch).unwrap_or_default();
        let position = watch.calc_promise(incarnation, position);
        self.machines[n].disk.notes.answer = Some(PromiseAnswer { epoch, incarnation, position });
        self.machines[n].answered = self.machines[n].answered.max(epoch);
        self.spring_promise_trap(n);
        Part::Done
    }

    fn update_sync_set(
        &mut self,
        n: usize,
        step: usize,
        epoch: Epoch,
        set: &SyncSet,
        admitted: &BTreeSet<Incarnation>,
    ) -> Part {
        // Each WAL sender reloads `synchronous_standby_names` on its own, and some take seconds.
        let loading = if self.rng.chance(10) { self.rng.ms(300, 3000) } else { self.rng.ms(1, 60) };
        let Some(run) = self.machines[n].run.as_mut().filter(|run| run.is_primary() && run.serving == Some(epoch))
        else {
            return Part::Failed("it is not the primary of that epoch".into());
        };
        if step > 0 {
            run.sync_before.clear();
            self.release(n); // The new sync set may already satisfy waiting commits.
            return Part::Done;
        }
        let names =
            if set.members.is_empty() && set.needed == 0 { SyncNames::Alone } else { SyncNames::Set(set.clone()) };
        if run.sync != names {
            let older = std::mem::replace(&mut run.sync, names);
            run.sync_before.push(older);
        }
        run.admitted = admitted.clone();
        run.slots = admitted.clone();
        let strangers: Vec<(u64, usize)> = run
            .senders
            .iter()
            .filter(|(_, sender)| !admitted.contains(&sender.incarnation))
            .map(|(connection, sender)| (*connection, sender.to))
            .collect();
        for (connection, to) in strangers {
            if let Some(run) = self.machines[n].run.as_mut() {
                run.senders.remove(&connection);
            }
            let message = crate::postgres::Message::Closed;
            self.after(Duration::from_millis(1), Event::Wire { from: n, to, connection, message });
        }
        Part::Next(loading)
    }
}

/// Whether an action needs an answer from the running Postgres. Actions that only use signals and files do not.
fn needs_answers(action: &Action) -> bool {
    match action {
        Action::CutUpstream
        | Action::AnswerPromise { .. }
        | Action::Promote { .. }
        | Action::OpenClients
        | Action::UpdateSyncSet { .. }
        | Action::Follow { .. }
        | Action::Relay { .. }
        | Action::HoldClients { .. }
        | Action::LimitWrites { .. }
        | Action::Checkpoint { .. } => true,
        Action::CreateVolume
        | Action::InitDatabase { .. }
        | Action::AdoptData { .. }
        | Action::DiscardPartial
        | Action::Clone { .. }
        | Action::Rewind { .. }
        | Action::StartStandby { .. }
        | Action::SavePromise { .. }
        | Action::FetchLog { .. }
        | Action::Fence
        | Action::StopCleanly { .. }
        | Action::PrepareUpgrade
        | Action::Convert
        | Action::TakeDelta
        | Action::EnableChecksums
        | Action::RemoveVolume => false,
    }
}
