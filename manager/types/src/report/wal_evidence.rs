//! What a member's report proves about its WAL.

use super::wal_marks::{Replay, WalRange};
use super::{MemberReport, PrimarySeen, StandbySeen};
use crate::ids::Incarnation;
use crate::position::{Lsn, Position};

impl MemberReport {
    pub fn damaged_wal(&self) -> Option<WalRange> {
        self.marks?.damage()
    }
}

impl StandbySeen {
    /// Whether replay gets as far as `upto`, or only an unfinished record lies between. `None` while Postgres has not shown it.
    pub fn replay_reaches(&self, upto: Position) -> Option<bool> {
        let timeline = self.position?.timeline;
        if (Position { timeline, lsn: self.replayed }) >= upto {
            return Some(true);
        }
        match self.replay? {
            Replay::Continues => None,
            Replay::Ended { readable } => {
                Some(timeline == upto.timeline && !upto.lsn.is_record_end() && upto.lsn <= readable)
            }
        }
    }
}

impl PrimarySeen {
    /// The end of a record up to which commits are acknowledged. `None` while the sync set changes, or too few standbys stream.
    pub fn acknowledged(&self) -> Option<Lsn> {
        let set = self.sync_set.as_ref()?;
        let flushed_by = |standby: &Incarnation| {
            self.senders.iter().filter(|sender| sender.incarnation == Some(*standby)).filter_map(|it| it.flushed).max()
        };
        let mut flushed = Vec::from_iter(set.members.iter().filter_map(flushed_by));
        flushed.sort_unstable();
        let reached = match usize::from(set.needed) {
            0 => self.flushed,
            needed => flushed[flushed.len().checked_sub(needed)?].min(self.flushed),
        };
        Some(reached).filter(|lsn| lsn.is_record_end() && *lsn >= self.end_of_recovery)
    }
}
