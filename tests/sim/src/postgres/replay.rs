//! Simulates the replay of a running standby. A reader may block it, it may be slow, and it ends at a damaged record.

use crate::machine::{Data, Machine, Mode, Run};
use crate::world::{PostgresEvent, World};
use pgstead_types::report::wal_marks::Replay;
use pgstead_types::{Lsn, Position};

impl Data {
    /// The end of the WAL pages on disk. It may lie inside an unfinished record.
    fn end_of_pages(&self) -> Lsn {
        let unfinished = self.unfinished_record.filter(|(after, _)| *after == self.readable());
        unfinished.map_or(self.wal.lsn(self.readable()), |(_, end)| end)
    }
}

impl Run {
    /// The standby's position: `pg_last_wal_receive_lsn()` once a WAL receiver has run, which may lie inside a record. Before that it
    /// is the end of the last whole record.
    pub(crate) fn received(&self, data: &Data) -> Position {
        let position = data.wal.position(data.flushed);
        if self.has_received { Position { lsn: position.lsn.max(data.end_of_pages()), ..position } } else { position }
    }

    /// The number of records that replay will get through.
    fn replayable(&self, data: &Data) -> usize {
        data.wal.replays(self.replayed, data.readable(), self.max_connections)
    }
}

impl Machine {
    fn is_replay_hindered(&self, run: &Run) -> bool {
        run.symptoms.blocks_replay || !self.replay_pace.is_zero()
    }

    pub(crate) fn is_replay_behind(&self) -> bool {
        let (Some(run), Some(data)) = (&self.run, &self.disk.data) else { return false };
        run.mode == Mode::Standby && self.is_replay_hindered(run) && run.replayed < run.replayable(data)
    }

    /// The number of replayed records. Without a stream, an unhindered replay comes to its end at once.
    pub(crate) fn replayed(&self, run: &Run, data: &Data) -> usize {
        let has_ended = run.recovered && run.receiver.is_none() && !self.is_replay_hindered(run);
        if has_ended { run.replayable(data) } else { run.replayed }
    }

    pub(crate) fn replay_seen(&self, run: &Run, data: &Data) -> Option<Replay> {
        // A replay that is paused for `max_connections` neither goes on nor ends.
        if run.receiver.is_some() || run.replayable(data) < data.readable() {
            return None;
        }
        let has_ended = run.recovered && !self.is_replay_behind();
        Some(if has_ended { Replay::Ended { readable: data.end_of_pages() } } else { Replay::Continues })
    }
}

impl World {
    pub(crate) fn replay(&mut self, n: usize) {
        let (pace, is_behind) = (self.machines[n].replay_pace, self.machines[n].is_replay_behind());
        let Some((run, data)) = self.machines[n].live().filter(|(run, _)| !run.symptoms.blocks_replay) else { return };
        if !is_behind {
            // At a damaged record, a standby that streams asks its upstream for that WAL again.
            data.damaged_at = data.damaged_at.filter(|_| !run.receiver.as_ref().is_some_and(|it| it.streaming));
            run.replayed = run.replayable(data);
        } else if !std::mem::replace(&mut run.is_replay_due, true) {
            self.inner(pace, n, PostgresEvent::RecordReplayed);
        }
    }

    pub(super) fn on_record_replayed(&mut self, n: usize) {
        let Some((run, data)) = self.machines[n].live() else { return };
        run.is_replay_due = false;
        run.replayed = run.replayable(data).min(run.replayed + 1);
        self.replay(n);
    }
}
