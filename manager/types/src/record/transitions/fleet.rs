//! Begins the format version [`FLEET`].

use crate::record::refusal::{Refusal, conflict};
use crate::record::{FLEET, Record};
use crate::time::WallTime;

impl Record {
    /// Whether the record has applied an entry of the format version [`FLEET`]. A node of an older build cannot follow it any more.
    pub fn knows_fleet(&self) -> bool {
        self.form >= FLEET
    }

    pub(super) fn begin_fleet(&mut self, at: WallTime) -> Result<(), Refusal> {
        self.begin_moving(at)?;
        self.form = self.form.max(FLEET);
        Ok(())
    }

    pub fn check_knows_fleet(&self) -> Result<(), Refusal> {
        self.check_format(FLEET)
    }

    pub(super) fn check_format(&self, form: u32) -> Result<(), Refusal> {
        match self.form >= form {
            true => Ok(()),
            false => Err(conflict("this needs the current version of pgstead on every host; upgrade the hosts first")),
        }
    }
}
