//! Why a cluster writes no more WAL. A reader in another deployment has no other way to learn that.

use crate::error::{Result, if_intact};
use crate::repository::{Archive, json};
use crate::wal::chain::Chain;
use crate::wal::piece::Alive;
use pgstead_types::backups::Moment;
use pgstead_types::majors::ControlFile;
use pgstead_types::{Bytes, ClusterId, Epoch, Lsn, Position, Timeline};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Ending {
    /// The last WAL record starts at `seal`. Only `successor` may go on, on a timeline above `last_timeline`.
    Demoted {
        seal: Position,
        successor: String,
        last_timeline: Timeline,
    },
    Upgraded {
        by: ClusterId,
    },
    /// The upgrade that made this cluster was undone.
    Undone {
        by: ClusterId,
    },
    /// A rollback, or its undo, has given the clients to another cluster.
    RolledBack {
        by: ClusterId,
    },
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    /// The greatest timeline at that time.
    timeline: Timeline,
    ending: Option<Ending>,
}

impl Archive {
    /// Stores the ending, or that it is over. Epoch and revision order the objects, so a node with a stale record never wins.
    pub fn ensure_ending(
        &self,
        (epoch, revision): (Epoch, u64),
        timeline: Timeline,
        ending: Option<Ending>,
    ) -> Result<()> {
        match self.ending()? == ending {
            true => Ok(()),
            false => self.put(&format!("ending/{:016X}-{revision:016X}", epoch.0), &json(&Stored { timeline, ending })),
        }
    }

    pub fn last_sign_of_life(&self) -> Result<Option<Moment>> {
        Ok(self.list("alive")?.keys().filter_map(|name| Alive::parse(name)).max().map(|alive| alive.at))
    }

    /// A later leader voids an ending, even before it has stored that.
    pub fn ending(&self) -> Result<Option<Ending>> {
        let Some((name, _)) = self.list("ending")?.pop_last() else { return Ok(None) };
        let Some(Stored { timeline, ending: Some(ending) }) = if_intact(self.get_json(&name))? else { return Ok(None) };
        Ok(self.list("chain")?.keys().all(|name| *name <= Chain::name(timeline)).then_some(ending))
    }
}

/// The end of the checkpoint record that starts at `start`. It may enclose a page header.
pub fn checkpoint_end(start: Position, segment_size: Bytes) -> Position {
    let length = ControlFile::CHECKPOINT_RECORD_BYTES.next_multiple_of(8) as u64;
    let (end, next_page) = (start.lsn.0 + length, start.lsn.0.next_multiple_of(8192));
    let header = if next_page.is_multiple_of(segment_size.0) { 40 } else { 24 };
    Position { lsn: Lsn(if end > next_page { end + header } else { end }), ..start }
}
