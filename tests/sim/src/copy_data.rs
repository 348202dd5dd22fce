//! Simulates the three ways in which a member gets its data: `initdb`, a base backup, and `pg_rewind`.

use crate::daemon::Part;
use crate::faults::FaultKind;
use crate::machine::{Data, Work};
use crate::wal::Wal;
use crate::world::{World, member_id};
use pgstead_types::report::wal_marks::LostWal;
use pgstead_types::{Epoch, Incarnation, MemberId};
use std::time::Duration;

/// The number of recent WAL records that a base backup includes.
const COPIED_WAL_RECORDS: usize = 20;
/// How often a long copy or rewind checks whether its time is over. It outlasts breaks of its line meanwhile, as a real one does.
const LONG_COPY_STEP: Duration = Duration::from_secs(1);

impl World {
    pub(crate) fn init_database(&mut self, n: usize, step: usize, incarnation: Incarnation) -> Part {
        let took = self.rng.ms(100, 400);
        let disk = &mut self.machines[n].disk;
        let partial = Data { complete: step > 0, wal: Wal::made(), flushed: 1, ..Data::begun(incarnation) };
        if disk.data.as_ref().is_some_and(|data| data.complete) {
            return Part::Done;
        }
        disk.data = Some(partial);
        if step == 0 {
            return Part::Next(took);
        }
        disk.notes.held = Some(incarnation);
        Part::Done
    }

    /// The machine to copy from: the leader or head of `epoch`, if it runs as such, admits this member and has not restarted during the copy.
    fn source(
        &self,
        n: usize,
        work: &mut Work,
        incarnation: Incarnation,
        from: MemberId,
        epoch: Epoch,
    ) -> Option<usize> {
        let leader = (0..self.members).find(|m| member_id(*m) == from)?;
        if !self.reaches(n, leader) || !self.reaches(leader, n) || self.machines[leader].frozen {
            return None;
        }
        let run = self.machines[leader].run.as_ref()?;
        // A base backup verifies page checksums, so it fails on a corrupt source.
        let sound = self.machines[leader].data().is_some_and(|data| !data.corrupted);
        let is_head = run.upstream.is_some_and(|of| of.leader == from) && run.relaying == Some(epoch);
        let serves =
            sound && run.postmaster && !run.stopping && (is_head || (run.is_primary() && run.serving == Some(epoch)));
        let same = work.source.is_none_or(|id| id == run.id);
        work.source = Some(run.id);
        (serves && same && run.admitted.contains(&incarnation)).then_some(leader)
    }

    pub(crate) fn clone_data(
        &mut self,
        n: usize,
        work: &mut Work,
        incarnation: Incarnation,
        from: MemberId,
        epoch: Epoch,
    ) -> Part {
        if work.step == 1 && self.now.since(work.began) < self.copy_time {
            return Part::Again(LONG_COPY_STEP);
        }
        let took = self.rng.ms(200, 2000);
        if work.step == 0 && work.near_source.is_none() && self.source(n, work, incarnation, from, epoch).is_some() {
            work.near_source = self.ask_near_source(n, incarnation, from, epoch);
            if work.near_source.is_some() {
                // The standby needs a moment to admit the member.
                work.source = None;
                return Part::Again(Duration::from_millis(100));
            }
        }
        let source = match work.near_source {
            Some(standby) => self.serves_copy(n, standby, work, incarnation, epoch).then_some(standby),
            None => self.source(n, work, incarnation, from, epoch),
        };
        let outside = self.outside.as_ref().filter(|outside| outside.is_reachable && from == incarnation.member);
        let of_outside = outside.map(|outside| Data {
            wal: outside.wal.clone(),
            flushed: outside.wal.len(),
            history_files: outside.wal.timelines().into_iter().collect(),
            ..Data::begun(incarnation)
        });
        let Some(source) = of_outside.or_else(|| self.machines[source?].data().cloned()) else {
            return Part::Failed("the source cannot be copied from now".into());
        };
        if self.machines[n].full {
            return Part::Failed("no space is left on the device".into());
        }
        if work.step == 0 {
            let given_up = |incarnation| self.cluster().is_some_and(|cluster| cluster.is_abandoned(incarnation));
            let held =
                self.machines[n].data().map(|data| data.incarnation).filter(|incarnation| given_up(*incarnation));
            let lost = self.lost_wal(n).filter(|_| held.is_none());
            let disk = &mut self.machines[n].disk;
            disk.notes.lost = lost.or(disk.notes.lost);
            disk.kept.extend(held.map(|incarnation| incarnation.number).or(lost.map(|lost| lost.incarnation)));
            if let Some(data) = disk.data.take().filter(|data| data.complete) {
                disk.aside = Some(data);
            }
            disk.data = Some(Data::begun(incarnation));
            return Part::Next(took);
        }
        if work.near_source.is_some() {
            self.count("copies from a nearer standby");
        }
        self.become_copy(n, source, incarnation);
        Part::Done
    }

    /// The acknowledged WAL that the member's marks show, and that the leader lacks.
    fn lost_wal(&self, n: usize) -> Option<LostWal> {
        let (cluster, old) = (self.cluster()?, self.machines[n].data()?.incarnation);
        let marks = self.machines[n].disk.notes.marks.filter(|marks| marks.incarnation == old)?;
        Some(LostWal { incarnation: old.number, range: marks.lacking_in(cluster, cluster.config()?)? })
    }

    fn become_copy(&mut self, n: usize, source: Data, incarnation: Incarnation) {
        let copy = Data {
            complete: true,
            wal: source.wal.first(source.flushed),
            flushed: source.flushed,
            history_files: source.history_files,
            // A base backup has the WAL from its starting checkpoint on, and nothing older.
            removed: source.flushed.saturating_sub(COPIED_WAL_RECORDS).max(source.removed),
            ..Data::begun(incarnation)
        };
        let disk = &mut self.machines[n].disk;
        disk.data = Some(copy);
        disk.aside = None;
        disk.notes.held = Some(incarnation);
    }

    pub(crate) fn rewind(
        &mut self,
        n: usize,
        work: &mut Work,
        incarnation: Incarnation,
        from: MemberId,
        epoch: Epoch,
    ) -> Part {
        if work.step == 2 && self.now.since(work.began) < self.copy_time {
            return Part::Again(LONG_COPY_STEP);
        }
        let (took, luck) = (self.rng.ms(100, 800), self.rng.below(100));
        let Some(leader) = self.source(n, work, incarnation, from, epoch) else {
            return Part::Failed("the leader cannot be rewound from now".into());
        };
        match work.step {
            0 if self.machines[n].full => Part::Failed("no space is left on the device".into()),
            0 if luck < 20 => {
                self.count_fault(FaultKind::RewindFails);
                Part::Failed("pg_rewind could not find the common checkpoint".into())
            }
            // `pg_rewind` may wrongly say that no rewind is required. The record shows that the member has diverged, so the step fails.
            0 if luck < 50 => {
                self.count_fault(FaultKind::RewindSaysNotRequired);
                Part::Failed("pg_rewind says that no rewind is required, and the record says that one is".into())
            }
            0 => Part::Next(took),
            1 => {
                // Until the rewind finishes, the data directory is neither the old data nor a usable copy.
                if let Some(data) = self.machines[n].disk.data.as_mut() {
                    data.complete = false;
                }
                Part::Next(took)
            }
            _ => {
                if let Some(source) = self.machines[leader].data().cloned() {
                    self.become_copy(n, source, incarnation);
                }
                Part::Done
            }
        }
    }
}
